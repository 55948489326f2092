//! The part of the firewall that closes the ports of the servers of pools and targets, except to some guests.

use crate::nftables::text::{list, set};
use std::ops::RangeInclusive;
use waifud_model::{
    firewall::{Closed, ServerKind},
    forward::PortRange,
};

/// The sets, and the chain `to_storage`. No exception opens a closed network.
pub(super) fn render(closed: &Closed) -> String {
    let mut sets = String::new();
    let mut rules = "\t\tip daddr @ip_closed return\n".to_owned();
    for kind in [ServerKind::Nfs, ServerKind::Ceph] {
        let servers = Vec::from_iter(closed.servers.iter().filter(|server| server.0 == kind).map(|server| server.1));
        if servers.is_empty() {
            continue;
        }
        let opened = closed.opened.iter().filter(|(_, server)| server.0 == kind);
        let opened = opened.map(|(guest, server)| format!("{guest} . {}", server.1));
        sets += &set(&format!("{kind}_servers"), "ipv4_addr", servers);
        sets += &set(&format!("{kind}_opened"), "ipv4_addr . ipv4_addr", opened);
        let ports = ports(kind.ports());
        rules += &format!("\t\tip saddr . ip daddr @{kind}_opened {ports} accept\n");
        rules += &format!("\t\tip daddr @{kind}_servers {ports} reject with icmpx admin-prohibited\n");
    }
    for (is_near, to) in [(true, "ip6 daddr @near"), (false, "meta nfproto ipv6")] {
        let ports = ports(ServerKind::ports_in_ipv6(is_near));
        rules.extend(closed.ipv6.map(|_| format!("\t\t{to} {ports} reject with icmpx admin-prohibited\n")));
    }
    format!("{sets}\tchain to_storage {{\n{rules}\t}}")
}

fn ports(all: impl IntoIterator<Item = RangeInclusive<u16>>) -> String {
    let all = all.into_iter().map(|ports| PortRange { first: *ports.start(), last: *ports.end() });
    format!("meta l4proto {{ tcp, udp }} th dport {{ {} }}", list(all))
}
