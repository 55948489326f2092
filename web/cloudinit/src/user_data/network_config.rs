//! Checks a guest's own network-config: it must have the shape that cloud-init can turn into a network.
//!
//! 22.4 `cloudinit/stages.py` (`_remove_top_level_network_key`, `_find_networking_config`): the configuration may be
//! under a key `network`, and `config: disabled` disables it. All other rules are those of
//! `cloudinit/net/network_state.py`; where it raises an error, the guest has no network at all. Guests with netplan use
//! that for version 2 instead, so what only one of the two accepts causes a warning.

use super::{
    CheckError, Warning, key_name, limit, shape, text,
    yaml::{self, Document, Node, is_number},
};
use std::net::{IpAddr, Ipv4Addr};

/// The types of entries in version 1: the keys without which cloud-init leaves out the entry (`ensure_command_keys`),
/// and whether it is an interface to the outside.
const TYPES: [(&str, &[&str], bool); 8] = [
    ("physical", &["name"], true),
    ("infiniband", &["name"], true),
    ("bond", &["name", "bond_interfaces", "params"], true),
    ("bridge", &["name", "bridge_interfaces"], true),
    ("vlan", &["name", "vlan_id", "vlan_link"], true),
    ("loopback", &["name"], false),
    ("nameserver", &["address"], false),
    ("route", &["destination"], false),
];

/// The kinds of interfaces in version 2 (`NetworkStateInterpreter`, `handle_…`).
const GROUPS: [&str; 5] = ["ethernets", "bonds", "bridges", "vlans", "wifis"];

/// More kinds, which only netplan has (its documentation, "YAML configuration").
const NETPLAN_GROUPS: [&str; 6] = ["dummy-devices", "modems", "nm-devices", "tunnels", "virtual-ethernets", "vrfs"];

/// Checks a network-config. Refuses what cloud-init would fail on, which would leave the guest without a network.
pub fn check(bytes: &[u8]) -> Result<Vec<Warning>, CheckError> {
    limit(bytes)?;
    let Document { root, mut warnings } = yaml::parse(text(bytes)?)?;
    let fields = "have keys with values, `version` among them";
    let Some(root) = root else { return Err(shape(1, "a network-config", fields)) };
    if root.pairs().is_none() {
        return Err(shape(root.line, "a network-config", fields));
    }
    let (line, config) = match root.entry("network") {
        Some((key, value)) if value.pairs().is_some() => (key.line, value),
        Some((key, _)) => return Err(shape(key.line, "`network`", fields)),
        None => (root.line, &*root),
    };
    let mut interfaces = 0;
    let version = config.entry("version").map(|(key, value)| (key.line, value.plain()));
    if config.entry("config").is_some_and(|(_, value)| value.text() == Some("disabled")) {
        return Ok(warnings);
    }
    match version {
        Some((line, Some("1"))) => version_1(config, line, &mut interfaces, &mut warnings)?,
        Some((_, Some("2"))) => version_2(config, &mut interfaces, &mut warnings)?,
        Some((line, None)) => return Err(shape(line, "`version`", "be the number 1 or 2, without quotes")),
        Some((line, _)) => return Err(shape(line, "`version`", "be 1 or 2")),
        // The version may come from another mapping, which is not followed.
        None if config.merges() => return Ok(warnings),
        None => return Err(shape(line, "a network-config", "have a `version`, 1 or 2")),
    }
    if interfaces == 0 && !config.merges() {
        let outside = |name: &str| root.entry(name).map(|(key, _)| key.line).filter(|_| !std::ptr::eq(config, &*root));
        warnings.push(match GROUPS.into_iter().find_map(outside) {
            Some(line) => Warning::at(line, "cloud-init ignores this, because it is not below `network`; indent it"),
            None => Warning::whole("it configures no interface, so the guest has no network"),
        });
    }
    warnings.sort_by_key(|warning| warning.line);
    Ok(warnings)
}

/// Checks `config` of version 1: a list of entries with a type (`parse_config_v1`).
fn version_1(
    config: &Node,
    line: usize,
    interfaces: &mut usize,
    warnings: &mut Vec<Warning>,
) -> Result<(), CheckError> {
    let Some((key, list)) = config.entry("config") else {
        return Err(shape(line, "a network-config of version 1", "have a list under `config`"));
    };
    let entries = list.items().ok_or_else(|| shape(key.line, "`config`", "be a list, each entry with `-` in front"))?;
    for entry in entries {
        // Aliases and merged mappings are not followed: a short text could make that very long.
        if entry.is_alias() || entry.merges() {
            *interfaces += 1;
            continue;
        }
        let Some((key, kind)) = entry.entry("type") else {
            return Err(shape(entry.line, "an entry of `config`", "have a `type`"));
        };
        let Some((_, required, is_interface)) = TYPES.iter().find(|(name, ..)| kind.text() == Some(*name)) else {
            let types = "be physical, bond, bridge, vlan, infiniband, loopback, nameserver or route";
            return Err(shape(key.line, "`type`", types));
        };
        if let Some(missing) = required.iter().find(|name| entry.entry(name).is_none()) {
            let message = format!("cloud-init leaves this entry out, because it has no `{missing}`");
            warnings.push(Warning::at(entry.line, message));
        } else if *is_interface {
            *interfaces += 1;
        }
        check_mac(entry, "mac_address")?;
        let subnets = entry.entry("subnets").filter(|(_, value)| !value.is_null() && !value.is_alias());
        let Some((key, subnets)) = subnets else { continue };
        for subnet in subnets.items().ok_or_else(|| shape(key.line, "`subnets`", "be a list"))? {
            check_subnet(subnet)?;
        }
    }
    Ok(())
}

