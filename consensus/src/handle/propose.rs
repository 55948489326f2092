//! Proposals: find the leader, send it the proposal, and wait until the local replica has applied it.
//!
//! ```text
//!              ┌──────────────── not the leader / not reached / lost on the way: again, a little later ───┐
//!              v                                                                                          │
//!   who leads? ── this node ──> stamp, client_write ──┐                                                   │
//!              ├─ another ────> forward ──────────────┴──> answer ── accepted, rejected ──> wait for the local replica
//!              └─ none ───────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Every attempt carries the same request key. So an attempt whose answer was lost, but which succeeded, does no
//! harm.
//!
//! The search for a leader takes at most a second. Once a leader works on the proposal, the wait continues while that
//! leader [responds](super::leader_activity): a slow disk only delays commands, but a lost quorum fails them at once.

use super::{Handle, ProposeError, quorum};
use crate::{
    raft::{
        types::Logged,
        wire::{self, Proposal, ProposalAnswer},
    },
    transport::{RpcKind, TransportError},
};
use futures::future::BoxFuture;
use openraft::{
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use waifud_model::{
    command::{Command, Envelope, Reply},
    ids::NodeId,
    level,
};

/// The pauses between attempts. A new leader is elected within the election timeout, and a change of leader ends a
/// pause early, so the pauses only prevent a busy loop.
const PAUSES: [Duration; 3] = [Duration::from_millis(10), Duration::from_millis(20), Duration::from_millis(40)];

/// How many redirects to another leader are followed in a row without a pause. Two nodes that name each other as
/// leader must not be asked in turn without one.
const HOPS: u32 = 2;

/// A request or its answer may be lost silently, so the leader is asked again after this time. It recognises requests
/// that are still pending.
pub(super) const AGAIN: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Its index in the log. The local replica has applied it, unless that took longer than
    /// [`Timing::local_apply`](crate::Timing::local_apply).
    pub index: u64,
    pub reply: Reply,
    /// True: the same request was accepted before, and this is the original reply.
    pub replayed: bool,
}

enum AttemptResult {
    Answer(ProposalAnswer),
    /// No leader is known, or the proposal certainly did not arrive.
    Nothing,
    /// It was sent, but the connection broke or another leader took over before the answer.
    Lost,
    /// It was sent, and the leader stopped responding or took too long.
    Silent,
}

impl Handle {
    /// Whether the cluster accepts commands of this feature level. Fails with [`ProposeError::TooEarly`] if some nodes do not
    /// support them.
    pub fn check_level(&self, needs: u32) -> Result<(), ProposeError> {
        let has = self.applied().borrow().level;
        if needs > has.max(level::BASE) { Err(ProposeError::TooEarly { needs, has }) } else { Ok(()) }
    }

