//! The guests' network on this node: a bridge with a DHCP and DNS server, and the packet filters around it. Its
//! leases match the VM addresses in the replicated state.
//!
//! Addresses are never chosen here: the replicated state allocates them, and this module only hands them out.
//!
//! ```text
//!  guest ─ tap (nwfilter: its own MAC and IP) ─ bridge ─┬─ rule 5199: from the bridge to 169.254.169.254 ─┐
//!                                                       ├─ rule 5200: to the cluster's addresses ─────────┤ table 7744
//!                                                       └─ main: the outside, masqueraded                 ▼
//!                  other nodes, laptops ◄── UDP 7444 ◄── peers by longest prefix ◄──────────────────── waifu0
//!                  metadata service ◄── userspace TCP ◄── PacketLink ◄── peer "metadata", in this process ◄┘
//! ```
//!
//! The bridge routes between its guests, with one MAC address on all nodes, so an address works on any node (`router.rs`). With
//! IPv6, each guest has a second address that follows from its first, and all filters are written for both families (`ipv6/`).
//!
//! Nothing on a host listens on 169.254.169.254, and a host that has this address itself keeps it: the rule applies only to
//! packets from the bridge. The metadata service identifies a guest by the remote address of its socket. Three checks make that
//! address trustworthy, in this order: the tap's filter, the bridge rule, and WireGuard's source check.
//!
//! Other programs reload firewalls and restart services. Every few seconds a node checks the guests' network and restores what
//! is missing (`upkeep.rs`): its own table directly, libvirt's filters and dnsmasq through libvirt.
//!
//! A peer may send from its node's subnet, its aliases for laptops (`firewall.rs`) and the addresses of guests that run there; a
//! laptop, which is not a node, only from its own address. The bridge's dnsmasq asks our own name server for names of VMs and
//! does not cache them, because a lease would outlive its VM.

mod addresses;
mod calls;
mod dnsmasq;
mod docker;
pub mod exposed;
pub mod fake;
mod filter;
mod firewall;
pub mod forwards;
pub mod ipv6;
mod layout;
pub mod lease;
mod leases;
mod libvirt;
mod link;
mod mesh;
mod missing;
pub mod names;
mod neighbours;
mod netlink;
mod nftables;
mod other_firewalls;
mod ports;
mod resolved;
mod router;
mod routes;
pub mod rules;
mod senders;
mod tailscale;
mod turns;
mod upkeep;
pub mod vlans;
mod xml;

pub use addresses::reach_by;
pub use layout::{Access, CARD_TAP, DOMAIN, FILTER, MESH, METADATA, NETWORK, NetworkLayout};
pub use libvirt::{LibvirtNetwork, Setup, bridge_with_guests};
pub use mesh::{Members, OwnNetwork};
pub use other_firewalls::OtherFirewall;
pub use resolved::{Registered, Registration, Resolved, ResolvedError};
pub use routes::{UsedNetwork, conflicting, conflicts, refuse_overlap};
pub use senders::lan_senders;
pub use tailscale::{Advertised, SOCKET as TAILSCALE_SOCKET, Tailscale, TailscaleError};

use async_trait::async_trait;
use ipnet::Ipv4Net;
use std::{
    fmt::Debug,
    io,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    time::Duration,
};
use waifud_model::{ids::VmId, ipv6::MTU_MIN, observed::SeenBy, time::Timestamp, vm::Mac};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reservation {
    pub ip: Ipv4Addr,
    /// The MAC address of the network card that gets it.
    pub mac: Mac,
}

impl Reservation {
    /// True if the two reservations conflict: they share the IP or the MAC address.
    pub fn collides(&self, other: &Self) -> bool {
        self.ip == other.ip || self.mac == other.mac
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenGuest {
    pub ip: Ipv4Addr,
    pub by: SeenBy,
    /// When it was last seen, by this host's clock.
    pub at: Timestamp,
}

/// The settings that a domain needs to connect to the network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    pub network: String,
    /// The packet filter for its interface; it takes the IP address as parameter `IP`.
    pub filter: String,
    /// The MTU of the guests and the bridge, in bytes.
    pub mtu: u32,
}

#[async_trait]
pub trait GuestNetwork: Send + Sync + Debug {
    /// Reserves `ip` for `mac`. An existing reservation with the same IP or MAC address is replaced: the replicated
    /// state assigns nothing twice, so it must be stale. Names are not set here but served by
    /// [`names`], because a DHCP server remembers them for as long as its leases, even if the VM is
    /// deleted. After a failure the call may be repeated.
    async fn reserve(&self, vm: VmId, ip: Ipv4Addr, mac: Mac) -> Result<(), NetworkError>;