/// Checks a subnet of version 1 (`handle_physical`, `_normalize_subnet`).
fn check_subnet(subnet: &Node) -> Result<(), CheckError> {
    let Some((_, kind)) = subnet.entry("type") else {
        return if subnet.merges() {
            Ok(())
        } else {
            Err(shape(subnet.line, "an entry of `subnets`", "have a `type`"))
        };
    };
    if !matches!(kind.text(), Some("static" | "static6")) {
        return Ok(());
    }
    match ["address", "ip_address"].into_iter().find_map(|name| subnet.entry(name)) {
        Some((key, address)) if !address.text().is_some_and(is_network) => Err(not_an_address(key.line)),
        None if !subnet.merges() => Err(shape(subnet.line, "a static subnet", "have an `address`")),
        _ => Ok(()),
    }
}

/// Checks version 2: groups of interfaces, each interface with its settings (`parse_config_v2`).
fn version_2(config: &Node, interfaces: &mut usize, warnings: &mut Vec<Warning>) -> Result<(), CheckError> {
    for (key, group) in config.pairs().unwrap_or_default() {
        let name = key.text().unwrap_or_default();
        if ["version", "renderer", "<<"].contains(&name) {
            continue;
        }
        if NETPLAN_GROUPS.contains(&name) || name == "openvswitch" {
            warnings.push(Warning::at(key.line, "only guests with netplan, such as Ubuntu's, can use this"));
        } else if !GROUPS.contains(&name) {
            let expected = "be `ethernets`, `bonds`, `bridges`, `vlans` or another kind of interface";
            return Err(shape(key.line, key_name(name), expected));
        }
        let fields = "have keys with values, indented below it";
        let members = group.pairs().ok_or_else(|| shape(key.line, key_name(name), fields))?;
        if name == "openvswitch" {
            continue;
        }
        *interfaces += members.len();
        for (key, interface) in members.iter().filter(|(key, _)| key.text() != Some("<<")) {
            if interface.pairs().is_none() {
                return Err(shape(key.line, key_name(key.text().unwrap_or_default()), fields));
            }
            if !interface.is_alias() {
                check_interface(interface, warnings)?;
            }
        }
    }
    Ok(())
}

/// Checks the settings of an interface in version 2 (`_v2_to_v1_ipcfg`, `_v2_common`, `handle_ethernets`).
fn check_interface(interface: &Node, warnings: &mut Vec<Warning>) -> Result<(), CheckError> {
    for name in ["match", "nameservers"] {
        if let Some((key, value)) = interface.entry(name)
            && value.pairs().is_none()
        {
            return Err(shape(key.line, key_name(name), "have keys with values"));
        }
    }
    check_mac(interface, "macaddress")?;
    if let Some((_, device)) = interface.entry("match") {
        check_mac(device, "macaddress")?;
    }
    for name in ["addresses", "routes"] {
        if let Some((key, value)) = interface.entry(name)
            && value.items().is_none()
        {
            return Err(shape(key.line, key_name(name), "be a list"));
        }
    }
    let addresses = interface.entry("addresses").filter(|(_, value)| !value.is_alias());
    let addresses = addresses.and_then(|(_, value)| value.items()).unwrap_or_default();
    // In netplan, an address may also be a mapping with options.
    for (address, text) in addresses.iter().filter_map(|address| Some((address, address.text()?))) {
        if !is_network(text) {
            return Err(not_an_address(address.line));
        }
        if !text.contains('/') {
            let message = "guests with netplan need the length of the prefix here, for example /24";
            warnings.push(Warning::at(address.line, message));
        }
    }
    Ok(())
}

/// Fails on a MAC address such as 52:54:00:12:34:56, which YAML 1.1 reads as a number in base 60. cloud-init cannot use
/// that.
fn check_mac(node: &Node, name: &str) -> Result<(), CheckError> {
    match node.entry(name) {
        Some((key, value)) if value.plain().is_some_and(is_number) => {
            Err(shape(key.line, key_name(name), "be in quotes, because YAML reads this address as a number"))
        }
        _ => Ok(()),
    }
}

fn not_an_address(line: usize) -> CheckError {
    shape(line, "this", "be an IP address, for example 10.0.0.5/24")
}

/// Whether Python's `ipaddress` accepts the address: with the length of a prefix, a netmask, or neither.
fn is_network(text: &str) -> bool {
    let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let fits = |prefix: &str| prefix.parse::<u8>().is_ok_and(|length| length <= longest);
    prefix.is_none_or(|prefix| fits(prefix) || (address.is_ipv4() && prefix.parse::<Ipv4Addr>().is_ok()))
}
