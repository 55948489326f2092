//! The guest addresses that have replied to ARP (RFC 826), from the kernel's neighbour table.

use super::{NetworkError, SeenGuest, netlink::Netlink};
use futures::TryStreamExt;
use rtnetlink::{
    Handle,
    packet_route::{
        AddressFamily,
        neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
    },
};
use std::net::Ipv4Addr;
use waifud_model::{observed::SeenBy, time::Timestamp};

/// The unit of the ages in the neighbour table, in milliseconds. It is fixed, whatever the rate of the kernel's own
/// clock (`USER_HZ`).
const TICK_MS: u64 = 10;

/// The addresses that replied on `bridge`, and when they last did. Empty if the bridge does not exist.
pub(super) async fn seen_guests(bridge: &str, now: Timestamp) -> Result<Vec<SeenGuest>, NetworkError> {
    let failed = |source| NetworkError::Neighbours { source };
    let netlink = Netlink::open().map_err(failed)?;
    read(&netlink, bridge, now).await.map_err(failed)
}

/// Makes the kernel send ARP requests for these addresses on `bridge`, as if it had packets for them.
pub(super) async fn ask(bridge: &str, addresses: &[Ipv4Addr]) -> Result<(), NetworkError> {
    let failed = |source| NetworkError::Neighbours { source };
    let Some(index) = nix::net::if_::if_nametoindex(bridge).ok() else { return Ok(()) };
    let netlink = Netlink::open().map_err(failed)?;
    for address in addresses {
        let entry = netlink.neighbours().add(index, (*address).into()).state(NeighbourState::None);
        entry.flags(NeighbourFlags::Use).replace().execute().await.map_err(failed)?;
    }
    Ok(())
}

async fn read(handle: &Handle, bridge: &str, now: Timestamp) -> Result<Vec<SeenGuest>, rtnetlink::Error> {
    let Some(index) = nix::net::if_::if_nametoindex(bridge).ok() else { return Ok(Vec::new()) };
    let mut seen_guests = Vec::new();
    let mut all = handle.neighbours().get().set_address_family(AddressFamily::Inet).execute();
    while let Some(neighbour) = all.try_next().await? {
        if neighbour.header.ifindex == index {
            seen_guests.extend(seen(&neighbour, now));
        }
    }
    Ok(seen_guests)
}

/// None for an address that never replied, or no longer does.
fn seen(neighbour: &NeighbourMessage, now: Timestamp) -> Option<SeenGuest> {
    use NeighbourState as State;
    if !matches!(neighbour.header.state, State::Reachable | State::Stale | State::Delay | State::Probe) {
        return None;
    }
    let mut ip = None;
    let mut ago = None;
    for attribute in &neighbour.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => ip = Some(*address),
            // The more recent one counts: the neighbour was confirmed, or the kernel received an ARP request from it.
            NeighbourAttribute::CacheInfo(info) => ago = Some(u64::from(info.confirmed.min(info.updated)) * TICK_MS),
            _ => {}
        }
    }
    Some(SeenGuest { ip: ip?, by: SeenBy::Arp, at: Timestamp(now.0.saturating_sub(ago?)) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rtnetlink::packet_route::neighbour::NeighbourCacheInfo;

    #[test]
    fn only_neighbours_that_replied_count() {
        let neighbour = |state| {
            let mut message = NeighbourMessage::default();
            message.header.state = state;
            // The kernel's order: confirmed, used, updated, references.
            let info: Vec<u8> = [500_u32, 0, 200, 1].into_iter().flat_map(u32::to_ne_bytes).collect();
            let info = NeighbourCacheInfo::parse(&info).unwrap();
            message.attributes = vec![
                NeighbourAttribute::Destination(NeighbourAddress::Inet([10, 77, 1, 2].into())),
                NeighbourAttribute::CacheInfo(info),
            ];
            message
        };
        let seen_guests = seen(&neighbour(NeighbourState::Stale), Timestamp(10_000));
        assert_eq!(seen_guests, Some(SeenGuest { ip: [10, 77, 1, 2].into(), by: SeenBy::Arp, at: Timestamp(8_000) }));
        assert_eq!(seen(&neighbour(NeighbourState::Failed), Timestamp(10_000)), None);
        assert_eq!(seen(&neighbour(NeighbourState::Incomplete), Timestamp(10_000)), None);
    }

    #[tokio::test]
    async fn missing_bridge_has_no_neighbours() {
        assert_eq!(seen_guests("no-such-bridge", Timestamp(0)).await.unwrap(), []);
    }
}
