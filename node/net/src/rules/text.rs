//! The text of the tables for a policy. Pure.
//!
//! Answers pass; every other packet is judged without the kernel's memory of its connection, because that stays behind when a
//! guest moves. So that connections survive that, a packet of TCP that opens none may be an answer. It passes to a closed VM if
//! this host has not seen its connection begin, and through all barriers if a rule between two labels allows the opposite direction.
//!
//! So a connection ends with its rule. The set `passed` spares its packets the barriers for a while, and is empty in a new table.

use super::{OWN_SOURCE, TABLE};
use crate::{
    MESH, METADATA, NetworkLayout,
    forwards::{MARK, NEEDS_RULE},
    ipv6::Cards,
    mesh::alias,
    nftables::text::{NEIGHBOURS, Words, delete, list, set},
};
use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};
use waifud_model::{
    firewall::{Between, Opening, Outside, Policy, Service},
    ipv6::Family,
};

const OPENS: &str = "tcp flags & (syn | ack) == syn";
const CONTINUES: &str = "tcp flags & (syn | ack) != syn";
/// The bit in the marks of connections that had begun when this host first saw them. Their direction is unknown.
const PICKED_UP: u32 = 1 << 25;

/// One transaction for `nft -f`. Without barriers and `cards` it only deletes the tables. `ports` lead to the policy's guests.
pub(super) fn render(layout: &NetworkLayout, policy: &Policy, ports: &BTreeSet<u32>, cards: &Cards) -> String {
    let mut text = delete(&["ip", "ip6", "bridge"], TABLE);
    if !policy.barriers.is_empty() {
        text.extend(Family::all(policy.ipv6).map(|family| routed(layout, policy, family)));
        let cards = set("cards", "ether_addr", policy.guests.values().map(|guest| guest.mac));
        let ports = set("ports", "iface_index", ports);
        text += &format!(
            r"table bridge {TABLE} {{
{cards}{ports}	chain between_guests {{
		type filter hook forward priority filter - 10; policy accept;
		meta pkttype != host ether saddr @cards drop
		meta pkttype != host oif @ports drop
	}}
}}
"
        );
    }
    if let Some(prefix) = policy.ipv6.filter(|_| !cards.is_empty()) {
        let own = cards.iter().map(|(mac, ip)| format!("{mac} . {}", prefix.address(*ip)));
        let own = set("own", "ether_addr . ipv6_addr", own);
        text += &format!(
            r"table bridge {TABLE} {{
{own}	chain sources {{
		type filter hook prerouting priority filter - 10; policy accept;
		ether saddr . ip6 saddr @own meta mark set {OWN_SOURCE}
	}}
}}
"
        );
    }
    text
}

/// The table of one family.
fn routed(layout: &NetworkLayout, policy: &Policy, family: Family) -> String {
    let Words { ip, kind, icmp } = Words::of(family);
    let at_least = |outside| policy.guests.iter().filter(move |(_, guest)| guest.outside >= outside).map(|(ip, _)| ip);
    let itself = policy.guests.keys().map(|ip| format!("{0} . {0}", family.address(*ip)));
    let sets = [
        guests(family, "guarded", policy.guests.keys()),
        guests(family, "confined", at_least(Outside::Internet)),
        guests(family, "offline", at_least(Outside::None)),
        set("to_itself", &format!("{kind} . {kind}"), itself),
    ]
    .concat();
    let Barriers { parts, entries } = barriers(policy, family);
    let forwarded = MARK | NEEDS_RULE;
    let connection = format!("{ip} saddr . tcp sport . {ip} daddr . tcp dport");
    let (bridge, cluster, gateway) = (&layout.bridge, family.network(layout.cluster), family.address(layout.gateway()));
    let (hostmask, names) = (family.network(layout.subnet).hostmask(), layout.names.port());
    // Laptops, metadata, DHCP and names use only IPv4.
    let (first, always, at_host, to_names) = match family {
        Family::V4 => (
            "0.0.0.1",
            lines([
                format!(r#"iifname "{MESH}" ip saddr {} accept"#, alias(layout.cluster)),
                format!(r#"ip daddr {METADATA} oifname "{MESH}" tcp dport 80 accept"#),
            ]),
            lines([
                format!("ip daddr {{ {gateway}, 255.255.255.255 }} udp dport 67 accept"),
                format!("ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 ip saddr @offline goto refuse"),
                format!("ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport {{ 53, {names} }} accept"),
            ]),
            chain(
                "names",
                [
                    "type nat hook prerouting priority dstnat - 2; policy accept;".to_owned(),
                    format!(
                        r#"iifname "{bridge}" ip saddr @offline ip daddr {cluster} ip daddr & {hostmask} == 0.0.0.1 meta l4proto {{ tcp, udp }} th dport 53 dnat to {gateway}:{names}"#
                    ),
                ],
            ),
        ),
        Family::V6(_) => ("::1", String::new(), lines([format!("{NEIGHBOURS} accept")]), String::new()),
    };
    // All chains come before those of our firewall. A refusal of TCP is a reset, because ICMP often does not arrive. A packet of
    // a connection whose direction is unknown is only dropped: that goes on when the other end sends.
    format!(
        r#"table {ip} {TABLE} {{
{sets}{parts}	set passed {{
		type {kind} . inet_service . {kind} . inet_service; flags dynamic,timeout; timeout 10s; size 65535;
	}}
	chain forward {{
		type filter hook forward priority filter - 10; policy accept;
		ct state new {CONTINUES} ct mark set ct mark | {PICKED_UP}
		{ip} saddr != @guarded {ip} daddr != @guarded accept
		iifname != "{bridge}" oifname != {{ "{bridge}", "{MESH}" }} accept
		iifname != {{ "{bridge}", "{MESH}" }} {ip} saddr {cluster} drop
		{OPENS} goto judge
		ct state established ct direction reply accept
		ct state related {ip} saddr != @guarded accept
		{connection} @passed accept
		goto judge
	}}
	chain judge {{
		iifname != "{bridge}" ct mark & {forwarded} == {MARK} accept
		iifname "{MESH}" {ip} saddr & {hostmask} == {first} accept
{always}		{ip} saddr . {ip} daddr @to_itself accept
{entries}		ct state established add @passed {{ {connection} }}
	}}
	chain refuse {{
		{CONTINUES} ct state new,invalid,untracked drop
		{CONTINUES} ct mark & {PICKED_UP} != 0 drop
		meta l4proto tcp reject with tcp reset
		reject with {icmp} admin-prohibited
	}}
{to_names}	chain input {{
		type filter hook input priority filter - 10; policy accept;
		iifname "{bridge}" {ip} saddr @confined goto to_host
	}}
	chain to_host {{
		ct state established ct direction reply accept
		{ip} daddr {gateway} {icmp} type echo-request accept
{at_host}		goto refuse
	}}
}}
"#
    )
}

