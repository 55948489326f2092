//! The settings of a node's guest network, derived from the node's subnet, the cluster's address range and the
//! configuration. The libvirt network and the firewall are rendered from these plain values.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::{Ipv4Addr, SocketAddr};
pub use waifud_cloudinit::instance::DOMAIN;
pub use waifud_mesh::METADATA_ADDRESS as METADATA;
use waifud_model::name::BridgeName;

pub const NETWORK: &str = "waifud";
/// The name of the packet filter on each guest's own interface.
pub const FILTER: &str = "waifud-guest";
/// How the host's name for a card with a chosen MAC address begins.
pub const CARD_TAP: &str = "wfc";

/// The mesh's interface between the nodes. Packets that arrive on it come from guests of other nodes, or from
/// laptops.
pub const MESH: &str = "waifu0";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkLayout {
    /// The bridge that guests are connected to; at most 15 characters.
    pub bridge: String,
    /// The MTU, in bytes.
    pub mtu: u32,
    /// This node's part of the cluster's address range.
    pub subnet: Ipv4Net,
    pub cluster: Ipv4Net,
    /// Networks with a route back to the guests: guests reach them without masquerading, and they may reach the
    /// guests.
    pub no_masquerade: Vec<Ipv4Net>,
    /// The DNS servers for names outside the cluster; if empty, those of the host are used.
    pub dns: Vec<Ipv4Addr>,
    /// The address of this node's name server for VM names; see [`names`](crate::names).
    pub names: SocketAddr,
}

/// What an administrator allows and forbids, beyond the rules that every cluster has.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    /// Networks that guests must not reach.
    pub closed: Vec<IpNet>,
    /// While any are closed, these are the only private or nearby networks of IPv6 that guests reach.
    pub open_ipv6: Vec<Ipv6Net>,
    /// True if machines that come through this host's tailscaled may open connections to guests. tailscaled has already
    /// applied the tailnet's own rules to them.
    pub tailscale: bool,
    /// The bridges of this host on which VMs may have network cards.
    pub bridges: Vec<BridgeName>,
    /// True if guests may answer DHCP and send router advertisements on those bridges.
    pub guest_routers: bool,
}

impl NetworkLayout {
    /// The node's own address on the bridge: the first one of the subnet.
    pub fn gateway(&self) -> Ipv4Addr {
        let network = u32::from(self.subnet.network());
        Ipv4Addr::from(network.saturating_add(1))
    }

    /// The classless static routes for DHCP (RFC 3442). Clients that use them ignore the router option, so the
    /// default route is included. The metadata address is included because some images assume that all of 169.254/16
    /// is on the link. The cluster's range is for guests whose default route leads into the LAN; those that have all of it
    /// on their link must not get it, because some clients would replace the route to the gateway.
    pub fn routes(&self, has_range_on_link: bool) -> String {
        let gateway = self.gateway();
        let range = if has_range_on_link { String::new() } else { format!(",{},{gateway}", self.cluster.trunc()) };
        format!("{METADATA}/32,{gateway},0.0.0.0/0,{gateway}{range}")
    }
}

#[cfg(test)]
pub(super) fn example() -> NetworkLayout {
    let net = |text: &str| text.parse().unwrap();
    NetworkLayout {
        bridge: "waifubr0".to_owned(),
        mtu: 1420,
        subnet: net("10.77.3.0/24"),
        cluster: net("10.77.0.0/16"),
        no_masquerade: vec![net("192.168.10.0/24")],
        dns: vec![Ipv4Addr::new(9, 9, 9, 9)],
        names: crate::names::DEFAULT_LISTEN,
    }
}
