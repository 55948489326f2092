//! Unknown nodes with a certificate of the cluster's CA: they are not in this node's table, or have another key
//! there.
//!
//! A node that was off while others joined meets its new peers this way. They are refused and recorded here, so that
//! the daemon can ask known members about them. The certificate alone proves little, because removed nodes keep
//! theirs and also know the CA's key.

use super::admission::Refusal;
use crate::table::PeerTable;
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use waifud_model::{digest::Fingerprint, ids::NodeId};

/// Most recorded nodes. Fewer nodes than this join while one is off, but a former member could invent any number.
const STRANGERS_MAX: usize = 256;

/// A running node dials again well within this time.
const RECENT: Duration = Duration::from_secs(15);

/// A refused node with a certificate of the cluster's CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownNode {
    pub addr: SocketAddr,
    pub fingerprint: Fingerprint,
}

pub type UnknownNodes = BTreeMap<NodeId, UnknownNode>;

/// Records refused nodes until they are in the table.
/// The times of their last attempts are separate, so that watchers are not woken by each one.
pub(super) struct Refused(watch::Sender<Arc<UnknownNodes>>, Mutex<BTreeMap<NodeId, Instant>>);

impl Default for Refused {
    fn default() -> Self {
        Self(watch::channel(Arc::default()).0, Mutex::default())
    }
}

impl Refused {
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<UnknownNodes>> {
        self.0.subscribe()
    }

    /// Records that `unknown_node` was refused, if the table was the reason.
    pub(super) fn note(&self, refusal: &Refusal, unknown_node: UnknownNode) {
        let (Refusal::NotAMember(node) | Refusal::OtherKey(node)) = refusal else { return };
        self.0.send_if_modified(|known| {
            let full = known.len() >= STRANGERS_MAX && !known.contains_key(node);
            if full || known.get(node) == Some(&unknown_node) {
                return false;
            }
            Arc::make_mut(known).insert(*node, unknown_node);
            true
        });
        let known = self.0.borrow().clone();
        let mut times = self.1.lock();
        times.insert(*node, Instant::now());
        times.retain(|node, _| known.contains_key(node));
    }

    /// The addresses of the nodes that are not in `table`, and still try to connect.
    pub(super) fn recent(&self, table: &PeerTable) -> Vec<SocketAddr> {
        let known = self.0.borrow().clone();
        let times = self.1.lock();
        let recent = times.iter().filter(|(node, at)| !table.contains_key(node) && at.elapsed() < RECENT);
        recent.filter_map(|(node, _)| Some(known.get(node)?.addr)).collect()
    }

    pub(super) fn forget_members(&self, table: &PeerTable) {
        let is_member = |node: &NodeId, unknown_node: &UnknownNode| {
            table.get(node).is_some_and(|p| p.fingerprint == unknown_node.fingerprint)
        };
        self.0.send_if_modified(|known| {
            let any = known.iter().any(|(node, unknown_node)| is_member(node, unknown_node));
            if any {
                Arc::make_mut(known).retain(|node, unknown_node| !is_member(node, unknown_node));
            }
            any
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;

    fn unknown_node(key: u8) -> UnknownNode {
        UnknownNode { addr: ([10, 0, 0, key], 7443).into(), fingerprint: Fingerprint([key; 32]) }
    }

    #[test]
    fn strangers_are_kept_until_the_table_has_their_key() {
        let (refused, node) = (Refused::default(), NodeId::from_random(5));
        refused.note(&Refusal::NotAMember(node), unknown_node(5));
        refused.note(&Refusal::NoCertificate, unknown_node(6));
        assert_eq!(*refused.subscribe().borrow().as_ref(), UnknownNodes::from([(node, unknown_node(5))]));
        let table = |key: u8| {
            let UnknownNode { addr, fingerprint } = unknown_node(key);
            PeerTable::from([(node, Peer { name: "n5".parse().unwrap(), addr, fingerprint })])
        };
        refused.forget_members(&table(4));
        assert_eq!(refused.subscribe().borrow().len(), 1, "that member has another key");
        refused.forget_members(&table(5));
        assert!(refused.subscribe().borrow().is_empty());
    }

    #[test]
    fn number_of_strangers_is_limited() {
        let refused = Refused::default();
        for node in 1..=1_000 {
            refused.note(&Refusal::NotAMember(NodeId::from_random(node)), unknown_node(1));
        }
        assert_eq!(refused.subscribe().borrow().len(), STRANGERS_MAX);
    }
}
