//! Makes this host route IPv6 for its guests: the kernel's settings, the bridge's addresses, and the guests' cards as neighbours.

use super::{Cards, ROUTER, advertisement};
use crate::{
    NetworkError, NetworkLayout,
    addresses::{index, on_interfaces},
    link::{self, ALL_NODES},
    netlink::Netlink,
};
use futures::TryStreamExt as _;
use rtnetlink::packet_route::{
    AddressFamily,
    address::{AddressAttribute, AddressFlags},
    neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourState},
};
use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv6Addr, UdpSocket},
    path::{Path, PathBuf},
};
use waifud_model::{
    forward::is_global,
    ipv6::{Family, MTU_MIN, Prefix},
};

const SETTINGS: &str = "/proc/sys/net/ipv6/conf";

/// Whether this host has a global address and a default route. Nothing is sent.
pub fn reaches_internet() -> bool {
    // It is for documentation (RFC 9637), so only a default route leads there.
    let anywhere = (Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1), 9);
    let source =
        UdpSocket::bind("[::]:0").and_then(|socket| socket.connect(anywhere).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| is_global(source.ip()))
}

/// Sets up what is missing. Without `cards`, it takes IPv6 off the bridge; forwarding stays on, because other programs may need it by now.
pub async fn ensure(layout: &NetworkLayout, prefix: Prefix, cards: Option<&Cards>) -> Result<(), NetworkError> {
    let bridge = layout.bridge.as_str();
    let Some(cards) = cards else {
        if get(bridge, "disable_ipv6").is_some_and(|is| is == "0") {
            let (farewell, name) = (advertisement(layout, prefix, ALL_NODES.0, 0), bridge.to_owned());
            let sent = tokio::task::spawn_blocking(move || link::open(&name, true)?.0.send(&farewell?)).await;
            set(bridge, "disable_ipv6", "1")?;
            let sent = sent.map_err(std::io::Error::other).flatten();
            sent.map_err(|source| NetworkError::Arp { interface: bridge.to_owned(), source })?;
        }
        return Ok(());
    };
    if layout.mtu < MTU_MIN.into() {
        return Err(NetworkError::MtuForIpv6(layout.mtu));
    }
    forward()?;
    // libvirt has not made the bridge yet.
    let Ok(index) = index(bridge) else { return Ok(()) };
    // The router's is its only address on the link.
    set(bridge, "addr_gen_mode", "1")?;
    set(bridge, "disable_ipv6", "0")?;
    let netlink = Netlink::open().map_err(NetworkError::Addresses)?;
    let mut present = Vec::from_iter(on_interfaces().map_err(|source| NetworkError::Unreadable { source })?);
    present.retain(|(interface, _)| interface == bridge);
    let gateway = (prefix.address(layout.gateway()), Family::V6(prefix).network(layout.subnet).prefix_len());
    for (address, length) in [(ROUTER.1, 64), gateway] {
        let address = IpAddr::V6(address);
        if !present.iter().any(|(_, own)| *own == address) {
            let mut add = netlink.address().add(index, address, length).replace();
            add.message_mut().attributes.push(AddressAttribute::Flags(AddressFlags::Nodad));
            add.execute().await.map_err(|source| NetworkError::Address {
                address,
                interface: bridge.to_owned(),
                source,
            })?;
        }
    }
    pin_neighbours(&netlink, index, prefix, cards).await.map_err(|source| NetworkError::Neighbours { source })
}

/// A host that forwards ignores router advertisements and loses its default route, unless `accept_ra` is 2. So 1 becomes 2, also
/// later, but not on a host that was a router before: there, 1 means no. The value for `all` has no effect, and tells the two apart.
fn forward() -> Result<(), NetworkError> {
    if get("all", "forwarding").is_some_and(|is| is == "0") || get("all", "accept_ra").is_some_and(|is| is == "2") {
        set("all", "accept_ra", "2")?;
        for entry in fs::read_dir(SETTINGS).map_err(|source| NetworkError::Unreadable { source })?.flatten() {
            let interface = entry.file_name().to_string_lossy().into_owned();
            if get(&interface, "accept_ra").is_some_and(|is| is == "1") {
                set(&interface, "accept_ra", "2")?;
            }
        }
    }
    set("all", "forwarding", "1")
}

/// With permanent entries, no guest can direct packets to another card.
async fn pin_neighbours(netlink: &Netlink, index: u32, prefix: Prefix, cards: &Cards) -> Result<(), rtnetlink::Error> {
    let mut missing: BTreeMap<_, _> = cards.iter().map(|(mac, ip)| (prefix.address(*ip), *mac)).collect();
    let all: Vec<_> =
        netlink.neighbours().get().set_address_family(AddressFamily::Inet6).execute().try_collect().await?;
    for entry in
        all.into_iter().filter(|entry| entry.header.ifindex == index && entry.header.state == NeighbourState::Permanent)
    {
        let is_wanted = |attribute: &NeighbourAttribute| match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => {
                let card = NeighbourAttribute::LinkLayerAddress(missing.get(ip)?.0.into());
                entry.attributes.contains(&card).then_some(*ip)
            }
            _ => None,
        };
        match entry.attributes.iter().find_map(is_wanted) {
            Some(ip) => drop(missing.remove(&ip)),
            None => netlink.neighbours().del(entry).execute().await?,
        }
    }
    for (ip, mac) in missing {
        let entry = netlink.neighbours().add(index, ip.into()).link_layer_address(&mac.0);
        entry.state(NeighbourState::Permanent).replace().execute().await?;
    }
    Ok(())
}

fn path(interface: &str, name: &str) -> PathBuf {
    Path::new(SETTINGS).join(interface).join(name)
}

fn get(interface: &str, name: &str) -> Option<String> {
    Some(fs::read_to_string(path(interface, name)).ok()?.trim().to_owned())
}

fn set(interface: &str, name: &str, value: &str) -> Result<(), NetworkError> {
    if get(interface, name).is_some_and(|is| is == value) {
        return Ok(());
    }
    let path = path(interface, name);
    fs::write(&path, value).map_err(|source| NetworkError::Ipv6Setting { path, source })
}
