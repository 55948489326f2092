//! The text of the forwards' table. Pure.
//!
//! Only the first packet of a connection passes the rules for single forwards.

use super::{Entry, MARK, NEEDS_RULE, SENT, TABLE, Table};
use crate::{
    MESH,
    nftables::text::{list, set},
};
use std::{collections::BTreeSet, net::Ipv4Addr};
use waifud_model::forward::{ForwardTarget, PortRange, Ports, Protocol, is_global};

/// One transaction for `nft -f`. Without forwards it only deletes the table.
pub(super) fn render(table: &Table) -> String {
    let Table { bridge, gateway, hosts, kept, in_lan, entries, .. } = table;
    let delete = format!("table ip {TABLE}\ndelete table ip {TABLE}\n");
    if entries.is_empty() {
        return delete;
    }
    let floating: BTreeSet<_> = entries.iter().filter_map(|entry| entry.forward.at).collect();
    let members: BTreeSet<_> = entries.iter().flat_map(|entry| &entry.members).collect();
    let kept = kept.iter().map(|socket| format!("{} . {} . {}", socket.address, socket.protocol, socket.port));
    let sets = [
        set("hosts", "ipv4_addr", hosts),
        set("private", "ipv4_addr", hosts.iter().filter(|ip| !is_global(**ip))),
        set("floating", "ipv4_addr", floating),
        set("kept", "ipv4_addr . inet_proto . inet_service", kept),
        set("in_lan", "ipv4_addr", in_lan),
        set("to_itself", "ipv4_addr . ipv4_addr", members.iter().map(|ip| format!("{ip} . {ip}"))),
    ]
    .concat();
    let lines = |of: &dyn Fn(&Entry) -> Vec<String>| -> String {
        entries.iter().flat_map(of).map(|rule| format!("\t\t{rule}\n")).collect()
    };
    let judged = lines(&|entry| judge(entry, bridge));
    let translated = lines(&translate);
    let answered = lines(&|entry| Vec::from_iter(answer(entry)));
    // All chains come before those of Docker and of our firewall, which have the usual priorities.
    format!(
        r#"{delete}table ip {TABLE} {{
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
		ip daddr != @hosts ip daddr != @floating accept
		iifname != "{bridge}" ip daddr . meta l4proto . th dport @kept accept
		ip daddr @floating ct state invalid drop
{judged}		ip daddr @floating icmp type != echo-request drop
		ip daddr @floating ip protocol != icmp goto refuse
	}}
	chain admit {{
		ct mark set ct mark | {MARK} accept
	}}
	chain refuse {{
		ip protocol tcp reject with tcp reset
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
		ct mark & {MARK} != 0 ip daddr @in_lan snat to {gateway}
		ct mark & {MARK} != 0 ip saddr . ip daddr @to_itself snat to {gateway}
		iifname "{bridge}" goto from_guest
	}}
	chain from_guest {{
{answered}	}}
}}
"#
    )
}

/// Matches the packets that are sent to a forward.
fn destination(Entry { forward, .. }: &Entry) -> String {
    let of_hosts = if forward.from.is_empty() { "@private" } else { "@hosts" };
    let address = forward.at.map_or_else(|| of_hosts.to_owned(), |at| at.to_string());
    let ports = forward.ports.map(|ports| format!(" {} dport {}", ports.protocol, ports.outer));
    format!("ip daddr {address}{}", ports.unwrap_or_default())
}

fn judge(entry: &Entry, bridge: &str) -> Vec<String> {
    let destination = destination(entry);
    let verdict = match entry.forward.target {
        ForwardTarget::Cluster => format!("iifname != \"{bridge}\" accept"),
        _ if entry.receivers.is_empty() => "goto refuse".to_owned(),
        _ if entry.passes_rules => "goto admit".to_owned(),
        _ => format!("ct mark set ct mark | {NEEDS_RULE} goto admit"),
    };
    // nft refuses networks that overlap.
    let from = ipnet::Ipv4Net::aggregate(&Vec::from_iter(entry.forward.from.iter().copied()));
    let strangers = (!from.is_empty()).then(|| format!("{destination} ip saddr != {{ {} }} goto refuse", list(from)));
    strangers.into_iter().chain([format!("{destination} {verdict}")]).collect()
}

