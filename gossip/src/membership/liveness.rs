//! Records which members are alive, and since when. Pure: it uses the failure detector's result and the peer table.

use crate::table::PeerTable;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};
use tokio::time::Instant;
use waifud_model::ids::NodeId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub addr: SocketAddr,
    /// Whether it was heard from recently.
    pub alive: bool,
    /// When it became alive or dead, by this node's monotonic clock; never before this node started.
    pub since: Instant,
}

pub type Members = BTreeMap<NodeId, Member>;

/// After this node itself was suspended, other nodes do not count as dead for this long, because it could not receive
/// their messages.
const SUSPENSION_GRACE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct LivenessTracker {
    members: Members,
    /// A longer pause between two calls means that this node was suspended (stopped, swapped out, or on a sleeping
    /// machine).
    still: Duration,
    last_look: Option<Instant>,
    grace_ends_at: Option<Instant>,
}

impl LivenessTracker {
    /// The caller must call [`update`](Self::update) at least every `interval`.
    pub(super) fn new(interval: Duration) -> Self {
        Self { members: Members::new(), still: interval * 3, last_look: None, grace_ends_at: None }
    }

    /// Updates the members from the set of `live` nodes; this node, `me`, is always alive. Returns the members if
    /// anything has changed.
    pub(super) fn update(
        &mut self,
        now: Instant,
        me: NodeId,
        table: &PeerTable,
        live: &BTreeSet<NodeId>,
    ) -> Option<Members> {
        if self.last_look.is_some_and(|last| now.duration_since(last) > self.still) {
            tracing::warn!("this node was suspended; waiting before other nodes count as dead");
            self.grace_ends_at = Some(now + SUSPENSION_GRACE);
        }
        self.last_look = Some(now);
        let in_grace = self.grace_ends_at.is_some_and(|until| now < until);
        let members: Members = table
            .iter()
            .map(|(id, peer)| {
                let heard = *id == me || live.contains(id);
                let (alive, since) = match self.members.get(id) {
                    Some(known) if known.alive == heard || (known.alive && in_grace) => (known.alive, known.since),
                    _ => (heard, now),
                };
                (*id, Member { addr: peer.addr, alive, since })
            })
            .collect();
        if members == self.members {
            return None;
        }
        for (id, member) in &members {
            if self.members.get(id).is_some_and(|known| known.alive != member.alive) {
                tracing::info!(node = %id, alive = member.alive, "membership changed");
            }
        }
        self.members.clone_from(&members);
        Some(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;
    use waifud_model::digest::Fingerprint;

    const INTERVAL: Duration = Duration::from_millis(500);

    fn id(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    fn table(nodes: impl IntoIterator<Item = u8>) -> PeerTable {
        let peer = |n: u8| Peer {
            name: format!("n{n}").parse().unwrap(),
            addr: ([10, 0, 0, n], 7400).into(),
            fingerprint: Fingerprint([n; 32]),
        };
        nodes.into_iter().map(|n| (id(n.into()), peer(n))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn since_changes_only_with_liveness() {
        let (mut liveness, table, start) = (LivenessTracker::new(INTERVAL), table([1, 2]), Instant::now());
        let members = liveness.update(start, id(1), &table, &BTreeSet::new()).unwrap();
        assert!(members[&id(1)].alive && !members[&id(2)].alive);
        let later = start + INTERVAL;
        let members = liveness.update(later, id(1), &table, &BTreeSet::from([id(2)])).unwrap();
        assert_eq!((members[&id(2)].alive, members[&id(2)].since), (true, later));
        assert_eq!(members[&id(1)].since, start);
        assert_eq!(liveness.update(later + INTERVAL, id(1), &table, &BTreeSet::from([id(2)])), None);
        let dead = liveness.update(later + INTERVAL * 2, id(1), &table, &BTreeSet::new()).unwrap();
        assert_eq!((dead[&id(2)].alive, dead[&id(2)].since), (false, later + INTERVAL * 2));
    }

    #[tokio::test(start_paused = true)]
    async fn only_nodes_in_the_table_are_listed() {
        let (mut liveness, now) = (LivenessTracker::new(INTERVAL), Instant::now());
        let live = BTreeSet::from([id(2), id(9)]);
        assert_eq!(liveness.update(now, id(1), &table([1, 2]), &live).unwrap().len(), 2);
        let members = liveness.update(now, id(1), &table([1]), &live).unwrap();
        assert_eq!(members.keys().copied().collect::<Vec<_>>(), [id(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn suspended_node_does_not_declare_others_dead() {
        let (mut liveness, table, start) = (LivenessTracker::new(INTERVAL), table([1, 2]), Instant::now());
        let live = BTreeSet::from([id(2)]);
        liveness.update(start, id(1), &table, &live).unwrap();
        let awake = start + Duration::from_secs(60);
        assert_eq!(liveness.update(awake, id(1), &table, &BTreeSet::new()), None, "within the grace period");
        assert_eq!(liveness.update(awake + INTERVAL, id(1), &table, &live), None, "heard again");
        let mut now = awake + INTERVAL;
        let dead = loop {
            now += INTERVAL;
            if let Some(members) = liveness.update(now, id(1), &table, &BTreeSet::new()) {
                break members;
            }
            assert!(now < awake + SUSPENSION_GRACE + INTERVAL, "the grace period must end");
        };
        assert!(!dead[&id(2)].alive);
        assert!(now >= awake + SUSPENSION_GRACE);
    }
}
