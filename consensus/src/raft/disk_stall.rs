//! Detects a hanging disk. Such a disk reports no error, and heartbeats continue without it. So its node would keep
//! the leadership for as long as the disk hangs, and the log would have one copy less.
//!
//! If the current write to the log takes too long, this logs an error. If this node also leads and another voter has
//! the complete log, that voter becomes the leader. Where all disks are equally slow, no voter is ahead and nothing
//! changes.

use super::{Raft, types::Types};
use crate::{liveness::Liveness, log::LogStore};
use openraft::{RaftMetrics, async_runtime::WatchReceiver};
use std::time::Duration;
use tokio::{sync::watch, time::sleep};
use waifud_model::ids::NodeId;

/// An ordinary hard disk under load takes up to three seconds for a synced write.
const HANGS: Duration = Duration::from_secs(5);

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is aborted.
pub(crate) async fn watch(me: NodeId, log: LogStore, raft: Raft, liveness: watch::Receiver<Liveness>) {
    let mut longest = None;
    loop {
        // No write can hang sooner.
        sleep(HANGS.saturating_sub(log.writing_for().unwrap_or_default()).max(CHECK_INTERVAL)).await;
        let Some(under_way) = log.writing_for().filter(|time| *time >= HANGS) else {
            if let Some(took) = longest.take() {
                tracing::warn!(?took, "the log's disk responds again");
            }
            continue;
        };
        if longest.replace(under_way).is_none() {
            tracing::error!(
                ?under_way,
                "a write to the log does not end: the disk below the data directory hangs or is overloaded"
            );
        }
        let successor = successor(me, &raft.metrics().borrow_watched(), &liveness.borrow(), true);
        if let Some(successor) = successor {
            tracing::warn!(heir = %successor, "this node hands leadership over because its disk hangs");
            if raft.trigger().transfer_leader(successor).await.is_err() {
                return;
            }
        }
    }
}

/// The node that should lead next, if this node leads now: the voter with the longest log, preferring live ones. With
/// `complete`, only a live voter that has the whole log.
pub(crate) fn successor(
    me: NodeId,
    metrics: &RaftMetrics<Types>,
    liveness: &Liveness,
    complete: bool,
) -> Option<NodeId> {
    let matched = metrics.replication.as_ref().filter(|_| metrics.current_leader == Some(me))?;
    let rank = |node: &NodeId| (!liveness.dead_since.contains_key(node), matched.get(node).copied().flatten());
    let others = metrics.membership_config.membership().voter_ids().filter(|node| *node != me);
    others.max_by_key(rank).filter(|node| {
        let (is_alive, last) = rank(node);
        !complete || is_alive && last.map(|id| id.index()) >= metrics.last_log_index
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{LeaderId, LogId, Membership, StoredMembership};
    use openraft::vote::RaftLeaderId;
    use std::{collections::BTreeMap, sync::Arc};
    use tokio::time::Instant;

    fn node(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    /// Node 1 leads nodes 2 and 3 and has 9 entries. `matched` says how many the others have.
    fn metrics(matched: [u64; 2]) -> RaftMetrics<Types> {
        let at = |index| LogId::new(LeaderId::new(1, node(1)), index);
        let voters = [1, 2, 3].map(node);
        let mut metrics = RaftMetrics::new_initial(node(1));
        metrics.current_leader = Some(node(1));
        metrics.last_log_index = Some(9);
        metrics.replication = Some(BTreeMap::from([(node(2), Some(at(matched[0]))), (node(3), Some(at(matched[1])))]));
        metrics.membership_config =
            Arc::new(StoredMembership::new(None, Membership::new_with_defaults(vec![voters.into()], [])));
        metrics
    }

    #[tokio::test]
    async fn hung_leader_hands_over_to_voter_with_complete_log() {
        let all = Liveness::default();
        assert_eq!(successor(node(1), &metrics([8, 9]), &all, true), Some(node(3)));
        assert_eq!(successor(node(1), &metrics([7, 8]), &all, true), None, "their disks are no better");
        assert_eq!(successor(node(1), &metrics([7, 8]), &all, false), Some(node(3)));
        let without_3 = Liveness { dead_since: [(node(3), Instant::now())].into(), ..Liveness::default() };
        assert_eq!(successor(node(1), &metrics([8, 9]), &without_3, true), None);
        assert_eq!(successor(node(2), &metrics([9, 9]), &all, true), None, "it does not lead");
    }
}