    /// Removes the reservation of `ip`, if there is one.
    async fn release(&self, vm: VmId, ip: Ipv4Addr) -> Result<(), NetworkError>;

    /// All reservations, sorted by address.
    async fn reserved(&self) -> Result<Vec<Reservation>, NetworkError>;

    /// The guests that were seen on this network recently: by their DHCP leases, and by their ARP replies.
    async fn seen_guests(&self) -> Result<Vec<SeenGuest>, NetworkError>;

    /// Sends ARP requests for these addresses. Guests that reply appear in [`Self::seen_guests`] some seconds later.
    async fn ask(&self, _: &[Ipv4Addr]) -> Result<(), NetworkError> {
        Ok(())
    }

    /// Connects the cards with these addresses, or cuts them off, without libvirt. Returns whether one was not so before.
    async fn switch_ports(&self, cards: &[Mac], is_up: bool) -> Result<bool, NetworkError>;

    /// Puts the firewall's rules in force, for a guest that is about to run or has just got its port.
    async fn enforce_rules(&self, _guest: Ipv4Addr) -> Result<(), NetworkError> {
        Ok(())
    }

    /// Lets a ticket run for the length of a [lease].
    async fn start_ticket(&self, ticket: lease::Ticket) -> Result<(), NetworkError>;

    /// From now on, these cards can send only while their tickets run.
    async fn give_tickets(&self, tickets: &lease::Tickets) -> Result<(), NetworkError>;

    async fn tickets(&self) -> Result<lease::Tickets, NetworkError>;

    /// The settings for domains that connect to this network.
    fn attachment(&self) -> Attachment;
}

/// Why the guests' network could not be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error("could not switch the network of a guest on or off")]
    Ports(#[source] rtnetlink::Error),
    #[error("libvirt could not {doing}: {message}")]
    Libvirt { doing: &'static str, message: String },
    /// libvirt did not respond. Whether the change took effect is unknown; it may be retried.
    #[error("libvirt did not answer within {} s when asked to {doing}", after.as_secs())]
    Hung { doing: &'static str, after: Duration },
    #[error(
        "the cluster's range for VMs, {cidr}, overlaps networks of this host ({}); give those other addresses, or remove \
         their routes",
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    Overlap { cidr: Ipv4Net, found: Vec<UsedNetwork> },
    #[error("could not ask or announce addresses on {interface}; waifud needs CAP_NET_RAW and AF_PACKET for that")]
    Arp { interface: String, source: io::Error },
    #[error("could not read or change the addresses of this host")]
    Addresses(#[source] rtnetlink::Error),
    #[error("could not end the connections of forwards that have changed")]
    Connections(#[source] io::Error),
    #[error("could not switch on hairpin_mode for a guest, which it needs to reach its own forwards")]
    Reflection(#[source] io::Error),
    #[error("could not read the kernel's routes")]
    Routes { source: rtnetlink::Error },
    #[error("could not add the address {address} to {interface}")]
    Address { address: IpAddr, interface: String, source: rtnetlink::Error },
    #[error("could not connect guests to the bridge {bridge}")]
    Bridge { bridge: String, source: rtnetlink::Error },
    /// libvirt has written its packet filters, but they are not in nftables.
    #[error(
        "libvirt's packet filters of {} do not show in nftables; does it use the older ebtables?", interfaces.join(", ")
    )]
    Unfiltered { interfaces: Vec<String> },
    #[error("could not read this host's network settings")]
    Unreadable { source: io::Error },
    #[error("could not access the kernel's ARP table")]
    Neighbours { source: rtnetlink::Error },
    #[error("could not enable IP forwarding ({path})", path = path.display())]
    Forwarding { path: PathBuf, source: io::Error },
    #[error("IPv6 needs an MTU of at least {MTU_MIN}, but [network] mtu is {0}")]
    MtuForIpv6(u32),
    #[error("could not set {}; is IPv6 disabled in this host's kernel?", path.display())]
    Ipv6Setting { path: PathBuf, source: io::Error },
    #[error("iptables failed: {message}")]
    Docker { message: String },
    #[error("the guest does not run, because its firewall rules could not be put in force")]
    Rules(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("could not run nft; is nftables installed?")]
    Firewall { source: io::Error },
    /// nft did not finish. Whether the firewall was applied is unknown; it may be applied again.
    #[error("nft did not finish within {} s; does another program hold its lock?", after.as_secs())]
    FirewallHung { after: Duration },
    #[error("nft rejected the guests' packet filter: {message}")]
    Ruleset { message: String },
}