fn guests<'a>(family: Family, name: &str, vms: impl IntoIterator<Item = &'a Ipv4Addr>) -> String {
    set(name, Words::of(family).kind, vms.into_iter().map(|ip| family.address(*ip)))
}

struct Barriers {
    /// Their sets and chains.
    parts: String,
    /// The rules that lead there.
    entries: String,
}

fn barriers(policy: &Policy, family: Family) -> Barriers {
    let ip = Words::of(family).ip;
    let used = policy.selections.iter().filter(|(_, vms)| !vms.is_empty()).enumerate();
    let mut parts: String = used.clone().map(|(at, (_, vms))| guests(family, &format!("labels{at}"), vms)).collect();
    let selections = used.map(|(at, (labels, _))| (labels, format!("@labels{at}"))).collect();
    let mut entries = Vec::new();
    for (number, barrier) in policy.barriers.iter().enumerate() {
        let name = format!("barrier{number}");
        let vms = match &barrier.between {
            Between::Groups(vms) => {
                parts += &comparison(family, &name, vms);
                entries.push(format!("{ip} saddr @{name} {ip} daddr @{name} jump {name}_compare"));
                vms.keys().collect()
            }
            Between::From(vms, networks) => {
                // nft refuses networks that overlap.
                let networks = IpNet::aggregate(&networks.iter().filter_map(|one| family.covered_by(*one)).collect());
                entries.push(format!("{ip} saddr @{name} {ip} daddr {{ {} }} jump {name}", list(networks)));
                Vec::from_iter(vms)
            }
            Between::To(vms) => {
                for unknown in ["ct state new,invalid,untracked".to_owned(), format!("ct mark & {PICKED_UP} != 0")] {
                    entries.push(format!("{CONTINUES} {ip} daddr != @confined {unknown} accept"));
                }
                entries.push(format!("{ip} daddr @{name} jump {name}"));
                Vec::from_iter(vms)
            }
        };
        parts += &guests(family, &name, vms);
        parts += &chain(&name, openings(family, &barrier.openings, &selections).chain(["goto refuse".to_owned()]));
    }
    Barriers { parts, entries: lines(entries) }
}

/// nft cannot compare the results of two lookups, so this compares the groups' numbers bit by bit.
fn comparison(family: Family, barrier: &str, groups: &BTreeMap<Ipv4Addr, usize>) -> String {
    let ip = Words::of(family).ip;
    let bits = 0..usize::BITS - groups.values().max().unwrap_or(&0).leading_zeros();
    let having = |bit| groups.iter().filter(move |(_, number)| *number >> bit & 1_usize == 1).map(|(ip, _)| ip);
    let sets: String = bits.clone().map(|bit| guests(family, &format!("{barrier}_{bit}"), having(bit))).collect();
    let differs = |bit| {
        [("saddr", "daddr"), ("daddr", "saddr")]
            .map(|(one, other)| format!("{ip} {one} @{barrier}_{bit} {ip} {other} != @{barrier}_{bit} goto {barrier}"))
    };
    sets + &chain(&format!("{barrier}_compare"), bits.flat_map(differs))
}

/// The rules that end a barrier's chain early; those for most packets first.
fn openings(
    family: Family,
    openings: &[Opening],
    selections: &BTreeMap<&String, String>,
) -> impl Iterator<Item = String> {
    let Words { ip, icmp, .. } = Words::of(family);
    let (mut sent, mut others) = (Vec::new(), BTreeSet::new());
    for Opening { to, ports, from, .. } in openings {
        let sender = match from {
            Ok(vms) => selections.get(vms).cloned(),
            Err(network) => family.covered_by(*network).map(|network| network.to_string()),
        };
        let Some((to, sender)) = selections.get(to).zip(sender) else { continue };
        let port = |end| match ports {
            Service::All => String::new(),
            Service::Ports(range, protocol) => format!("{protocol} {end} {range} "),
        };
        sent.push(format!("{}{ip} daddr {to} {ip} saddr {sender} return", port("dport")));
        others.insert(format!("{icmp} type echo-request {ip} daddr {to} {ip} saddr {sender} return"));
        if from.is_ok() && !matches!(ports, Service::Ports(_, waifud_model::forward::Protocol::Udp)) {
            others.insert(format!("{}{CONTINUES} {ip} saddr {to} {ip} daddr {sender} return", port("sport")));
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
