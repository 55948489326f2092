//! Detects whether the leader still responds. A proposal waits while it does, however slow the disks are.
//!
//! On followers it watches the leader's heartbeats, on the leader the answers of a majority.

use super::Handle;
use crate::raft::types::{Types, Vote};
use openraft::{async_runtime::WatchReceiver, type_config::alias::InstantOf};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use waifud_model::ids::NodeId;

/// How often a waiting proposal checks for signs of life.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The last leader that sent anything to this node.
#[derive(Debug, Default)]
pub(super) struct LastLeader(Mutex<Option<LeaderActivity>>);

#[derive(Debug, Clone, Copy)]
struct LeaderActivity {
    term: u64,
    leader: NodeId,
    at: Instant,
}

impl LastLeader {
    /// A leader with this vote sent entries or a heartbeat.
    pub(super) fn note(&self, vote: &Vote) {
        let activity = LeaderActivity { term: vote.leader_id.term, leader: vote.leader_id.node_id, at: Instant::now() };
        let mut last = self.0.lock();
        if last.is_none_or(|last| last.term <= activity.term) {
            *last = Some(activity);
        }
    }

    fn last(&self) -> Option<LeaderActivity> {
        *self.0.lock()
    }
}

impl Handle {
    /// How long the current write to the log has been running; none if there is none. A disk that hangs reports no
    /// error.
    pub fn log_write_under_way(&self) -> Option<Duration> {
        self.inner.log.writing_for()
    }

    /// The leader that this node knows of.
    ///
    /// While a write to this node's disk hangs, Raft may not notice an election. The new leader's heartbeats reveal
    /// it.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let newer = self.inner.last_leader.last().filter(|activity| {
            activity.term > metrics.current_term && activity.at.elapsed() < self.inner.config.timing.answer_within
        });
        newer.map(|activity| activity.leader).or(metrics.current_leader)
    }

    /// Waits until `leader` has been silent for [`Timing::answer_within`](crate::Timing::answer_within). That means
    /// no heartbeat, or, if this node is the leader, no new answer from a majority.
    pub(super) async fn until_silent(&self, leader: NodeId) {
        let (mut last, mut since) = (self.activity(leader), Instant::now());
        while since.elapsed() < self.inner.config.timing.answer_within {
            sleep(CHECK_INTERVAL).await;
            let activity = self.activity(leader);
            if activity != last || self.leads_alone(leader) {
                (last, since) = (activity, Instant::now());
            }
        }
    }

    /// Waits until a majority confirms once more that this node leads. Returns false if that does not happen before
    /// `deadline`, or if this node loses contact or its leadership.
    pub(super) async fn confirmed(&self, deadline: Instant) -> bool {
        let mut metrics = self.inner.raft.metrics();
        let before = self.last_confirmed();
        let confirmed = async {
            while self.leader() == Some(self.me()) {
                if self.last_confirmed() != before {
                    return true;
                }
                if metrics.changed().await.is_err() {
                    break;
                }
            }
            false
        };
        tokio::select! {
            biased;
            confirmed = confirmed => confirmed,
            () = self.until_silent(self.me()) => false,
            () = sleep_until(deadline) => false,
        }
    }

    fn last_confirmed(&self) -> Option<InstantOf<Types>> {
        self.inner.raft.metrics().borrow_watched().last_quorum_acked.map(|at| *at)
    }

    /// The latest sign of life of a leader: its heartbeat, or a majority's answer to this node.
    fn activity(&self, leader: NodeId) -> (Option<Instant>, Option<InstantOf<Types>>) {
        if leader == self.me() {
            (self.inner.reached.last(), self.last_confirmed())
        } else {
            (
                self.inner.last_leader.last().filter(|activity| activity.leader == leader).map(|activity| activity.at),
                None,
            )
        }
    }

    /// True if `leader` is this node and the only voter: it needs no answers from other nodes.
    fn leads_alone(&self, leader: NodeId) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        leader == self.me() && metrics.membership_config.membership().voter_ids().eq([leader])
    }
}
