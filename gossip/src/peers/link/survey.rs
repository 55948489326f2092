//! Compares the addresses of connected members with the node table.
//!
//! It publishes the differences as [`ObservedAddresses`]. If the two addresses differ, both are dialled, the recorded
//! one first. So the result is proven and not guessed: a node behind a router, or with two addresses, may connect from
//! an address that others cannot use. If no member has moved, nothing is dialled.

use super::{super::Inner, search};
use crate::{addresses::ObservedAddresses, table::Peer};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::Instant};
use waifud_model::ids::NodeId;

/// How often to check the connections. QUIC keeps a connection when the peer's address changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// New connections within this time are checked together.
const GATHER: Duration = Duration::from_millis(200);
/// How long the result that a recorded address does not work is considered valid.
const BELIEF: Duration = Duration::from_secs(5 * 60);
/// Most members to dial in one round.
const AT_ONCE: usize = 16;

struct Finding {
    recorded: SocketAddr,
    seen: SocketAddr,
    dialled: Option<SocketAddr>,
    at: Instant,
}

/// Checks the addresses until the endpoint stops.
pub(super) async fn run(inner: &Arc<Inner>) {
    let mut findings: BTreeMap<NodeId, Finding> = BTreeMap::new();
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return,
            () = inner.links.added() => tokio::time::sleep(GATHER).await,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let (table, seen) = (inner.table(), inner.links.seen());
        let mut checks = JoinSet::new();
        for (node, seen) in &seen {
            let Some(peer) = table.get(node) else { continue };
            inner.links.book.record_seen(*node, *seen, peer.addr);
            if *seen == peer.addr {
                findings.remove(node);
            } else if findings.get(node).is_none_or(|found| found.is_outdated(peer.addr, *seen))
                && checks.len() < AT_ONCE
            {
                let before = findings.get(node).and_then(|found| found.dialled).filter(|addr| addr == seen);
                checks.spawn(check(inner.clone(), *node, peer.clone(), *seen, before));
            }
        }
        // If a member is silent, its last result is kept, because the address may help others.
        findings.retain(|node, found| table.get(node).is_some_and(|peer| peer.addr == found.recorded));
        publish(inner, &seen, &findings);
        while let Some(checked) = checks.join_next().await {
            let Ok((node, found)) = checked else { continue };
            match found {
                Some(found) => drop(findings.insert(node, found)),
                None => drop(findings.remove(&node)),
            }
        }
        publish(inner, &seen, &findings);
        if inner.links.book.is_saved() {
            continue;
        }
        let saving = inner.clone();
        // It returns nothing, and a panic in it would be logged.
        let _ = tokio::task::spawn_blocking(move || saving.links.book.save()).await;
    }
}

fn publish(inner: &Inner, seen: &BTreeMap<NodeId, SocketAddr>, findings: &BTreeMap<NodeId, Finding>) {
    let moved = findings.iter().map(|(node, found)| (*node, found.dialled)).collect();
    let now = ObservedAddresses { seen: seen.clone(), moved };
    inner.links.observed_addresses.send_if_modified(|observed_addresses| {
        let changed = **observed_addresses != now;
        if changed {
            *observed_addresses = Arc::new(now);
        }
        changed
    });
}

impl Finding {
    fn is_outdated(&self, recorded: SocketAddr, seen: SocketAddr) -> bool {
        self.recorded != recorded || self.seen != seen || self.at.elapsed() > BELIEF
    }
}

/// None if the member answers at its recorded address. Connections that this creates are kept and used like others.
async fn check(
    inner: Arc<Inner>,
    node: NodeId,
    peer: Peer,
    seen: SocketAddr,
    dialled_before: Option<SocketAddr>,
) -> (NodeId, Option<Finding>) {
    if search::reaches(&inner, node, &peer, peer.addr).await {
        return (node, None);
    }
    let dialled = match dialled_before {
        // The connection from that check is still open.
        Some(addr) => Some(addr),
        None => search::reaches(&inner, node, &peer, seen).await.then_some(seen),
    };
    let name = &peer.name;
    match dialled {
        Some(addr) if dialled_before.is_none() => {
            tracing::info!(%node, %name, recorded = %peer.addr, %addr, "a node answers at a new address");
        }
        Some(_) => {}
        None => {
            tracing::info!(%node, %name, recorded = %peer.addr, met = %seen, "a node sends gossip, but it cannot be reached")
        }
    }
    (node, Some(Finding { recorded: peer.addr, seen, dialled, at: Instant::now() }))
}
