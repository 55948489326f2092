//! What forwards need to know of this host: its addresses, and the ports on which it listens. Changes nothing.

use super::floating::MARKED;
use crate::{CARD_TAP, MESH, NetworkError, addresses::is_routed, netlink::Netlink};
use futures::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead as _, BufReader},
    net::IpAddr,
};
use waifud_model::{
    forward::{Forward, HostNetworks, Protocol, is_neighbour},
    ipv6::is_suffix,
    untagged::ip_address,
    vm::Mac,
};

/// How the names of interfaces for guests and containers begin.
const INSIDE: [&str; 11] =
    ["virbr", "vnet", "docker", "veth", "tap", "podman", "cni", "flannel", "lxcbr", "lxdbr", "incusbr"];

/// The kernel's lists of sockets, and the state of those that wait for clients: `TCP_LISTEN` and `TCP_CLOSE`.
const SOCKETS: [(&str, Protocol, &str); 4] = [
    ("tcp", Protocol::Tcp, "0A"),
    ("tcp6", Protocol::Tcp, "0A"),
    ("udp", Protocol::Udp, "07"),
    ("udp6", Protocol::Udp, "07"),
];

/// Whether only guests or containers of this host are behind an interface. `bridge` is that of our guests.
pub fn is_inside(interface: &str, bridge: &str) -> bool {
    // Docker names the bridge of a network by its id.
    let is_dockers =
        interface.strip_prefix("br-").is_some_and(|id| id.len() == 12 && u64::from_str_radix(id, 16).is_ok());
    interface == bridge || interface == MESH || is_dockers || INSIDE.iter().any(|prefix| interface.starts_with(prefix))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Socket {
    pub address: IpAddr,
    pub protocol: Protocol,
    pub port: u16,
}

/// An address of this host, on an interface that has a link.
#[derive(Debug, Clone)]
pub(super) struct Own {
    pub(super) interface: String,
    pub(super) address: IpNet,
    /// None on a tunnel, and on a bridge that leads only to guests.
    pub(super) mac: Option<Mac>,
}

#[derive(Debug, Clone, Default)]
pub struct Interfaces {
    pub(super) own: Vec<Own>,
    /// The addresses of interfaces without a link into their network, and those interfaces.
    cut_off: Vec<(IpNet, String)>,
    /// The floating addresses that this host holds.
    pub(super) held: Vec<(IpAddr, AddressMessage)>,
}

impl Interfaces {
    /// Leaves out loopback, and the interfaces that are [inside](is_inside). Without `has_ipv6`, that family only counts as held.
    pub async fn read(bridge: &str, has_ipv6: bool) -> Result<Self, NetworkError> {
        let netlink = Netlink::open().map_err(NetworkError::Addresses)?;
        let all: Vec<_> = netlink.address().get().execute().try_collect().await.map_err(NetworkError::Addresses)?;
        let mut found = Self::default();
        for message in all {
            let header = &message.header;
            // With both attributes, the other one names the far end of a tunnel.
            let ips = message.attributes.iter().filter_map(|attribute| match attribute {
                AddressAttribute::Local(ip) => Some((0, *ip)),
                AddressAttribute::Address(ip) => Some((1, *ip)),
                _ => None,
            });
            let ip = ips.min().map(|(_, ip)| ip).filter(|ip| is_routed(*ip));
            let (Some(ip), Ok(name)) = (ip, nix::net::if_::if_indextoname(header.index)) else { continue };
            let interface = name.to_string_lossy().into_owned();
            let expires = !header.flags.contains(AddressHeaderFlags::Permanent);
            // 0.4 gives them the scope of the link.
            let is_local = header.prefix_len == 32 && matches!(header.scope, AddressScope::Host | AddressScope::Link);
            // In IPv6, "secondary" marks the temporary addresses, which change daily.
            let is_fleeting = header.flags.intersects(AddressHeaderFlags::Secondary | AddressHeaderFlags::Dadfailed);
            let is_held = if ip.is_ipv4() { is_local && expires } else { message.attributes.contains(&MARKED) };
            if is_held {
                found.held.push((ip, message));
            } else if !is_inside(&interface, bridge) && (ip.is_ipv4() || (has_ipv6 && !is_fleeting)) {
                let length = match (ip, header.prefix_len) {
                    // The provider has withdrawn this prefix.
                    (IpAddr::V6(_), _) if header.flags.contains(AddressHeaderFlags::Deprecated) => 128,
                    // DHCPv6 gives no length.
                    (IpAddr::V6(_), 128) => 64,
                    (_, length) => length,
                };
                let address = IpNet::new(ip, length).unwrap_or(ip.into());
                let is_linked = has_uplink(&interface, bridge);
                if !is_linked {
                    found.cut_off.push((address, interface.clone()));
                }
                if setting(&interface, "carrier") == "1" {
                    let mac =
                        setting(&interface, "address").parse().ok().filter(|mac| is_linked && *mac != Mac([0; 6]));
                    found.own.push(Own { interface, address, mac });
                }
            }
        }
        Ok(found)
    }

    /// Addresses of interfaces that cannot hold a floating address are reported without their networks.
    pub fn networks(&self, api_port: Option<u16>) -> HostNetworks {
        let address = |own: &Own| if own.mac.is_some() { own.address } else { own.address.addr().into() };
        let macs: BTreeSet<_> = self.own.iter().filter_map(|own| own.mac).collect();
        HostNetworks { addresses: self.own.iter().map(address).collect(), macs: macs.into_iter().collect(), api_port }
    }

    /// See [`HostNetworks::completed`]. The methods below take a suffix too.
    pub fn completed(&self, at: IpAddr) -> Option<IpAddr> {
        if is_suffix(at) { self.networks(None).completed(at) } else { Some(at) }
    }

    /// The interface that can hold a floating address.
    pub fn towards(&self, floating: IpAddr) -> Option<&str> {
        let floating = self.completed(floating)?;
        let own = self.own.iter().find(|own| own.mac.is_some() && is_neighbour(own.address, floating));
        own.map(|own| own.interface.as_str())
    }

    /// The interface that could hold a floating address if it had a link, and the ports of which it would need one.
    pub fn cut_off_from(&self, floating: IpAddr, bridge: &str) -> Option<(&str, Vec<String>)> {
        let (_, interface) = self.cut_off.iter().find(|(own, _)| is_neighbour(*own, floating))?;
        let mut ports = below(interface);
        ports.retain(|port| !is_of_guest(port, bridge));
        self.towards(floating).is_none().then_some((interface.as_str(), ports))
    }

    /// The interface that has this address as one of the host's own.
    pub fn owns(&self, address: IpAddr) -> Option<&str> {
        let address = self.completed(address)?;
        self.own.iter().find(|own| own.address.addr() == address).map(|own| own.interface.as_str())
    }

    pub fn held(&self) -> impl Iterator<Item = IpAddr> {
        self.held.iter().map(|(address, _)| *address)
    }

    pub fn holds(&self, floating: IpAddr) -> bool {
        self.completed(floating).is_some_and(|floating| self.held().any(|held| held == floating))
    }

    /// The sockets that wait for clients at these addresses. It blocks for some milliseconds.
    pub fn listening(&self) -> io::Result<BTreeSet<Socket>> {
        let mut found = BTreeSet::new();
        for (file, protocol, waiting) in SOCKETS {
            let file = match File::open(format!("/proc/net/{file}")) {
                // The kernel has no IPv6.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            for line in BufReader::new(file).lines().skip(1) {
                match bound(&line?, waiting) {
                    Some((bound, port)) => {
                        let own = self.own.iter().map(|own| own.address.addr());
                        let covered = own.filter(|own| {
                            bound == *own || (bound.is_unspecified() && (bound.is_ipv6() || own.is_ipv4()))
                        });
                        found.extend(covered.map(|address| Socket { address, protocol, port }));
                    }
                    // The kernel lists listening sockets first, and a busy host has many others.
                    None if protocol == Protocol::Tcp => break,
                    None => {}
                }
            }
        }
        Ok(found)
    }
}

impl Socket {
    pub fn is_taken_by(&self, forward: &Forward) -> bool {
        let has_port =
            forward.ports.is_some_and(|ports| ports.protocol == self.protocol && ports.outer.contains(self.port));
        has_port && forward.opens(self.address)
    }
}

fn setting(interface: &str, name: &str) -> String {
    fs::read_to_string(format!("/sys/class/net/{interface}/{name}")).unwrap_or_default().trim().to_owned()
}

/// The ports of a bridge or a bond, or the interface that carries a VLAN.
fn below(interface: &str) -> Vec<String> {
    let files = fs::read_dir(format!("/sys/class/net/{interface}")).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("lower_")?.to_owned())).collect()
}

