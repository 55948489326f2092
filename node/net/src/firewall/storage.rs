//! The part of the firewall that closes the ports of the servers of pools and targets, except to some guests.

use crate::nftables::text::{list, set};
use waifud_model::firewall::{Closed, ServerKind};

/// The sets, and the chain `to_storage`. `has_closed` says whether the table has the set `closed`, which no exception opens.
pub(super) fn render(closed: &Closed, has_closed: bool) -> String {
    let mut sets = String::new();
    let mut rules = if has_closed { "\t\tip daddr @closed return\n".to_owned() } else { String::new() };
    for kind in [ServerKind::Nfs, ServerKind::Ceph] {
        let servers = Vec::from_iter(closed.servers.iter().filter(|server| server.0 == kind).map(|server| server.1));
        if servers.is_empty() {
            continue;
        }
        let opened = closed.opened.iter().filter(|(_, server)| server.0 == kind);
        let opened = opened.map(|(guest, server)| format!("{guest} . {}", server.1));
        sets += &set(&format!("{kind}_servers"), "ipv4_addr", servers);
        sets += &set(&format!("{kind}_opened"), "ipv4_addr . ipv4_addr", opened);
        let ports = kind.ports().map(|ports| match ports.into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        });
        let ports = format!("meta l4proto {{ tcp, udp }} th dport {{ {} }}", list(ports));
        rules += &format!("\t\tip saddr . ip daddr @{kind}_opened {ports} accept\n");
        rules += &format!("\t\tip daddr @{kind}_servers {ports} reject with icmpx admin-prohibited\n");
    }
    format!("{sets}\tchain to_storage {{\n{rules}\t}}")
}