fn translate(entry: &Entry) -> Vec<String> {
    let ports = entry.forward.ports;
    let destination = destination(entry);
    let port = ports.map(|ports| port(ports.protocol, "dport", ports.outer, ports.inner)).unwrap_or_default();
    let guest = match &entry.receivers[..] {
        [] => return Vec::new(),
        [one] => one.to_string(),
        several => {
            // The ports of a range often belong to one session. The seed makes all nodes choose alike.
            let is_single = ports.is_some_and(|ports| ports.outer.first == ports.outer.last);
            let client = if is_single { "ip saddr . th sport" } else { "ip saddr" };
            let numbered = several.iter().enumerate().map(|(number, ip)| format!("{number} : {ip}"));
            format!("jhash {client} mod {} seed 0x1 map {{ {} }}", several.len(), list(numbered))
        }
    };
    // A connection that is open, but new to this node, has come with the address and the VM that it follows.
    let leader = entry.leader.filter(|_| entry.members.len() > 1 && is_tcp(ports));
    let moved = leader.map(|leader| format!("{destination} tcp flags & syn == 0 dnat to {leader}{port}"));
    moved.into_iter().chain([format!("{destination} dnat to {guest}{port}")]).collect()
}

/// Gives the floating address to what a guest sends first. After a move, that may be the next part of an open connection.
fn answer(entry: &Entry) -> Option<String> {
    let Entry { forward, members, interface, .. } = entry;
    let at: Ipv4Addr = forward.at.filter(|_| !members.is_empty())?;
    let guests = match &members[..] {
        [one] => one.to_string(),
        several => format!("{{ {} }}", list(several)),
    };
    let from_guests = format!("oifname \"{}\" ip saddr {guests}", interface.as_ref()?);
    let translation = format!("ct mark set ct mark | {SENT} snat to {at}");
    let Some(Ports { outer, protocol, inner }) = forward.ports else {
        return Some(format!("{from_guests} {translation}"));
    };
    let port = port(protocol, "sport", inner, outer);
    if protocol == Protocol::Tcp {
        return Some(format!("{from_guests} tcp sport {inner} tcp flags & syn == 0 {translation}{port}"));
    }
    // Others must not learn of a port that is closed to them.
    let from = ipnet::Ipv4Net::aggregate(&Vec::from_iter(forward.from.iter().copied()));
    let clients = if from.is_empty() { String::new() } else { format!(" ip daddr {{ {} }}", list(from)) };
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
    use waifud_model::{forward::Forward, labels::Labels};

    fn table() -> Table {
        let guests = |count: u8| Vec::from_iter((2..2 + count).map(|last| Ipv4Addr::new(10, 77, 3, last)));
        let entry = |ports: &str, at: Option<u8>, vms: u8, from: &[&str]| Entry {
            forward: Forward {
                target: if ports == "7443" { ForwardTarget::Cluster } else { ForwardTarget::Labels(Labels::default()) },
                at: at.map(|last| Ipv4Addr::new(192, 168, 1, last)),
                ports: ports.parse().ok(),
                from: from.iter().map(|network| network.parse().unwrap()).collect(),
            },
            passes_rules: !from.is_empty(),
            members: guests(vms),
            receivers: guests(vms),
            elsewhere: Vec::new(),
            leader: at.and(guests(vms).pop()),
            interface: at.map(|_| "eth0".to_owned()),
            is_held: at.is_some(),
        };
        Table {
            bridge: "waifubr0".to_owned(),
            gateway: Ipv4Addr::new(10, 77, 3, 1),
            cluster: "10.77.0.0/16".parse().unwrap(),
            hosts: [[192, 168, 1, 3], [9, 9, 9, 9]].map(Ipv4Addr::from).into(),
            kept: [Socket { address: Ipv4Addr::new(192, 168, 1, 3), protocol: Protocol::Udp, port: 53 }].into(),
            in_lan: guests(1).into_iter().collect(),
            entries: vec![
                entry("8080:80", None, 1, &[]),
                entry("53/udp", None, 2, &["10.0.0.0/8", "10.1.0.0/16", "192.168.1.7/32"]),
                entry("25", None, 0, &["0.0.0.0/0"]),
                entry("443:8443", Some(50), 2, &[]),
                entry("5000-5002:6000-6002", Some(50), 2, &[]),
                entry("5060-5061:6060-6061/udp", Some(50), 1, &["192.168.1.0/24"]),
                entry("123/udp", Some(50), 2, &[]),
                entry("", Some(51), 1, &[]),
                entry("7443", Some(52), 0, &[]),
            ],
        }
    }

    #[test]
    fn nft_loads_and_deletes_the_golden_table() {
        let rules = render(&table());
        let none = render(&Table { entries: Vec::new(), ..table() });
        assert_eq!(in_namespace("nft -f -; nft list tables", &rules), "table ip waifud-forwards\n");
        assert_eq!(in_namespace("nft -f -; nft list tables", &format!("{rules}{none}")), "");
        expect_test::expect_file!["../goldens/forwards.nft"].assert_eq(&rules);
    }
}