fn is_of_guest(port: &str, bridge: &str) -> bool {
    port.starts_with(CARD_TAP) || is_inside(port, bridge)
}

/// Whether frames can leave this host through an interface. A guest's port alone keeps the carrier of a bridge on, and that of
/// all VLANs on it.
fn has_uplink(interface: &str, bridge: &str) -> bool {
    let ports = below(interface);
    // 3 is `BR_STATE_FORWARDING`; the spanning tree blocks other ports.
    let is_open = |port: &str| matches!(setting(port, "brport/state").as_str(), "" | "3");
    let leads_out = |port: &String| !is_of_guest(port, bridge) && is_open(port) && has_uplink(port, bridge);
    let needs_port = !ports.is_empty() || !setting(interface, "bridge/bridge_id").is_empty();
    setting(interface, "carrier") == "1" && (!needs_port || ports.iter().any(leads_out))
}

/// The address and port in a line of `/proc/net/tcp`, if its socket has this state. Addresses are words in the CPU's order.
fn bound(line: &str, state: &str) -> Option<(IpAddr, u16)> {
    let mut columns = line.split_whitespace();
    let (address, port) = columns.nth(1).filter(|_| columns.nth(1) == Some(state))?.split_once(':')?;
    let word = |at: usize| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    Some((ip_address(&bytes)?.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, UdpSocket};

    #[test]
    fn sockets_count_at_their_own_or_at_all_addresses() {
        let own = IpAddr::from([127, 0, 0, 2]);
        let interfaces = Interfaces {
            own: vec![Own { interface: "lo".to_owned(), address: own.into(), mac: None }],
            ..Interfaces::default()
        };
        let listeners = ["127.0.0.2:0", "[::ffff:127.0.0.2]:0", "127.0.0.3:0"].map(|at| TcpListener::bind(at).unwrap());
        let udp = UdpSocket::bind("0.0.0.0:0").unwrap();
        let found = interfaces.listening().unwrap();
        let has = |protocol, port| found.contains(&Socket { address: own, protocol, port });
        assert_eq!(listeners.map(|one| has(Protocol::Tcp, one.local_addr().unwrap().port())), [true, true, false]);
        assert!(has(Protocol::Udp, udp.local_addr().unwrap().port()));
    }

    #[test]
    fn only_bridges_with_dockers_names_are_inside() {
        assert_eq!(["br-0123456789ab", "br-lan", "br0"].map(|name| is_inside(name, "waifubr0")), [true, false, false]);
    }
}
