//! The text of the forwards' table. Pure.
//!
//! Only the first packet of a connection passes the rules for single forwards.

use super::{Entry, MARK, NEEDS_RULE, SENT, TABLE, Table};
use crate::{
    MESH,
    nftables::text::{NEIGHBOURS, Words, delete, list, set},
};
use ipnet::IpNet;
use std::{collections::BTreeSet, net::Ipv4Addr};
use waifud_model::{
    forward::{Forward, ForwardTarget, PortRange, Ports, Protocol, before_port, is_global},
    ipv6::Family,
};

/// One transaction for `nft -f`. Without forwards it only deletes the tables.
pub(super) fn render(table: &Table) -> String {
    let has_ipv6 = table.entries.iter().any(|entry| entry.forward.uses_ipv6());
    let families = Family::all(table.ipv6.filter(|_| has_ipv6)).filter(|_| !table.entries.is_empty());
    delete(&["ip", "ip6"], TABLE) + &families.map(|family| of_family(table, family)).collect::<String>()
}

fn of_family(table: &Table, family: Family) -> String {
    let Table { bridge, gateway, hosts, kept, in_lan, entries, .. } = table;
    let (Words { ip, kind, icmp }, gateway) = (Words::of(family), family.address(*gateway));
    let is_served = |forward: &Forward| {
        forward.at.is_none_or(|at| family.has(at)) && forward.clients().any(|network| family.has(network.addr()))
    };
    let entries = Vec::from_iter(entries.iter().filter(|entry| is_served(&entry.forward)));
    let floating: BTreeSet<_> = entries.iter().filter_map(|entry| entry.forward.at).collect();
    let members: BTreeSet<_> = entries.iter().flat_map(|entry| &entry.members).map(|ip| family.address(*ip)).collect();
    let hosts = hosts.iter().filter(|host| family.has(**host));
    let kept = kept.iter().filter(|socket| family.has(socket.address));
    let kept = kept.map(|socket| format!("{} . {} . {}", socket.address, socket.protocol, socket.port));
    let sets = [
        set("hosts", kind, hosts.clone()),
        set("private", kind, hosts.filter(|ip| !is_global(**ip))),
        set("floating", kind, floating),
        set("kept", &format!("{kind} . inet_proto . inet_service"), kept),
        set("in_lan", kind, in_lan.iter().map(|ip| family.address(*ip))),
        set("to_itself", &format!("{kind} . {kind}"), members.iter().map(|ip| format!("{ip} . {ip}"))),
    ]
    .concat();
    let lines = |of: &dyn Fn(&Entry) -> Vec<String>| -> String {
        entries.iter().copied().flat_map(of).map(|rule| format!("\t\t{rule}\n")).collect()
    };
    let neighbours = if family == Family::V4 { String::new() } else { format!("\t\t{NEIGHBOURS} accept\n") };
    let judged = lines(&|entry| judge(entry, family, bridge));
    let translated = lines(&|entry| translate(entry, family));
    let answered = lines(&|entry| Vec::from_iter(answer(entry, family)));
    // All chains come before those of Docker and of our firewall, which have the usual priorities.
    format!(
        r#"table {ip} {TABLE} {{
{sets}	chain arriving {{
		type filter hook prerouting priority dstnat - 10; policy accept;
		ct state established,related accept
		iifname "{bridge}" goto judge
		iifname != "{MESH}" fib daddr type local goto judge
	}}
	chain from_host {{
		type filter hook output priority -110; policy accept;
		ct state new fib daddr type local goto judge
	}}
	chain judge {{
		{ip} daddr != @hosts {ip} daddr != @floating accept
{neighbours}		iifname != "{bridge}" {ip} daddr . meta l4proto . th dport @kept accept
		{ip} daddr @floating ct state invalid drop
{judged}		{ip} daddr @floating {icmp} type != echo-request drop
		{ip} daddr @floating meta l4proto != {icmp} goto refuse
	}}
	chain admit {{
		ct mark set ct mark | {MARK} accept
	}}
	chain refuse {{
		meta l4proto tcp reject with tcp reset
		reject
	}}
	chain prerouting {{
		type nat hook prerouting priority dstnat - 1; policy accept;
		ct mark & {MARK} != 0 goto translate
	}}
	chain output {{
		type nat hook output priority -101; policy accept;
		ct mark & {MARK} != 0 goto translate
	}}
	chain translate {{
{translated}	}}
	chain postrouting {{
		type nat hook postrouting priority srcnat - 1; policy accept;
		ct mark & {MARK} != 0 {ip} daddr @in_lan snat to {gateway}
		ct mark & {MARK} != 0 {ip} saddr . {ip} daddr @to_itself snat to {gateway}
		iifname "{bridge}" goto from_guest
	}}
	chain from_guest {{
{answered}	}}
}}
"#
    )
}

