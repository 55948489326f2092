//! Holds floating addresses on this host's interfaces.
//!
//! Each has a lifetime that the daemon renews, so the kernel can remove it if the daemon crashes or hangs. Its scope is the host,
//! so the kernel answers for it, but never chooses it as the source of a connection, not even for a route on the link. IPv6 has
//! no such scope, so there the address is deprecated instead.

use super::{Interfaces, neighbours};
use crate::{
    NetworkError,
    addresses::index,
    firewall::nft,
    netlink::Netlink,
    nftables::{
        self, Family,
        text::{delete, list, set},
    },
    turns,
};
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressScope, CacheInfo};
use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

/// For so long after a change, each call announces the addresses: one packet may be lost, or the last holder may be later.
const EAGER: Duration = Duration::from_secs(5);
/// An address is renewed and announced at least this often.
const AGAIN: Duration = Duration::from_millis(7500);
/// The table by which the kernel gives way to another holder while the daemon is stopped.
const TABLE: &str = "waifud-floating";
/// Tells our IPv6 addresses from those of other programs. They have no routes, so their metric has no effect.
pub(super) const MARKED: AddressAttribute = AddressAttribute::RoutePriority(7744);
/// For IPv4 and IPv6: the family of that table, the type of an address, and the one that a packet claims.
const CLAIMS: [(Family, &str, &str, &str); 2] =
    [(Family::Arp, "arp", "ipv4_addr", "arp saddr ip"), (Family::Ipv6, "ip6", "ipv6_addr", "ip6 saddr")];
/// The longest name of an interface or a label.
const LABEL_MAX: usize = 15;

/// The addresses to hold, each with how long it may outlast the daemon.
pub type Wanted = BTreeMap<IpAddr, Duration>;

#[derive(Debug, Default)]
pub struct Floating {
    /// When each address was last renewed and announced, and with which lifetime.
    renewed: BTreeMap<IpAddr, (Instant, Duration)>,
    /// Whether the table of [`Self::leave`] is known to be absent.
    is_in_charge: bool,
    eager_until: Option<Instant>,
}

impl Floating {
    /// Announces all addresses again, because another node may have held them too.
    pub fn insist(&mut self) {
        self.eager_until = Some(Instant::now() + EAGER);
    }

    /// Holds these addresses and no others. It must be called three times within each lifetime.
    pub async fn hold(&mut self, host: &Interfaces, wanted: &Wanted) -> Result<(), NetworkError> {
        self.set(host, wanted).await?;
        for (family, name, ..) in CLAIMS.into_iter().filter(|_| !self.is_in_charge) {
            // A kernel that cannot list the table has none.
            if nftables::rules(family, TABLE).is_ok_and(|rules| !rules.is_empty()) {
                turns::after_libvirt(turns::PATIENCE).await;
                nft(&["delete", "table", name, TABLE], "").await?;
            }
        }
        self.is_in_charge = true;
        Ok(())
    }

    /// Leaves these addresses to the kernel, because the daemon stops. It cannot learn of a failover or of a changed forward,
    /// so it does not answer for an address while another machine announces that.
    pub async fn leave(&mut self, host: &Interfaces, wanted: &Wanted) -> Result<(), NetworkError> {
        self.is_in_charge = false;
        for (family, name, kind, claimed) in CLAIMS {
            let is_ipv6 = matches!(family, Family::Ipv6);
            let addresses = wanted.keys().filter_map(|at| host.completed(*at)).filter(|at| at.is_ipv6() == is_ipv6);
            let addresses = Vec::from_iter(addresses);
            if addresses.is_empty() {
                continue;
            }
            let (only, sender) =
                if is_ipv6 { ("icmpv6 type nd-neighbor-advert", "ether saddr") } else { ("", "arp saddr ether") };
            let (delete, held) = (delete(&[name], TABLE), set("held", kind, &addresses));
            let own = set("own", "ether_addr", host.networks(None).macs);
            let seconds = 3 * AGAIN.as_secs();
            let script = format!(
                r"{delete}table {name} {TABLE} {{
{held}{own}	set taken {{ type {kind}; flags dynamic,timeout; timeout {seconds}s; }}
	chain input {{
		type filter hook input priority filter; policy accept;
		{only} {claimed} @held {sender} != @own update @taken {{ {claimed} }}
	}}
	chain output {{
		type filter hook output priority filter; policy accept;
		{only} {claimed} @taken drop
	}}
}}
"
            );
            turns::after_libvirt(turns::PATIENCE).await;
            nft(&["-f", "-"], &script).await?;
            tracing::info!(addresses = list(addresses), "leaving floating addresses to the kernel");
        }
        self.set(host, wanted).await
    }

    async fn set(&mut self, host: &Interfaces, wanted: &Wanted) -> Result<(), NetworkError> {
        let wanted: &Wanted = &wanted.iter().filter_map(|(at, time)| Some((host.completed(*at)?, *time))).collect();
        let netlink = Netlink::open().map_err(NetworkError::Addresses)?;
        for (address, message) in host.held.iter().filter(|(address, _)| !wanted.contains_key(address)) {
            tracing::info!(%address, "giving up a floating address");
            netlink.address().del(message.clone()).execute().await.map_err(NetworkError::Addresses)?;
        }
        self.renewed.retain(|address, _| wanted.contains_key(address) && host.holds(*address));
        for address in wanted.keys().filter(|address| !host.holds(**address)) {
            tracing::info!(%address, "taking a floating address");
            self.insist();
        }
        let now = Instant::now();
        let is_eager = self.eager_until.is_some_and(|until| now < until);
        let mut due = BTreeMap::<_, Vec<_>>::new();
        for (&address, lifetime) in wanted {
            let is_fresh = self
                .renewed
                .get(&address)
                .is_some_and(|(at, given)| given == lifetime && now - *at < AGAIN.min(*lifetime / 4));
            let Some(interface) = host.towards(address).filter(|_| is_eager || !is_fresh) else { continue };
            add(&netlink, interface, address, *lifetime).await.map_err(|source| NetworkError::Address {
                address,
                interface: interface.to_owned(),
                source,
            })?;
            self.renewed.insert(address, (now, *lifetime));
            due.entry(interface).or_default().push(address);
        }
        for (interface, addresses) in due {
            neighbours::announce(interface, addresses).await?;
        }
        Ok(())
    }
}

async fn add(netlink: &Netlink, interface: &str, address: IpAddr, lifetime: Duration) -> Result<(), rtnetlink::Error> {
    let length = ipnet::IpNet::from(address).prefix_len();
    let mut request = netlink.address().add(index(interface)?, address, length).replace();
    let message = request.message_mut();
    let mut times = CacheInfo::default();
    times.ifa_valid = u32::try_from(lifetime.as_secs()).unwrap_or(1);
    if address.is_ipv4() {
        times.ifa_preferred = times.ifa_valid;
        message.header.scope = AddressScope::Host;
        message.attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Broadcast(_)));
        // The kernel lists it first. Without a label, old programs would take it for the interface's own address.
        let label = Some(format!("{interface}:w")).filter(|label| label.len() <= LABEL_MAX);
        message.attributes.extend(label.map(AddressAttribute::Label));
    } else {
        // The check for duplicates would fail for good while the last holder still answers.
        message.attributes.extend([AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute), MARKED]);
    }
    message.attributes.push(AddressAttribute::CacheInfo(times));
    request.execute().await
}
