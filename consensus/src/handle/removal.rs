//! Removing a node from the cluster: first its vote is moved, and its record is deleted last.
//!
//! This checks whether [`RemoveNode`](waifud_model::command::Command::RemoveNode) may be proposed, and otherwise
//! names the unreachable nodes that prevent it. The leader moves the votes (`voters`); this module finds the leader
//! and asks it, from any node.

use super::{Handle, RemovalError};
use crate::{
    database::chain,
    raft::wire::{self, ProposalAnswer},
    transport::{RpcKind, TransportError},
    voters::{RemovalAnswer, RemovalRequest},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;
use waifud_model::{ids::NodeId, reject::Reject};

/// Between attempts; a change of leader ends it early.
const PAUSE: Duration = Duration::from_millis(20);

/// The part of a proposal's time limit that the handover may take; the rest is for the command itself.
const SHARE: (u32, u32) = (4, 5);

impl Handle {
    /// Moves the vote of `node` to other nodes, so that its record can be removed. Works on every node and can be
    /// repeated after an interruption. If the node is not removed afterwards, it may get its vote back after some
    /// seconds. Fails if too few voters would be alive without the node, or if its vote was not moved within `timeout`.
    pub async fn prepare_removal(&self, node: NodeId, timeout: Duration) -> Result<(), RemovalError> {
        self.ask_for_removal(node, false, timeout).await
    }

    /// Checks whether [`prepare_removal`](Self::prepare_removal) could succeed. Changes nothing.
    pub async fn check_removal(&self, node: NodeId, timeout: Duration) -> Result<(), RemovalError> {
        self.ask_for_removal(node, true, timeout).await
    }

    async fn ask_for_removal(&self, node: NodeId, dry_run: bool, timeout: Duration) -> Result<(), RemovalError> {
        let deadline = Instant::now() + timeout;
        let mut hint = None;
        loop {
            if let Some(why) = self.halted() {
                return Err(RemovalError::Halted(why));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let within_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
            let request = RemovalRequest { node, dry_run, within_ms };
            let leader = hint.take().or_else(|| self.leader());
            let answer = match leader {
                None => Ok(RemovalAnswer::NotLeader { leader: None }),
                Some(leader) if leader == self.me() => Ok(self.lead_removal(request).await),
                Some(leader) => self.forward_removal(leader, request, left).await,
            };
            match answer {
                Ok(RemovalAnswer::Ready) => return Ok(()),
                Ok(RemovalAnswer::Blocked { silent }) => return Err(RemovalError::Blocked { silent }),
                Ok(RemovalAnswer::Pending) | Err(_) => {}
                Ok(RemovalAnswer::NotLeader { leader: other }) => hint = other.filter(|other| Some(*other) != leader),
            }
            let late = Instant::now() + PAUSE >= deadline;
            if let Some(missing) = self.minority(late) {
                return Err(RemovalError::NoQuorum { alive: missing.alive, voters: missing.voters });
            }
            if late {
                return Err(if self.leader().is_some() { RemovalError::Late } else { RemovalError::NoLeaderYet });
            }
            self.pause(PAUSE).await;
        }
    }

    async fn forward_removal(
        &self,
        leader: NodeId,
        request: RemovalRequest,
        left: Duration,
    ) -> Result<RemovalAnswer, TransportError> {
        let broken = |why: String| TransportError::Broken { node: leader, why };
        let body = wire::pack_named(&request).map_err(|error| broken(error.to_string()))?;
        let call = self.inner.transport.call(leader, RpcKind::RemoveVote, body, left);
        let is_known = self.leader() == Some(leader);
        tokio::select! {
            biased;
            answer = call => wire::unpack_named(&answer?).map_err(|error| broken(error.to_string())),
            // The leader may be the node that is being removed; then its successor continues.
            () = self.leader_replaced(leader), if is_known => Ok(RemovalAnswer::NotLeader { leader: None }),
        }
    }

    pub(super) async fn lead_removal(&self, request: RemovalRequest) -> RemovalAnswer {
        self.inner.voters.hand_over(request).await.unwrap_or_else(|error| {
            tracing::warn!(error = chain(&error), "the node table could not be read for a removal");
            RemovalAnswer::Pending
        })
    }

    /// On the leader, before a removal goes into the log, because a new leader knows nothing of the handover that
    /// its predecessor has begun. None means that it may proceed.
    pub(super) async fn before_removal(&self, node: NodeId, force: bool) -> Option<ProposalAnswer> {
        let allowed = self.read(move |view| Ok((view.node(node)?.is_some(), view.try_remove_node(node, force)?))).await;
        // If apply would refuse the command, the votes stay unchanged and apply gives the reason.
        if !matches!(allowed, Ok((true, Ok(_)))) {
            return None;
        }
        let within = self.inner.config.timing.answer_within * SHARE.0 / SHARE.1;
        let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        match self.lead_removal(RemovalRequest { node, dry_run: false, within_ms }).await {
            RemovalAnswer::Ready => None,
            RemovalAnswer::Blocked { silent } => Some(self.refusal(silent).await),
            RemovalAnswer::Pending => Some(ProposalAnswer::NotLeader { leader: None }),
            RemovalAnswer::NotLeader { leader } => {
                Some(ProposalAnswer::NotLeader { leader: leader.filter(|leader| *leader != self.me()) })
            }
        }
    }

    async fn refusal(&self, silent: BTreeSet<NodeId>) -> ProposalAnswer {
        let names = self.read(|view| view.nodes()).await.unwrap_or_default();
        let names = names.into_iter().filter(|node| silent.contains(&node.id)).map(|node| node.name.to_string());
        let why = format!(
            "without it too few voters would be alive; switch on or remove the silent nodes first: {}",
            names.collect::<Vec<_>>().join(", ")
        );
        let reject = Reject::BadSpec { field: "node".to_owned(), why };
        ProposalAnswer::Rejected { index: self.applied().borrow().index, reject }
    }
}
