//! The addresses and links of this host's own interfaces.

use super::{NetworkError, netlink::Netlink};
use futures::TryStreamExt;
use ipnet::Ipv4Net;
use rtnetlink::{
    LinkUnspec,
    packet_route::{
        address::{AddressAttribute, AddressFlags, AddressMessage},
        link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo},
    },
};
use std::net::{IpAddr, Ipv4Addr};
use waifud_model::{network, vm::Mac};

/// Adds the gateway's address of `subnet` to `interface`, for queries that systemd-resolved sends through it. Does
/// nothing if it is already there.
///
/// The address has the subnet's mask but no route: libvirt gives dnsmasq a DHCP range without a mask, and dnsmasq
/// takes the mask of the last interface whose network matches (`guess_range_netmask` in its `dhcp.c`). With a /32
/// here, no guest would be in that range if the bridge is the older interface, as after a boot.
pub async fn reach_by(interface: &str, subnet: Ipv4Net) -> Result<(), NetworkError> {
    let address = network::gateway(subnet);
    let failed = |source| NetworkError::Address { address: address.into(), interface: interface.to_owned(), source };
    let index = index(interface).map_err(failed)?;
    let netlink = Netlink::open().map_err(failed)?;
    let mut add = netlink.address().add(index, address.into(), subnet.prefix_len()).replace();
    add.message_mut().attributes.push(AddressAttribute::Flags(AddressFlags::Noprefixroute));
    add.execute().await.map_err(failed)?;
    // The interface outlives the daemon. Earlier releases added the address as a /32, and a machine that has joined again had another.
    let there: Vec<_> = netlink.address().get().execute().try_collect().await.map_err(failed)?;
    let is_old = |message: &AddressMessage| {
        message.header.index == index
            && message.attributes.iter().any(|attribute| matches!(attribute, AddressAttribute::Local(IpAddr::V4(_))))
            && (message.header.prefix_len != subnet.prefix_len() || !has_address(message, address))
    };
    for old in there.into_iter().filter(is_old) {
        netlink.address().del(old).execute().await.map_err(failed)?;
    }
    Ok(())
}

/// Brings up the link of `interface`, and adds the gateway's address of `subnet`.
pub(super) async fn set_up(interface: &str, subnet: Ipv4Net) -> Result<(), NetworkError> {
    let address = network::gateway(subnet);
    let failed = |source| NetworkError::Address { address: address.into(), interface: interface.to_owned(), source };
    let index = index(interface).map_err(failed)?;
    let netlink = Netlink::open().map_err(failed)?;
    netlink.link().set(LinkUnspec::new_with_index(index).up().build()).execute().await.map_err(failed)?;
    netlink.address().add(index, address.into(), subnet.prefix_len()).replace().execute().await.map_err(failed)
}

/// Sets the host's ends of the guests' network cards with these addresses up or down. Returns whether one was not so before.
///
/// libvirt may not answer about such a guest. It gives a card's end the same address, but for the first byte.
pub(crate) async fn switch_ports(cards: &[Mac], is_up: bool) -> Result<bool, NetworkError> {
    let netlink = Netlink::open().map_err(NetworkError::Ports)?;
    let mut links: Vec<_> = netlink.link().get().execute().try_collect().await.map_err(NetworkError::Ports)?;
    let is_port = |attribute: &LinkAttribute| match attribute {
        LinkAttribute::Address(address) => {
            matches!(&address[..], [0xfe | 0xfa, rest @ ..] if cards.iter().any(|Mac(card)| card[1..] == *rest))
        }
        _ => false,
    };
    // A bridge can have the address of one of its ports.
    let is_tap = |attribute: &LinkAttribute| matches!(attribute, LinkAttribute::LinkInfo(info) if info.contains(&LinkInfo::Kind(InfoKind::Tun)));
    links.retain(|link| link.attributes.iter().any(is_port) && link.attributes.iter().any(is_tap));
    links.retain(|link| link.header.flags.contains(LinkFlags::Up) != is_up);
    for link in &links {
        let change = LinkUnspec::new_with_index(link.header.index);
        let change = if is_up { change.up() } else { change.down() };
        netlink.link().set(change.build()).execute().await.map_err(NetworkError::Ports)?;
    }
    Ok(!links.is_empty())
}

/// Connects `interfaces` to `bridge`. Interfaces that no longer exist are ignored.
pub(super) async fn connect(bridge: &str, interfaces: &[String]) -> Result<(), NetworkError> {
    let failed = |source| NetworkError::Bridge { bridge: bridge.to_owned(), source };
    let bridge = index(bridge).map_err(failed)?;
    let netlink = Netlink::open().map_err(failed)?;
    for interface in interfaces {
        let Ok(port) = index(interface) else { continue };
        let change = LinkUnspec::new_with_index(port).controller(bridge).build();
        netlink.link().set(change).execute().await.map_err(failed)?;
    }
    Ok(())
}

/// All addresses of this host, each with the name of its interface.
pub(super) fn on_interfaces() -> std::io::Result<impl Iterator<Item = (String, IpAddr)>> {
    Ok(nix::ifaddrs::getifaddrs()?.filter_map(|found| {
        let address = found.address?;
        let ip =
            address.as_sockaddr_in().map(|v4| v4.ip().into()).or(address.as_sockaddr_in6().map(|v6| v6.ip().into()));
        Some((found.interface_name, ip?))
    }))
}

/// Whether an address can be reached from beyond its link.
pub(super) const fn is_routed(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    }
}

pub(super) fn index(interface: &str) -> Result<u32, rtnetlink::Error> {
    nix::net::if_::if_nametoindex(interface).map_err(|error| rtnetlink::Error::NamespaceError(error.to_string()))
}

fn has_address(message: &AddressMessage, address: Ipv4Addr) -> bool {
    message.attributes.contains(&AddressAttribute::Local(IpAddr::V4(address)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const INSIDE: &str = "WAIFUD_TEST_ADDRESSES";

    fn ip(arguments: &str) -> String {
        let output = Command::new("ip").args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn mesh_address_has_the_subnets_mask_and_no_route() {
        if std::env::var_os(INSIDE).is_some() {
            // An earlier release left this address.
            ip("address add 10.77.3.1/32 dev mesh0");
            // And an earlier membership this one.
            ip("address add 10.77.0.1/24 dev mesh0 noprefixroute");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            for _ in 0..2 {
                runtime.block_on(reach_by("mesh0", "10.77.3.0/24".parse().unwrap())).unwrap();
                let addresses = ip("-4 -o address show dev mesh0");
                assert!(addresses.contains("10.77.3.1/24") && addresses.lines().count() == 1, "{addresses}");
                assert_eq!(ip("route show"), "");
            }
            return;
        }
        let script = "ip link add mesh0 type veth peer name other0; ip link set mesh0 up; exec \"$@\"";
        let output = Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-ec", script, "sh"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "addresses::tests::mesh_address_has_the_subnets_mask_and_no_route", "--nocapture"])
            .env(INSIDE, "yes")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    }
}