/// The networks of a family that a forward lists, as a set. None if it admits all.
fn listed(forward: &Forward, family: Family) -> Option<String> {
    // nft refuses networks that overlap.
    let from = IpNet::aggregate(&forward.from.iter().copied().filter(|network| family.has(network.addr())).collect());
    (!from.is_empty()).then(|| format!("{{ {} }}", list(from)))
}

/// Matches the packets that are sent to a forward.
fn destination(Entry { forward, .. }: &Entry, family: Family) -> String {
    let of_hosts = if listed(forward, family).is_none() { "@private" } else { "@hosts" };
    let address = forward.at.map_or_else(|| of_hosts.to_owned(), |at| at.to_string());
    let ports = forward.ports.map(|ports| format!(" {} dport {}", ports.protocol, ports.outer));
    format!("{} daddr {address}{}", Words::of(family).ip, ports.unwrap_or_default())
}

fn judge(entry: &Entry, family: Family, bridge: &str) -> Vec<String> {
    let (destination, ip) = (destination(entry, family), Words::of(family).ip);
    let verdict = match entry.forward.target {
        ForwardTarget::Cluster => format!("iifname != \"{bridge}\" accept"),
        _ if entry.receivers.is_empty() => "goto refuse".to_owned(),
        _ if entry.passes_rules => "goto admit".to_owned(),
        _ => format!("ct mark set ct mark | {NEEDS_RULE} goto admit"),
    };
    let strangers =
        listed(&entry.forward, family).map(|from| format!("{destination} {ip} saddr != {from} goto refuse"));
    strangers.into_iter().chain([format!("{destination} {verdict}")]).collect()
}

fn translate(entry: &Entry, family: Family) -> Vec<String> {
    let ports = entry.forward.ports;
    let (destination, ip) = (destination(entry, family), Words::of(family).ip);
    let port = ports.map(|ports| port(ports.protocol, "dport", ports.outer, ports.inner)).unwrap_or_default();
    let only = |guest: Ipv4Addr| before_port(family.address(guest));
    let guest = match &entry.receivers(family != Family::V4)[..] {
        [] => return Vec::new(),
        [one] => only(*one),
        several => {
            // The ports of a range often belong to one session. The seed makes all nodes choose alike.
            let is_single = ports.is_some_and(|ports| ports.outer.first == ports.outer.last);
            let client = if is_single { "saddr . th sport" } else { "saddr" };
            let numbered = several.iter().enumerate().map(|(number, ip)| format!("{number} : {}", family.address(*ip)));
            format!("jhash {ip} {client} mod {} seed 0x1 map {{ {} }}", several.len(), list(numbered))
        }
    };
    // A connection that is open, but new to this node, has come with the address and the VM that it follows.
    let leader = entry.leader.filter(|_| entry.members.len() > 1 && is_tcp(ports));
    let moved = leader.map(|leader| format!("{destination} tcp flags & syn == 0 dnat to {}{port}", only(leader)));
    moved.into_iter().chain([format!("{destination} dnat to {guest}{port}")]).collect()
}

/// Gives the floating address to what a guest sends first. After a move, that may be the next part of an open connection.
fn answer(entry: &Entry, family: Family) -> Option<String> {
    let (Entry { forward, members, interface, .. }, ip) = (entry, Words::of(family).ip);
    let at = before_port(forward.at.filter(|_| !members.is_empty())?);
    let guests = match &members[..] {
        [one] => family.address(*one).to_string(),
        several => format!("{{ {} }}", list(several.iter().map(|one| family.address(*one)))),
    };
    let from_guests = format!("oifname \"{}\" {ip} saddr {guests}", interface.as_ref()?);
    let translation = format!("ct mark set ct mark | {SENT} snat to {at}");
    let Some(Ports { outer, protocol, inner }) = forward.ports else {
        return Some(format!("{from_guests} {translation}"));
    };
    let port = port(protocol, "sport", inner, outer);
    if protocol == Protocol::Tcp {
        return Some(format!("{from_guests} tcp sport {inner} tcp flags & syn == 0 {translation}{port}"));
    }
    // Others must not learn of a port that is closed to them.
    let clients = listed(forward, family).map(|from| format!(" {ip} daddr {from}")).unwrap_or_default();
    entry.answers_udp().then(|| format!("{from_guests}{clients} udp sport {inner} {translation}{port}"))
}

