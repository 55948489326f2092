//! The additional dnsmasq options for the guests' network, as lines of its configuration.
//!
//! dnsmasq must not answer for VM names by itself. If it learned them from reservations or from the guests, it would
//! keep them for as long as a lease lasts, even when the VM is deleted and another node has a new one of the same
//! name; and it would know only the names of this node. Instead it forwards such queries to this node's [name
//! server](crate::names). While that is not running, VM names do not resolve (but never wrongly); DHCP and all other
//! names keep working.

use super::layout::{DOMAIN, MESH, NetworkLayout};
use crate::names::reverse_zones;

/// The lines, in order.
pub(super) fn options(layout: &NetworkLayout) -> Vec<String> {
    let asked = |zone: &str| format!("server=/{zone}/{}#{}", layout.names.ip(), layout.names.port());
    let fixed = [
        format!("dhcp-option=3,{}", layout.gateway()),
        format!("dhcp-option=121,{}", layout.routes(foreign_range(layout).is_none())),
        // The search domain for short names. libvirt sets option 15 for clients that do not support this one.
        format!("dhcp-option=119,{DOMAIN}"),
        "dhcp-ignore-names".to_owned(),
        // Without this, the host's own names, completed with the domain, would hide those of VMs.
        "no-hosts".to_owned(),
        // Laptops and other nodes may send DNS queries too, but only guests get addresses. The interface may be
        // created later.
        format!("interface={MESH}"),
        format!("no-dhcp-interface={MESH}"),
        // Without negative caching, a new VM is found at once, even if its name was queried before.
        "no-negcache".to_owned(),
        asked(DOMAIN),
    ];
    let zones = reverse_zones(layout.cluster);
    let foreign =
        foreign_range(layout).map(|range| [range, format!("dhcp-option=tag:foreign,121,{}", layout.routes(true))]);
    fixed.into_iter().chain(zones.iter().map(|zone| asked(zone))).chain(foreign.into_iter().flatten()).collect()
}

/// The line that serves addresses of other subnets. Their guests get the mask of the whole cluster, so that this node's
/// gateway is on their link. dnsmasq takes the first range that fits, and libvirt writes that of the node's subnet first.
pub(super) fn foreign_range(layout: &NetworkLayout) -> Option<String> {
    let all = layout.cluster;
    let line = format!("dhcp-range=set:foreign,{},static,{},{}", all.network(), all.netmask(), all.broadcast());
    (all.prefix_len() < layout.subnet.prefix_len()).then_some(line)
}

#[cfg(test)]
mod tests;
