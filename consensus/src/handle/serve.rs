//! Answers requests from other nodes. The transport has authenticated the sender; this module checks that it acts in
//! its own name.

use super::{Handle, ServeError, propose::AGAIN};
use crate::{
    raft::{
        types::{Types, Vote},
        wire::{self, Answered, Proposal, ProposalAnswer, SnapshotAnswer, WireError},
    },
    recover::epoch,
    snapshot::SnapshotHeader,
    transport::RpcKind,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::{
    Snapshot,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
    },
};
use std::fmt::Display;
use tokio::{io::AsyncRead, time::Instant};
use waifud_model::{command::Actor, ids::NodeId};

/// The answer to nodes that took over the cluster without this node, or that belong to a cluster that did.
const DIVERGED: &str = "this node's copy is of another history";

impl From<WireError> for ServeError {
    fn from(error: WireError) -> Self {
        Self::Message(error.into())
    }
}

impl Handle {
    /// Answers a [`Transport::call`](crate::Transport::call) of `from`. Fails if the request cannot be decoded, or if `from`
    /// acts in another node's name; the caller then closes the stream.
    pub fn serve_call(&self, from: NodeId, kind: RpcKind, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServeError>> {
        Box::pin(self.answer(from, kind, body))
    }

    async fn answer(&self, from: NodeId, kind: RpcKind, body: Bytes) -> Result<Bytes, ServeError> {
        let (raft, pulse) = (&self.inner.raft, &self.inner.pulse);
        let answer = match kind {
            RpcKind::AppendEntries => {
                let request: AppendEntriesRequest<Types> = wire::unpack(&body)?;
                own_vote(from, &request.vote)?;
                if self.has_diverged(&request.vote) {
                    return Ok(wire::pack(&Answered::<AppendEntriesResponse<Types>>::Err(DIVERGED.to_owned()))?);
                }
                let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
                if let Err(why) = self.check_agreement(&request.vote, ids.collect(), request.leader_commit).await {
                    return Ok(wire::pack(&Answered::<AppendEntriesResponse<Types>>::Err(why))?);
                }
                self.inner.last_leader.note(&request.vote);
                let answer = raft.append_entries(request).await;
                if matches!(&answer, Ok(answer) if !matches!(answer, AppendEntriesResponse::HigherVote(_))) {
                    self.inner.contact.note();
                }
                wire::pack(&self.answered(answer))
            }
            RpcKind::Vote | RpcKind::PreVote => {
                let request: VoteRequest<Types> = wire::unpack(&body)?;
                own_vote(from, &request.vote)?;
                wire::pack(&match self.refuse_candidate(from, &request) {
                    _ if self.has_diverged(&request.vote) => Err(DIVERGED.to_owned()),
                    Some(no) => no,
                    None if kind == RpcKind::Vote => self.answered(raft.vote(request).await),
                    None => self.answered(raft.pre_vote(request).await),
                })
            }
            RpcKind::TransferLeader => {
                let request: TransferLeaderRequest<Types> = wire::unpack(&body)?;
                own_vote(from, request.from_leader())?;
                wire::pack(&self.answered(raft.handle_transfer_leader(request).await))
            }
            RpcKind::Propose => {
                let proposal: Proposal = wire::unpack_named(&body)?;
                own_account(from, &proposal.actor)?;
                let id = proposal.request_id.clone();
                let answer = pulse.hurry(from, Box::pin(self.serve_proposal(proposal))).await;
                if let Some(id) = id {
                    tracing::debug!(%id, %from, index = answer.index(), "answered a proposal of another node");
                }
                wire::pack_named(&answer)
            }
            RpcKind::ReadIndex => wire::pack_named(&pulse.hurry(from, self.read_index()).await),
            RpcKind::RemoveVote => {
                wire::pack_named(&pulse.hurry(from, Box::pin(self.lead_removal(wire::unpack_named(&body)?))).await)
            }
        };
        Ok(answer?)
    }

    /// Answers a [`Transport::send_snapshot`](crate::Transport::send_snapshot) of `from`: receives the file, then
    /// installs it. Fails if the header cannot be decoded, or if `from` acts in another node's name. A file that cannot be
    /// accepted is an answer, not an error.
    pub async fn serve_snapshot(
        &self,
        from: NodeId,
        header: Bytes,
        reader: impl AsyncRead + Unpin + Send,
    ) -> Result<Bytes, ServeError> {
        let header: SnapshotHeader = wire::unpack(&header)?;
        own_vote(from, &header.vote)?;
        if self.has_diverged(&header.vote) {
            return Ok(wire::pack(&SnapshotAnswer::Err(DIVERGED.to_owned()))?);
        }
        let last = header.meta.last_log_id;
        if let Err(why) = self.check_agreement(&header.vote, last.into_iter().collect(), last).await {
            return Ok(wire::pack(&SnapshotAnswer::Err(why))?);
        }
        let answer: SnapshotAnswer = match self.inner.snapshots.receive(&header, reader).await {
            Ok(snapshot) => match self.without_snapshot(&header).await {
                Some(answer) => Ok(answer),
                None => {
                    let snapshot = Snapshot { meta: header.meta, snapshot };
                    self.answered(self.inner.raft.install_full_snapshot(header.vote, snapshot).await)
                }
            },
            Err(error) => {
                tracing::warn!(%from, error = crate::database::chain(&error), "could not receive a snapshot");
                Err(error.to_string())
            }
        };
        Ok(wire::pack(&answer)?)
    }

    /// Answers a proposal as the leader. If nothing was written, the sender must learn that before it asks
    /// [again](AGAIN).
    async fn serve_proposal(&self, proposal: Proposal) -> ProposalAnswer {
        let (now, timing) = (Instant::now(), self.inner.config.timing);
        let led = self.led(&proposal, now + AGAIN * 3 / 4, now + timing.commit_within);
        led.await.unwrap_or(ProposalAnswer::Unknown)
    }

    /// The answer to a snapshot that ends within this node's log. By Raft's log matching property the log already has
    /// all its entries, so it is enough to confirm that, and nothing is replaced.
    ///
    /// Such a snapshot was overtaken on its way, or was sent again because its answer was lost. openraft would treat
    /// its position as the newest one submitted, and that position must not go back.
    async fn without_snapshot(&self, header: &SnapshotHeader) -> Option<SnapshotResponse<Types>> {
        let last = header.meta.last_log_id?;
        let probe = AppendEntriesRequest {
            vote: header.vote,
            prev_log_id: Some(last),
            entries: Vec::new(),
            // Everything in a snapshot was committed.
            leader_commit: Some(last),
        };
        match self.inner.raft.append_entries(probe).await {
            Ok(AppendEntriesResponse::Success) => Some(SnapshotResponse::new(header.vote)),
            Ok(AppendEntriesResponse::HigherVote(vote)) => Some(SnapshotResponse::new(vote)),
            // The log is too short or differs, or Raft has stopped. In the latter case the installation reports it.
            Ok(AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::Conflict) | Err(_) => None,
        }
    }

    /// Whether a vote belongs to another history than this node's log.
    fn has_diverged(&self, vote: &Vote) -> bool {
        self.history().is_some_and(|history| history != epoch(vote.leader_id.term))
    }

    /// The answer to a candidate that has lost a part of its log.
    fn refuse_candidate(&self, from: NodeId, request: &VoteRequest<Types>) -> Option<Answered<VoteResponse<Types>>> {
        let last = request.last_log_id.map(|id| id.index());
        let lost = self.inner.liveness.borrow().has_lost_entries(from, last);
        lost.then(|| {
            tracing::debug!(%from, "refused a candidate whose log is older than before");
            Err("the candidate's log is older than it was".to_owned())
        })
    }

    fn answered<T, E: Display>(&self, result: Result<T, E>) -> Answered<T> {
        result.map_err(|error| self.why(&error))
    }
}

/// A candidate may ask for votes only for itself.
fn own_vote(from: NodeId, vote: &Vote) -> Result<(), ServeError> {
    own(from, vote.leader_id.node_id)
}

/// A node may propose on its own account only for itself. Users' requests may have been forwarded through several
/// nodes.
fn own_account(from: NodeId, actor: &Actor) -> Result<(), ServeError> {
    match actor {
        Actor::Node(claimed) => own(from, *claimed),
        Actor::Local { .. } | Actor::Token(_) => Ok(()),
    }
}

fn own(from: NodeId, claimed: NodeId) -> Result<(), ServeError> {
    if from == claimed { Ok(()) } else { Err(ServeError::Impostor { from, claimed }) }
}