fn is_tcp(ports: Option<Ports>) -> bool {
    ports.is_some_and(|ports| ports.protocol == Protocol::Tcp)
}

/// What follows the address in `dnat to` or `snat to`.
fn port(protocol: Protocol, field: &str, from: PortRange, to: PortRange) -> String {
    if from == to {
        String::new()
    } else if to.first == to.last {
        format!(" : {to}")
    } else {
        let pairs = from.iter().zip(to.iter()).map(|(from, to)| format!("{from} : {to}"));
        format!(" : {protocol} {field} map {{ {} }}", list(pairs))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Socket, *};
    use crate::firewall::tests::in_namespace;
    use waifud_model::{ids::ClusterId, ipv6::Prefix, labels::Labels};

    fn table() -> Table {
        let guests = |count: u8| Vec::from_iter((2..2 + count).map(|last| Ipv4Addr::new(10, 77, 3, last)));
        let entry = |ports: &str, at: Option<&str>, vms: u8, from: &[&str]| Entry {
            forward: Forward {
                target: if ports == "7443" { ForwardTarget::Cluster } else { ForwardTarget::Labels(Labels::default()) },
                at: at.map(|at| at.parse().unwrap()),
                ports: ports.parse().ok(),
                from: from.iter().map(|network| network.parse().unwrap()).collect(),
            },
            passes_rules: !from.is_empty(),
            members: guests(vms),
            receivers: guests(vms),
            with_ipv6: guests(2),
            elsewhere: Vec::new(),
            leader: at.and(guests(vms).pop()),
            interface: at.map(|_| "eth0".to_owned()),
            is_held: at.is_some(),
        };
        Table {
            bridge: "waifubr0".to_owned(),
            gateway: Ipv4Addr::new(10, 77, 3, 1),
            cluster: "10.77.0.0/16".parse().unwrap(),
            ipv6: Some(Prefix::of(ClusterId::from_random([1; 16]))),
            hosts: ["192.168.1.3", "9.9.9.9", "2001:db8::3"].map(|ip| ip.parse().unwrap()).into(),
            kept: [Socket { address: [192, 168, 1, 3].into(), protocol: Protocol::Udp, port: 53 }].into(),
            in_lan: guests(1).into_iter().collect(),
            entries: vec![
                entry("8080:80", None, 1, &[]),
                entry("53/udp", None, 2, &["10.0.0.0/8", "10.1.0.0/16", "192.168.1.7/32"]),
                entry("25", None, 0, &["0.0.0.0/0"]),
                entry("443:8443", Some("192.168.1.50"), 2, &[]),
                entry("5000-5002:6000-6002", Some("192.168.1.50"), 2, &[]),
                entry("5060-5061:6060-6061/udp", Some("192.168.1.50"), 1, &["192.168.1.0/24"]),
                entry("123/udp", Some("192.168.1.50"), 2, &[]),
                entry("", Some("192.168.1.51"), 1, &[]),
                entry("7443", Some("192.168.1.52"), 0, &[]),
                entry("8443:443", None, 1, &["::/0"]),
                entry("2222:22", None, 3, &["2001:db8::/32"]),
                entry("5000-5001:6000-6001", Some("2001:db8::50"), 2, &["::/0"]),
                entry("5060:6060/udp", Some("2001:db8::50"), 1, &["2001:db8::/32"]),
                entry("", Some("fd00::51"), 1, &[]),
            ],
        }
    }

    #[test]
    fn nft_loads_and_deletes_the_golden_table() {
        let rules = render(&table());
        let none = render(&Table { entries: Vec::new(), ..table() });
        assert_eq!(
            in_namespace("nft -f -; nft list tables", &rules),
            "table ip waifud-forwards\ntable ip6 waifud-forwards\n"
        );
        assert_eq!(in_namespace("nft -f -; nft list tables", &format!("{rules}{none}")), "");
        expect_test::expect_file!["../goldens/forwards.nft"].assert_eq(&rules);
    }
}
