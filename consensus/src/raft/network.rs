//! openraft's network on top of the [`Transport`]: encodes requests, decodes answers, and classifies failures.
//!
//! The interval between heartbeats is independent of the time that an answer may take. With a slow connection, the
//! next heartbeat is sent before the last one is answered, so that a lost packet does not end a follower's lease.

use super::{
    pulse::{Pulse, Sent},
    retry,
    types::{LeaderId, SnapshotMeta, Types, Vote},
    wire::{self, Answered, Message, SnapshotAnswer},
};
use crate::{
    liveness::Liveness,
    snapshot::{SnapshotFile, SnapshotHeader},
    transport::{RpcKind, Transport},
};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use openraft::{
    OptionalSend, RaftNetworkFactory, Snapshot,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use std::{future::Future, io, iter, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use waifud_model::ids::NodeId;

type Failed = RPCError<Types>;

/// How long a peer may take to answer. This allows for two intercontinental round trips, in case a packet is lost,
/// and for the peer's disk. Waiting costs little, and gossip detects dead nodes.
const ANSWER: Duration = Duration::from_millis(2_500);

/// How long copies of one heartbeat are sent, and an answer to any of them is accepted. A leader that must stop its
/// heartbeats does so after this time.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// Requests of at most this size are sent again while there is no answer, this many times, after pauses that double.
const SMALL: usize = 16 << 10;
const COPIES: u32 = 4;

#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) liveness: watch::Receiver<Liveness>,
    pub(crate) pulse: Pulse,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, (): &()) -> Client {
        let Self { transport, liveness, pulse } = self.clone();
        Client { target, transport, liveness, pulse, is_for_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, (): &()) -> Client {
        Client { is_for_heartbeats: true, ..self.new_client(target, &()).await }
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    target: NodeId,
    transport: Arc<dyn Transport>,
    liveness: watch::Receiver<Liveness>,
    pulse: Pulse,
    is_for_heartbeats: bool,
}

impl Client {
    async fn call<M: Message>(&self, kind: RpcKind, message: &M) -> Result<M::Answer, Failed> {
        let body = wire::pack(message).map_err(|error| NetworkError::new(&error))?;
        self.exchange::<M>(kind, body).await
    }

    async fn exchange<M: Message>(&self, kind: RpcKind, body: Bytes) -> Result<M::Answer, Failed> {
        if self.liveness.borrow().diverged.contains(&self.target) {
            return Err(Unreachable::new(&io::Error::other("its copy is of another history")).into());
        }
        // Any failure counts as unreachable, so that openraft backs off instead of retrying at once.
        let answer = tokio::time::timeout(ANSWER, self.transport.call(self.target, kind, body, ANSWER))
            .await
            .map_err(|late| Unreachable::new(&late))?
            .map_err(|error| Unreachable::new(&error))?;
        let answer: Answered<M::Answer> = wire::unpack(&answer).map_err(|error| NetworkError::new(&error))?;
        answer.map_err(|why| Unreachable::new(&io::Error::other(why)).into())
    }

    /// Sends a message again after each of the `pauses` until one of its copies is answered, for `limit` at most. The
    /// answer counts as the answer to the first copy, which was sent before all others. So a lease is never assumed
    /// to be longer than it is.
    async fn repeat<M: Message>(
        &self,
        kind: RpcKind,
        body: Bytes,
        mut pauses: impl Iterator<Item = Duration> + Send,
        limit: Duration,
    ) -> Result<M::Answer, Failed> {
        let end = Instant::now() + limit;
        let mut copies = FuturesUnordered::new();
        loop {
            copies.push(self.exchange::<M>(kind, body.clone()));
            let next = pauses.next().map_or(end, |pause| end.min(Instant::now() + pause));
            while let Ok(Some(answer)) = timeout_at(next, copies.next()).await {
                // A failed copy does not mean that later copies fail too.
                if answer.is_ok() || copies.is_empty() {
                    return answer;
                }
            }
            if Instant::now() >= end {
                return Err(Unreachable::new(&io::Error::from(io::ErrorKind::TimedOut)).into());
            }
        }
    }

    /// Rejects a vote from a node whose log is older than it was before.
    fn counted(&self, vote: VoteResponse<Types>) -> Result<VoteResponse<Types>, Failed> {
        let last = vote.last_log_id.map(|id| id.index());
        if vote.vote_granted && self.liveness.borrow().has_lost_entries(self.target, last) {
            tracing::warn!(node = %self.target, "rejected the vote of a node whose log is older than before");
            return Err(Unreachable::new(&io::Error::other("its log is older than it was")).into());
        }
        Ok(vote)
    }

    async fn send(
        &self,
        vote: Vote,
        snapshot: &SnapshotFile,
        meta: SnapshotMeta,
    ) -> Result<SnapshotResponse<Types>, Failed> {
        let header = SnapshotHeader { vote, meta, bytes: snapshot.bytes(), digest: snapshot.digest() };
        let header = wire::pack(&header).map_err(|error| NetworkError::new(&error))?;
        let answer = self
            .transport
            .send_snapshot(self.target, header, snapshot.path().to_owned())
            .await
            .map_err(|error| Unreachable::new(&error))?;
        let answer: SnapshotAnswer = wire::unpack(&answer).map_err(|error| NetworkError::new(&error))?;
        answer.map_err(|why| Unreachable::new(&io::Error::other(why)).into())
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, Failed> {
        const KIND: RpcKind = RpcKind::AppendEntries;
        type Request = AppendEntriesRequest<Types>;
        let body = wire::pack(&request).map_err(|error| NetworkError::new(&error))?;
        // openraft would allow only the interval between two heartbeats for the answer.
        let interval = option.hard_ttl();
        if request.entries.is_empty() {
            let answer = self.repeat::<Request>(KIND, body, iter::repeat(interval), HEARTBEAT).await;
            // openraft sends the next one when it has this answer.
            if self.is_for_heartbeats && matches!(answer, Ok(AppendEntriesResponse::Success) | Err(_)) {
                self.pulse.spare(self.target, Sent::Heartbeat).await;
            }
            return answer;
        }
        let (is_small, began) = (body.len() <= SMALL, Instant::now());
        // The peer does not write entries again that it already has. But sending large ones again would overload a
        // slow connection.
        let copies = if is_small { COPIES } else { 0 };
        let pauses = (0..copies).map(|n| interval * 2_u32.pow(n));
        let answer = tokio::select! {
            biased;
            answer = self.repeat::<Request>(KIND, body, pauses, ANSWER) => answer,
            // The peer was offline, and requests that were sent meanwhile may be lost.
            () = retry::until_returned(self.target, self.liveness.clone()) => {
                Err(Unreachable::new(&io::Error::from(io::ErrorKind::ConnectionReset)).into())
            }
        };
        if is_small && matches!(answer, Ok(AppendEntriesResponse::Success)) {
            self.pulse.spare(self.target, Sent::Entries { took: began.elapsed() }).await;
        }
        answer
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, Failed> {
        let answer = self.call(RpcKind::Vote, &request).await?;
        self.counted(answer)
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, Failed> {
        let answer = self.call(RpcKind::PreVote, &request).await?;
        self.counted(answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<LeaderId, NodeId, (), SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let is_kept_out = {
            let liveness = self.liveness.borrow();
            liveness.outdated.contains(&self.target) || liveness.diverged.contains(&self.target)
        };
        if is_kept_out {
            return Err(Unreachable::new(&io::Error::other("it cannot take the cluster's state as it is")).into());
        }
        let Snapshot { meta, snapshot } = snapshot;
        let send = async {
            retry::until_alive(self.target, self.liveness.clone()).await;
            tokio::time::timeout(option.hard_ttl(), self.send(vote, &snapshot, meta)).await
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => match sent {
                Ok(sent) => sent.map_err(StreamingError::from),
                Err(late) => Err(Unreachable::new(&late).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, Failed> {
        self.call(RpcKind::TransferLeader, &request).await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(retry::pauses(self.target, self.liveness.clone()))
    }
}
