//! The text of the tables for a policy. Pure.
//!
//! Answers pass; every other packet is judged without the kernel's memory of its connection, because that stays behind when a
//! guest moves. So that connections survive that, a packet of TCP that opens none may be an answer. It passes to a closed VM if
//! this host has not seen its connection begin, and through all barriers if a rule between two labels allows the opposite direction.
//!
//! So a connection ends with its rule. The set `passed` spares its packets the barriers for a while, and is empty in a new table.

use super::TABLE;
use crate::{
    MESH, METADATA, NetworkLayout,
    forwards::{MARK, NEEDS_RULE},
    mesh::alias,
    nftables::text::{list, set},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};
use waifud_model::firewall::{Between, Opening, Outside, Policy, Service};

const OPENS: &str = "tcp flags & (syn | ack) == syn";
const CONTINUES: &str = "tcp flags & (syn | ack) != syn";
const CONNECTION: &str = "ip saddr . tcp sport . ip daddr . tcp dport";
/// The bit in the marks of connections that had begun when this host first saw them. Their direction is unknown.
const PICKED_UP: u32 = 1 << 25;

/// One transaction for `nft -f`. Without barriers it only deletes the tables. `ports` lead to the policy's guests.
pub(super) fn render(layout: &NetworkLayout, policy: &Policy, ports: &BTreeSet<u32>) -> String {
    let delete =
        ["ip", "bridge"].map(|family| format!("table {family} {TABLE}\ndelete table {family} {TABLE}\n")).concat();
    if policy.barriers.is_empty() {
        return delete;
    }
    let at_least = |outside| policy.guests.iter().filter(move |(_, guest)| guest.outside >= outside).map(|(ip, _)| ip);
    let sets = [
        set("guarded", "ipv4_addr", policy.guests.keys()),
        set("confined", "ipv4_addr", at_least(Outside::Internet)),
        set("offline", "ipv4_addr", at_least(Outside::None)),
        set("to_itself", "ipv4_addr . ipv4_addr", policy.guests.keys().map(|ip| format!("{ip} . {ip}"))),
    ]
    .concat();
    let Barriers { parts, entries } = barriers(policy);
    let cards = set("cards", "ether_addr", policy.guests.values().map(|guest| guest.mac));
    let ports = set("ports", "iface_index", ports);
    let forwarded = MARK | NEEDS_RULE;
    let NetworkLayout { bridge, cluster, .. } = layout;
    let (gateway, hostmask, aliases, names) =
        (layout.gateway(), layout.subnet.hostmask(), alias(*cluster), layout.names.port());
    // All chains come before those of our firewall. A refusal of TCP is a reset, because ICMP often does not arrive. A packet of
    // a connection whose direction is unknown is only dropped: that goes on when the other end sends.
    format!(
        r#"{delete}table ip {TABLE} {{
{sets}{parts}	set passed {{
		type ipv4_addr . inet_service . ipv4_addr . inet_service; flags dynamic,timeout; timeout 10s; size 65535;
	}}
	chain forward {{
		type filter hook forward priority filter - 10; policy accept;
		ct state new {CONTINUES} ct mark set ct mark | {PICKED_UP}
		ip saddr != @guarded ip daddr != @guarded accept
		iifname != "{bridge}" oifname != {{ "{bridge}", "{MESH}" }} accept
		iifname != {{ "{bridge}", "{MESH}" }} ip saddr {cluster} drop
		{OPENS} goto judge
		ct state established ct direction reply accept
		ct state related ip saddr != @guarded accept
		{CONNECTION} @passed accept
		goto judge
	}}
	chain judge {{
		iifname != "{bridge}" ct mark & {forwarded} == {MARK} accept
		iifname "{MESH}" ip saddr {aliases} accept
		iifname "{MESH}" ip saddr & {hostmask} == 0.0.0.1 accept
		ip daddr {METADATA} oifname "{MESH}" tcp dport 80 accept
		ip saddr . ip daddr @to_itself accept
{entries}		ct state established add @passed {{ {CONNECTION} }}
	}}
	chain refuse {{
		{CONTINUES} ct state new,invalid,untracked drop
		{CONTINUES} ct mark & {PICKED_UP} != 0 drop
		ip protocol tcp reject with tcp reset
		reject with icmp admin-prohibited
	}}
	chain names {{
		type nat hook prerouting priority dstnat - 2; policy accept;
		iifname "{bridge}" ip saddr @offline ip daddr {cluster} ip daddr & {hostmask} == 0.0.0.1 meta l4proto {{ tcp, udp }} th dport 53 dnat to {gateway}:{names}
	}}
	chain input {{
		type filter hook input priority filter - 10; policy accept;
		iifname "{bridge}" ip saddr @confined goto to_host
	}}
	chain to_host {{
		ct state established ct direction reply accept
		ip daddr {{ {gateway}, 255.255.255.255 }} udp dport 67 accept
		ip daddr {gateway} icmp type echo-request accept
		ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 ip saddr @offline goto refuse
		ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport {{ 53, {names} }} accept
		goto refuse
	}}
}}
table bridge {TABLE} {{
{cards}{ports}	chain between_guests {{
		type filter hook forward priority filter - 10; policy accept;
		meta pkttype != host ether saddr @cards drop
		meta pkttype != host oif @ports drop
	}}
}}
"#
    )
}

