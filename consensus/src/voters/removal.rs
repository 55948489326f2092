//! The leader's part in removing a node: it moves the node's vote before the record is deleted.
//!
//! It answers whether the record may be deleted now, or which silent nodes prevent that. Nothing is stored: if the
//! record is not deleted, the node may vote again after a while.

use super::{
    Voters,
    plan::{Obstacle, obstacle},
    task::{self, ObserveError},
};
use crate::raft::types::Types;
use openraft::{RaftMetrics, async_runtime::WatchReceiver};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};
use waifud_model::ids::NodeId;

/// How long a node is kept from voting after the last request to remove it. This is longer than the request may take,
/// so that the node does not get its vote back just before its record is deleted.
const KEPT_FROM_VOTING: Duration = Duration::from_secs(15);

/// How often to check the progress: there is no notification when a membership change is committed.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Asks the leader to take away a node's vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovalRequest {
    pub(crate) node: NodeId,
    #[serde(default)]
    pub(crate) dry_run: bool,
    /// How long the caller waits for the answer.
    pub(crate) within_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RemovalAnswer {
    /// The node has no vote, so its record may be deleted.
    Ready,
    /// Too few voters would be alive without it.
    Blocked {
        /// The silent nodes that must come back or be removed first.
        silent: BTreeSet<NodeId>,
    },
    /// The vote could not be handed over in time.
    Pending,
    NotLeader {
        leader: Option<NodeId>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Handover {
    Done,
    Blocked(BTreeSet<NodeId>),
    /// The votes must be moved first.
    Moving,
    /// This leader has just started and does not know yet which nodes are alive.
    Unsure,
}

impl Voters {
    /// On the leader: moves the vote of `node` to other nodes, and answers when that is done, impossible, or late.
    pub(crate) async fn hand_over(&self, request: RemovalRequest) -> Result<RemovalAnswer, ObserveError> {
        let deadline = Instant::now() + Duration::from_millis(request.within_ms);
        let mut server = self.raft.server_metrics();
        loop {
            let metrics = self.raft.metrics().borrow_watched().clone();
            if metrics.current_leader != Some(self.me) {
                return Ok(RemovalAnswer::NotLeader { leader: metrics.current_leader });
            }
            match self.handover_state(&metrics, request).await? {
                Handover::Done => return Ok(RemovalAnswer::Ready),
                Handover::Blocked(silent) => return Ok(RemovalAnswer::Blocked { silent }),
                Handover::Moving if request.dry_run => return Ok(RemovalAnswer::Ready),
                Handover::Moving | Handover::Unsure if Instant::now() >= deadline => return Ok(RemovalAnswer::Pending),
                Handover::Moving | Handover::Unsure => {}
            }
            tokio::select! {
                biased;
                changed = server.changed() => if changed.is_err() {
                    return Ok(RemovalAnswer::NotLeader { leader: None });
                },
                () = sleep_until(deadline) => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    async fn handover_state(
        &self,
        metrics: &RaftMetrics<Types>,
        request: RemovalRequest,
    ) -> Result<Handover, ObserveError> {
        let RemovalRequest { node, dry_run, .. } = request;
        let _one_at_a_time = self.gate.lock().await;
        let now = self.observe(metrics, &task::members(&self.state).await?);
        if !now.members.contains(&node) {
            return Ok(Handover::Done);
        }
        match obstacle(&now, node) {
            Some(Obstacle::Silent(silent)) if silent.is_subset(&now.dead) => return Ok(Handover::Blocked(silent)),
            Some(Obstacle::Silent(_)) => return Ok(Handover::Unsure),
            // Either one of the other removals fails, or this node turns out to be the last one.
            Some(Obstacle::Others) => return Ok(Handover::Moving),
            None => {}
        }
        if !dry_run {
            self.leaving.send_if_modified(|leaving| {
                let now = Instant::now();
                leaving.retain(|_, until| *until > now);
                leaving.insert(node, now + KEPT_FROM_VOTING).is_none()
            });
        }
        Ok(if votes(metrics, node) { Handover::Moving } else { Handover::Done })
    }
}

/// Whether a majority may depend on `node`. Until a membership change is committed, the old voters count too.
fn votes(metrics: &RaftMetrics<Types>, node: NodeId) -> bool {
    let has = |membership: &openraft::Membership<NodeId, ()>| membership.voter_ids().any(|voter| voter == node);
    has(metrics.membership_config.membership()) || has(metrics.committed_membership_config.membership())
}
