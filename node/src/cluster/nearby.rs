//! The networks around this machine: the addresses to which a node announces itself, and its own address.

use nix::{
    ifaddrs::getifaddrs,
    net::if_::{InterfaceFlags, if_nametoindex},
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket},
};
use waifud_gossip::PeerTable;
use waifud_net::forwards::is_inside;

/// All hosts of a link (RFC 4291): the IPv6 equivalent of a broadcast address.
const ALL_HOSTS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Maximum number of ports to announce to. Peers mostly listen on the same one.
const PORTS: usize = 4;

/// The broadcast addresses of this machine's networks, with the ports on which the members of `table` listen. Leaves out `bridge`, which
/// belongs to guests.
pub(crate) fn around(bridge: &str, table: &PeerTable) -> Vec<SocketAddr> {
    let ports: BTreeSet<u16> = table.values().map(|peer| peer.addr.port()).collect();
    let networks = match getifaddrs() {
        Ok(interfaces) => interfaces
            .filter(|found| {
                let (name, flags) = (found.interface_name.as_str(), found.flags);
                let away = InterfaceFlags::IFF_LOOPBACK | InterfaceFlags::IFF_POINTOPOINT;
                let leads_out = flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_BROADCAST);
                leads_out && !flags.intersects(away) && !is_inside(name, bridge)
            })
            .filter_map(|found| {
                let (address, mask) = (found.address?, found.netmask?);
                if let Some((ip, mask)) = address.as_sockaddr_in().zip(mask.as_sockaddr_in()) {
                    return broadcast(ip.ip(), mask.ip()).map(|ip| SocketAddr::from((ip, 0)));
                }
                let link_local = address.as_sockaddr_in6().is_some_and(|own| own.ip().is_unicast_link_local());
                let index = if_nametoindex(found.interface_name.as_str()).ok().filter(|_| link_local)?;
                Some(SocketAddrV6::new(ALL_HOSTS, 0, 0, index).into())
            })
            .collect::<BTreeSet<_>>(),
        Err(error) => {
            tracing::warn!(%error, "could not list this host's networks, so this node cannot announce itself");
            BTreeSet::new()
        }
    };
    let at = |mut network: SocketAddr, port| {
        network.set_port(port);
        network
    };
    networks.iter().flat_map(|network| ports.iter().take(PORTS).map(|port| at(*network, *port))).collect()
}

/// None for networks without other hosts (RFC 3021).
fn broadcast(ip: Ipv4Addr, mask: Ipv4Addr) -> Option<Ipv4Addr> {
    let hosts = !mask.to_bits();
    (hosts > 1).then(|| Ipv4Addr::from_bits(ip.to_bits() | hosts))
}

/// This machine's address towards others: that of its default route, IPv4 first.
pub fn own_address() -> Option<IpAddr> {
    /// Any outside address works; these are for documentation (RFC 5737, RFC 3849).
    const OUTSIDE: [IpAddr; 2] =
        [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];
    OUTSIDE.into_iter().find_map(|outside| {
        let any: IpAddr = if outside.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // Sends nothing: it only makes the kernel choose a source address.
        socket.connect((outside, 9)).ok()?;
        let ip = socket.local_addr().ok()?.ip();
        (!ip.is_loopback() && !ip.is_unspecified()).then_some(ip)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broadcast_address_needs_a_network_with_other_hosts() {
        let of = |ip: [u8; 4], mask: [u8; 4]| broadcast(ip.into(), mask.into());
        assert_eq!(of([192, 0, 2, 7], [255, 255, 255, 0]), Some([192, 0, 2, 255].into()));
        assert_eq!(of([10, 0, 5, 7], [255, 255, 252, 0]), Some([10, 0, 7, 255].into()));
        assert_eq!(of([10, 0, 0, 1], [255, 255, 255, 254]), None);
        assert_eq!(of([10, 0, 0, 1], [255, 255, 255, 255]), None);
    }
}
