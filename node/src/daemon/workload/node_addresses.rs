//! Follows the addresses of all nodes, so that the packet filter can close them to guests. A guest arrives at another
//! node under the address of its own node, and whatever trusts "the nodes" by their addresses would trust all guests.

use std::{
    collections::BTreeSet,
    error::Error,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, task::JoinHandle};
use waifud_consensus::Handle;
use waifud_gossip::addresses::ObservedAddresses;
use waifud_model::{ids::NodeId, network};

/// Minimum time between two reads of the replica.
const PAUSE: Duration = Duration::from_millis(500);

/// The present addresses, and the task that keeps them up to date.
pub(super) async fn follow(
    consensus: Handle,
    mut observed: watch::Receiver<Arc<ObservedAddresses>>,
) -> (watch::Receiver<BTreeSet<Ipv4Addr>>, JoinHandle<()>) {
    let mut setup = consensus.setup();
    let (addresses, followed) = watch::channel(read(&consensus, &observed).await.unwrap_or_default());
    let task = waifud_tasks::spawn(async move {
        loop {
            tokio::select! {
                Ok(()) = setup.changed() => {}
                Ok(()) = observed.changed() => {}
                else => return,
            }
            tokio::time::sleep(PAUSE).await;
            setup.borrow_and_update();
            observed.borrow_and_update();
            if let Some(now) = read(&consensus, &observed).await {
                addresses.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);
            }
        }
    });
    (followed, task)
}

async fn read(consensus: &Handle, observed: &watch::Receiver<Arc<ObservedAddresses>>) -> Option<BTreeSet<Ipv4Addr>> {
    let nodes = consensus.read(|view| view.nodes_brief()).await.inspect_err(|error| {
        tracing::warn!(error = error as &dyn Error, "could not read the nodes' addresses, which are closed to guests");
    });
    let nodes = nodes.ok()?;
    let recorded: Vec<_> = nodes.iter().map(|node| (node.id, node.advertise)).collect();
    let mut all = addresses(&recorded, &observed.borrow());
    all.extend(nodes.iter().map(|node| network::gateway(node.subnet)));
    Some(all)
}

/// The recorded addresses, those from which nodes connect, and those at which they were found after a move. IPv6 is left
/// out, because guests have only IPv4.
fn addresses(recorded: &[(NodeId, SocketAddr)], observed: &ObservedAddresses) -> BTreeSet<Ipv4Addr> {
    let known = recorded.iter().flat_map(|(node, advertise)| {
        let moved = observed.moved.get(node).and_then(Option::as_ref);
        [Some(advertise), observed.seen.get(node), moved].into_iter().flatten()
    });
    let ipv4 = known.filter_map(|address| match address.ip().to_canonical() {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    });
    ipv4.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_and_observed_addresses_are_closed() {
        let at = |node, address: &str| (NodeId::from_random(node), address.parse().unwrap());
        let recorded = [at(1, "192.0.2.1:7443"), at(2, "[2001:db8::2]:7443"), at(3, "192.0.2.3:7443")];
        let (moved, address) = at(3, "203.0.113.3:7443");
        let observed = ObservedAddresses {
            seen: [at(2, "[::ffff:198.51.100.2]:40000")].into(),
            moved: [(moved, Some(address)), (NodeId::from_random(1), None)].into(),
        };
        let expected = [[192, 0, 2, 1], [192, 0, 2, 3], [198, 51, 100, 2], [203, 0, 113, 3]].map(Ipv4Addr::from);
        assert_eq!(addresses(&recorded, &observed), BTreeSet::from(expected));
    }
}