struct Barriers {
    /// Their sets and chains.
    parts: String,
    /// The rules that lead there.
    entries: String,
}

fn barriers(policy: &Policy) -> Barriers {
    let used = policy.selections.iter().filter(|(_, vms)| !vms.is_empty()).enumerate();
    let mut parts: String = used.clone().map(|(at, (_, vms))| set(&format!("labels{at}"), "ipv4_addr", vms)).collect();
    let selections = used.map(|(at, (labels, _))| (labels, format!("@labels{at}"))).collect();
    let mut entries = Vec::new();
    for (number, barrier) in policy.barriers.iter().enumerate() {
        let name = format!("barrier{number}");
        let vms = match &barrier.between {
            Between::Groups(vms) => {
                parts += &comparison(&name, vms);
                entries.push(format!("ip saddr @{name} ip daddr @{name} jump {name}_compare"));
                vms.keys().collect()
            }
            Between::From(vms, networks) => {
                entries.push(format!("ip saddr @{name} ip daddr {{ {} }} jump {name}", list(networks)));
                Vec::from_iter(vms)
            }
            Between::To(vms) => {
                for unknown in ["ct state new,invalid,untracked".to_owned(), format!("ct mark & {PICKED_UP} != 0")] {
                    entries.push(format!("{CONTINUES} ip daddr != @confined {unknown} accept"));
                }
                entries.push(format!("ip daddr @{name} jump {name}"));
                Vec::from_iter(vms)
            }
        };
        parts += &set(&name, "ipv4_addr", vms);
        parts += &chain(&name, openings(&barrier.openings, &selections).chain(["goto refuse".to_owned()]));
    }
    Barriers { parts, entries: lines(entries) }
}

/// nft cannot compare the results of two lookups, so this compares the groups' numbers bit by bit.
fn comparison(barrier: &str, groups: &BTreeMap<Ipv4Addr, usize>) -> String {
    let bits = 0..usize::BITS - groups.values().max().unwrap_or(&0).leading_zeros();
    let having = |bit| groups.iter().filter(move |(_, number)| *number >> bit & 1_usize == 1).map(|(ip, _)| ip);
    let sets: String = bits.clone().map(|bit| set(&format!("{barrier}_{bit}"), "ipv4_addr", having(bit))).collect();
    let differs = |bit| {
        [("saddr", "daddr"), ("daddr", "saddr")]
            .map(|(one, other)| format!("ip {one} @{barrier}_{bit} ip {other} != @{barrier}_{bit} goto {barrier}"))
    };
    sets + &chain(&format!("{barrier}_compare"), bits.flat_map(differs))
}

/// The rules that end a barrier's chain early; those for most packets first.
fn openings(openings: &[Opening], selections: &BTreeMap<&String, String>) -> impl Iterator<Item = String> {
    let (mut sent, mut others) = (Vec::new(), BTreeSet::new());
    for Opening { to, ports, from, .. } in openings {
        let sender = from.as_ref().map_or_else(|network| Some(network.to_string()), |vms| selections.get(vms).cloned());
        let Some((to, sender)) = selections.get(to).zip(sender) else { continue };
        let port = |end| match ports {
            Service::All => String::new(),
            Service::Ports(range, protocol) => format!("{protocol} {end} {range} "),
        };
        sent.push(format!("{}ip daddr {to} ip saddr {sender} return", port("dport")));
        others.insert(format!("icmp type echo-request ip daddr {to} ip saddr {sender} return"));
        if from.is_ok() && !matches!(ports, Service::Ports(_, waifud_model::forward::Protocol::Udp)) {
            others.insert(format!("{}{CONTINUES} ip saddr {to} ip daddr {sender} return", port("sport")));
        }
    }
    sent.into_iter().chain(others)
}

fn chain(name: &str, rules: impl IntoIterator<Item = String>) -> String {
    format!("\tchain {name} {{\n{}\t}}\n", lines(rules))
}

fn lines(rules: impl IntoIterator<Item = String>) -> String {
    rules.into_iter().map(|rule| format!("\t\t{rule}\n")).collect()
}
