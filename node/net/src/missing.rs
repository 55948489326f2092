//! Detects parts of the guests' network that are missing on this host. It only reads files and asks the kernel, and
//! starts no programs, so it can run every few seconds.

use super::{
    docker,
    layout::{NETWORK, NetworkLayout},
    nftables::{self, Family, NftRule},
    ports::Port,
    router,
};
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use std::{fmt, fs, io, net::Ipv4Addr, path::Path};

pub(super) const IP_FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";
/// The directory in which libvirtd stores the process ids of its dnsmasq processes.
const PID_FILES: &str = "/run/libvirt/network";
const INTERFACES: &str = "/sys/class/net";

/// A part of the guests' network that differs from what waifud set up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Missing {
    Forwarding,
    Rules,
    /// Docker's packet filter drops the guests' packets.
    Docker,
    /// libvirt's packet filters for these guest interfaces are missing.
    GuestRules(Vec<String>),
    /// The bridge does not exist.
    Bridge,
    /// The bridge is down, or has lost its address.
    Address,
    /// This bridge has lost its MAC address or proxy ARP.
    Router(String),
    /// The DHCP and DNS server does not run.
    Dnsmasq,
    /// These guest interfaces are not connected to the bridge.
    Ports(Vec<String>),
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forwarding => write!(f, "routing between interfaces (sysctl net.ipv4.ip_forward)"),
            Self::Rules => write!(f, "the packet filter (nft tables inet waifud and bridge waifud)"),
            Self::Docker => write!(f, "the rules for VMs in Docker's packet filter (iptables chain {})", docker::CHAIN),
            Self::GuestRules(ports) => write!(f, "libvirt's packet filters of {}", ports.join(", ")),
            Self::Bridge => write!(f, "the guests' bridge"),
            Self::Address => write!(f, "the bridge's address, or its link is down"),
            Self::Router(bridge) => write!(f, "the MAC address or proxy ARP of {bridge}"),
            Self::Dnsmasq => write!(f, "the guests' DHCP and DNS server (dnsmasq)"),
            Self::Ports(ports) => write!(f, "the connection of {} to the bridge", ports.join(", ")),
        }
    }
}

/// The missing parts, except for libvirt's packet filters. `ports` are the guests' interfaces.
pub(super) fn on_host(layout: &NetworkLayout, ports: &[Port]) -> io::Result<Vec<Missing>> {
    let mut missing = Vec::new();
    if fs::read_to_string(IP_FORWARD)?.trim() != "1" {
        missing.push(Missing::Forwarding);
    }
    missing.extend(bridge(layout)?);
    missing.extend(running_bridge().filter(|bridge| router::is_missing(bridge)).map(Missing::Router));
    if !dnsmasq_runs() && !missing.contains(&Missing::Bridge) {
        missing.push(Missing::Dnsmasq);
    }
    let unplugged = ports.iter().filter(|port| port.is_ours && exists(&port.interface) && !is_plugged(layout, port));
    let unplugged: Vec<_> = unplugged.map(|port| port.interface.clone()).collect();
    if !unplugged.is_empty() {
        missing.push(Missing::Ports(unplugged));
    }
    Ok(missing)
}

fn bridge(layout: &NetworkLayout) -> io::Result<Option<Missing>> {
    let wanted = (layout.gateway(), layout.subnet.netmask());
    let mut exists = false;
    let mut works = false;
    for interface in getifaddrs()?.filter(|interface| interface.interface_name == layout.bridge) {
        exists = true;
        let ipv4 = |address: Option<nix::sys::socket::SockaddrStorage>| -> Option<Ipv4Addr> {
            Some(address?.as_sockaddr_in()?.ip())
        };
        let has = ipv4(interface.address).zip(ipv4(interface.netmask));
        works |= has == Some(wanted) && interface.flags.contains(InterfaceFlags::IFF_UP);
    }
    Ok(match (exists, works) {
        (false, _) => Some(Missing::Bridge),
        (true, false) => Some(Missing::Address),
        (true, true) => None,
    })
}

/// True if libvirt's dnsmasq for the guests' network runs, or if libvirt does not store process ids.
pub(super) fn dnsmasq_runs() -> bool {
    let directory = Path::new(PID_FILES);
    let Ok(pid) = fs::read_to_string(directory.join(format!("{NETWORK}.pid"))) else { return !directory.exists() };
    fs::read_to_string(format!("/proc/{}/comm", pid.trim())).is_ok_and(|name| name.trim() == "dnsmasq")
}

/// The bridge of the running guests' network. It is read from libvirt's status file, because libvirtd may be down.
pub(super) fn running_bridge() -> Option<String> {
    let status = fs::read_to_string(Path::new(PID_FILES).join(format!("{NETWORK}.xml"))).ok()?;
    let (_, rest) = status.split_once("<bridge name='")?;
    Some(rest.split_once('\'')?.0.to_owned())
}

pub(super) fn exists(interface: &str) -> bool {
    Path::new(INTERFACES).join(interface).exists()
}

fn is_plugged(layout: &NetworkLayout, port: &Port) -> bool {
    Path::new(INTERFACES).join(&layout.bridge).join("brif").join(&port.interface).exists()
}

/// The existing interfaces without a packet filter of libvirt.
pub(super) fn unfiltered(ports: &[Port]) -> io::Result<Vec<Port>> {
    let rules = nftables::rules(Family::Bridge, "nat")?;
    Ok(ports.iter().filter(|port| exists(&port.interface) && !is_filtered(&rules, port)).cloned().collect())
}

/// libvirt adds a rule that jumps to a chain for each interface (`nwfilter_ebiptables_driver.c`): `libvirt-I-vnet0`,
/// or `libvirt-J-vnet0` while it replaces the first.
fn is_filtered(rules: &[NftRule], port: &Port) -> bool {
    let chains = ["I", "J"].map(|letter| format!("libvirt-{letter}-{}", port.interface));
    rules.iter().flat_map(|rule| &rule.jumps).any(|jump| chains.contains(jump))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_is_filtered_when_a_rule_jumps_to_its_chain() {
        let rule = |jump: &str| NftRule { handle: 1, jumps: vec![jump.to_owned()] };
        let port = Port { interface: "vnet1".to_owned(), is_ours: true };
        assert!(is_filtered(&[rule("libvirt-O-vnet1"), rule("libvirt-I-vnet1")], &port));
        assert!(is_filtered(&[rule("libvirt-J-vnet1")], &port));
        // A leftover of an emptied chain, and the chain of another guest.
        assert!(!is_filtered(&[rule("I-vnet1-mac"), rule("libvirt-I-vnet10")], &port));
    }

    #[test]
    fn missing_interfaces_are_listed_by_name() {
        let ports = || vec!["vnet0".to_owned(), "vnet1".to_owned()];
        assert_eq!(Missing::GuestRules(ports()).to_string(), "libvirt's packet filters of vnet0, vnet1");
        assert_eq!(Missing::Ports(ports()).to_string(), "the connection of vnet0, vnet1 to the bridge");
    }
}