    /// Proposes a command to the cluster. Works on every node.
    ///
    /// Returns when the local replica has applied the command, so that a reader on this node sees the result. Without
    /// a known leader it retries for [`Timing::answer_within`](crate::Timing::answer_within) and then returns the
    /// reason. A responsive leader may take [`Timing::commit_within`](crate::Timing::commit_within). [`ProposeError`] says what
    /// is certain after each kind of failure.
    pub fn propose(&self, proposal: Proposal) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(self.try_until_answered(proposal))
    }

    async fn try_until_answered(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        self.inner.requests.proposals.fetch_add(1, Ordering::Relaxed);
        self.check_level(proposal.command.level())?;
        let timing = self.inner.config.timing;
        let end = Instant::now() + timing.commit_within.max(timing.answer_within);
        // The deadline for finding a leader. Time in which a leader works on the proposal does not count.
        let mut search = Instant::now() + timing.answer_within;
        let mut pauses = PAUSES.into_iter().chain(std::iter::repeat(PAUSES[PAUSES.len() - 1]));
        let mut hint = None;
        let mut hops = 0;
        let mut lost = false;
        loop {
            if let Some(why) = self.halted() {
                return Err(if lost { ProposeError::Unknown } else { ProposeError::Halted(why) });
            }
            let leader = hint.take().or_else(|| self.leader());
            let asked = Instant::now();
            let tried = self.attempt(&proposal, leader, end).await;
            if matches!(
                tried,
                AttemptResult::Lost | AttemptResult::Answer(ProposalAnswer::NotLeader { leader: Some(_) })
            ) {
                search += asked.elapsed();
            }
            match tried {
                AttemptResult::Answer(ProposalAnswer::Accepted { index, reply, replayed }) => {
                    self.wait_applied(index, self.inner.config.timing.local_apply).await;
                    return Ok(Committed { index, reply, replayed });
                }
                AttemptResult::Answer(ProposalAnswer::Rejected { index, reject }) => {
                    // A reader on this node must also see the state that caused the refusal.
                    self.wait_applied(index, self.inner.config.timing.local_apply).await;
                    return Err(ProposeError::Rejected { index, reject });
                }
                AttemptResult::Answer(ProposalAnswer::ClockSkew { offset_ms }) if !lost => {
                    return Err(ProposeError::ClockSkew { offset_ms });
                }
                AttemptResult::Answer(ProposalAnswer::NotLeader { leader: other }) => {
                    hint = other.filter(|other| Some(*other) != leader);
                }
                AttemptResult::Answer(ProposalAnswer::ClockSkew { .. } | ProposalAnswer::Halted { .. })
                | AttemptResult::Nothing => {}
                AttemptResult::Answer(ProposalAnswer::Unknown) | AttemptResult::Lost | AttemptResult::Silent => {
                    lost = true
                }
            }
            let pause = pauses.next().unwrap_or_default();
            match self.final_error(lost, Instant::now() + pause >= search.min(end)) {
                None => {}
                // An earlier attempt may have succeeded in the meantime.
                Some(ProposeError::Unknown) => return self.remembered(proposal).await.ok_or(ProposeError::Unknown),
                Some(final_error) => return Err(final_error),
            }
            self.inner.requests.retries.fetch_add(1, Ordering::Relaxed);
            if hint.is_some() && hops < HOPS {
                hops += 1;
            } else {
                hops = 0;
                self.pause(pause).await;
            }
        }
    }

    async fn attempt(&self, proposal: &Proposal, leader: Option<NodeId>, end: Instant) -> AttemptResult {
        match leader {
            None => AttemptResult::Nothing,
            Some(leader) if leader == self.me() => {
                self.led(proposal, end, end).await.map_or(AttemptResult::Silent, AttemptResult::Answer)
            }
            Some(leader) => {
                self.inner.requests.forwarded.fetch_add(1, Ordering::Relaxed);
                tokio::select! {
                    biased;
                    tried = self.forward(proposal, leader, end.min(Instant::now() + AGAIN)) => tried,
                    // A dead leader does not answer, but its successor may have the result.
                    () = self.leader_replaced(leader) => AttemptResult::Lost,
                    () = self.until_silent(leader) => AttemptResult::Silent,
                }
            }
        }
    }

    /// Answers as the leader. None: the proposal was written, but its outcome is not known.
    ///
    /// openraft accepts writes only for a short time after a majority has confirmed the leader. With a slow
    /// connection, or while the followers' disks are busy, a confirmation is almost too old when it arrives. So this
    /// waits for the next confirmation, until `ready`.
    pub(super) async fn led(&self, proposal: &Proposal, ready: Instant, end: Instant) -> Option<ProposalAnswer> {
        loop {
            let answer = tokio::select! {
                biased;
                answer = self.write_as_leader(proposal.clone()) => answer,
                () = self.until_silent(self.me()) => return None,
                () = sleep_until(end) => return None,
            };
            let is_refused = matches!(answer, ProposalAnswer::NotLeader { leader: None });
            if !is_refused || self.minority(false).is_some() {
                return Some(answer);
            }
            if !self.confirmed(ready).await {
                let still_leads = Instant::now() >= ready && self.leader() == Some(self.me());
                return Some(ProposalAnswer::NotLeader { leader: still_leads.then(|| self.me()) });
            }
        }
    }

    async fn forward(&self, proposal: &Proposal, leader: NodeId, end: Instant) -> AttemptResult {
        let body = match wire::pack_named(proposal) {
            Ok(body) => body,
            Err(error) => {
                tracing::error!(%error, "could not send a proposal");
                return AttemptResult::Nothing;
            }
        };
        let left = end.saturating_duration_since(Instant::now());
        let answer = timeout_at(end, self.inner.transport.call(leader, RpcKind::Propose, body, left)).await;
        match answer {
            Ok(Ok(bytes)) => wire::unpack_named(&bytes).map_or_else(
                |error| {
                    tracing::warn!(%error, %leader, "could not decode the answer to a proposal");
                    AttemptResult::Lost
                },
                AttemptResult::Answer,
            ),
            Ok(Err(TransportError::Unreachable { .. })) => AttemptResult::Nothing,
            Ok(Err(TransportError::Timeout { .. } | TransportError::Broken { .. })) | Err(_) => AttemptResult::Lost,
        }
    }

    /// Writes a proposal into the log, as the leader.
    pub(super) async fn write_as_leader(&self, proposal: Proposal) -> ProposalAnswer {
        if let Some(why) = self.halted() {
            return ProposalAnswer::Halted { why };
        }
        {
            let liveness = self.inner.liveness.borrow();
            if liveness.clock_is_wrong() {
                return ProposalAnswer::ClockSkew { offset_ms: liveness.clock_offset_ms };
            }
        }
        let Proposal { request, actor, command, request_id: _ } = proposal;
        if let Command::RemoveNode { node, force } = &command
            && let Some(answer) = self.before_removal(*node, *force).await
        {
            return answer;
        }
        let logged = match Logged::encode(&Envelope {
            request: request.clone(),
            actor: actor.clone(),
            at: (self.inner.config.clock)(),
            command,
        }) {
            Ok(logged) => logged,
            Err(error) => return ProposalAnswer::Halted { why: format!("a command cannot be encoded: {error}") },
        };
        let (raft, me) = (self.inner.raft.clone(), self.me());
        let write = async move {
            match raft.client_write(logged).await {
                Ok(written) => ProposalAnswer::of(&written.log_id, written.data),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                    ProposalAnswer::NotLeader { leader: forward.leader_id.filter(|leader| *leader != me) }
                }
                // The entry is in this node's log, and perhaps in those of others.
                Err(RaftError::APIError(_) | RaftError::Fatal(_)) => ProposalAnswer::Unknown,
            }
        };
        self.inner.pending.join(&actor, &request, write).await
    }

    /// The result of an earlier attempt, if the local replica has applied one.
    async fn remembered(&self, Proposal { actor, request, .. }: Proposal) -> Option<Committed> {
        let index = self.applied().borrow().index;
        match self.read(move |view| view.remembered(&actor, &request)).await {
            Ok(Some(Ok(reply))) => Some(Committed { index, reply, replayed: true }),
            Ok(_) => None,
            Err(error) => {
                tracing::warn!(error = crate::database::chain(&error), "could not read earlier requests");
                None
            }
        }
    }

    /// Waits until this node knows another leader than `leader`.
    pub(super) async fn leader_replaced(&self, leader: NodeId) {
        let mut status = self.inner.status.clone();
        if status.wait_for(|_| self.leader().is_some_and(|now| now != leader)).await.is_err() {
            // Raft has stopped, so there are no more updates; the caller's deadline ends the wait.
            std::future::pending().await
        }
    }

    /// Waits for the pause, or until this node learns of another leader.
    pub(super) async fn pause(&self, pause: Duration) {
        let mut status = self.inner.status.clone();
        let known = status.borrow().leader;
        tokio::select! {
            biased;
            Ok(_) = status.wait_for(|status| status.leader.is_some() && status.leader != known) => {}
            () = sleep(pause) => {}
        }
    }

    /// The error to return now, if it is time to give up.
    fn final_error(&self, lost: bool, late: bool) -> Option<ProposeError> {
        let missing = self.minority(late);
        match (lost, late, missing) {
            (true, true, _) => Some(ProposeError::Unknown),
            (true, false, _) | (false, false, None) => None,
            (false, _, Some(missing)) => Some(ProposeError::NoQuorum { alive: missing.alive, voters: missing.voters }),
            (false, true, None) => Some(ProposeError::NoLeaderYet),
        }
    }

    /// Whether too few voters are alive. At first only nodes that gossip has seen die count as dead, because a node
    /// that has just started has not seen any yet. When time is up, nodes that were never seen count as dead too.
    pub(super) fn minority(&self, late: bool) -> Option<quorum::Minority> {
        let me = self.me();
        let liveness = self.inner.liveness.borrow();
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        quorum::minority(metrics.membership_config.membership().get_joint_config(), |node| {
            *node == me || if late { liveness.alive.contains(node) } else { !liveness.dead_since.contains_key(node) }
        })
    }
}
