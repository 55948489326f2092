//! The status of Raft on this node, without openraft's types.

use crate::{
    database::Halted,
    raft::{Raft, types::Types},
};
use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::WatchReceiver, errors::Fatal};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use waifud_model::ids::NodeId;

/// Indexes change with every commit, but watchers need not be woken thousands of times a second.
const PACE: Duration = Duration::from_millis(50);

/// After this time without contact to a leader, there is none: an election takes less than a second.
const LEADERLESS: Duration = Duration::from_secs(3);

/// Silence causes no event, so it is checked at this interval. Heartbeats come sooner, also those of learners.
const CHECK_INTERVAL: Duration = Duration::from_millis(1_100);

/// When a leader last sent anything to this node.
///
/// Raft's own status is not enough: after a restart, a node still names the previous leader, even if that node has
/// restarted too and no longer leads.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contact(watch::Sender<Option<Instant>>);

impl Contact {
    /// A leader has sent something that was accepted.
    pub(super) fn note(&self) {
        self.0.send_replace(Some(Instant::now()));
    }

    pub(crate) fn last(&self) -> Option<Instant> {
        *self.0.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Instant>> {
        self.0.subscribe()
    }

    fn is_recent(&self) -> bool {
        self.last().is_some_and(|at| at.elapsed() <= LEADERLESS)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// It follows without a vote, or belongs to no cluster yet.
    Learner,
    Follower,
    Candidate,
    /// It leads, or believes that it does.
    Leader,
    /// It has stopped: its storage failed, or it was shut down.
    Halted,
}

/// The status of Raft on a node at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub node: NodeId,
    pub role: Role,
    pub term: u64,
    pub leader: Option<NodeId>,
    /// Whether that leader contacted this node within the last seconds. On the leader: whether a majority answered.
    pub is_led: bool,
    /// The voters. While they change, both the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    /// A membership change is not committed yet. If it changes the voters, it needs a majority of the old and one of
    /// the new voters.
    pub membership_changing: bool,
    pub learners: BTreeSet<NodeId>,
    pub last_log: u64,
    pub applied: u64,
    /// The last index in this node's newest snapshot.
    pub snapshot: Option<u64>,
    /// The last index this node has purged from its log.
    pub purged: Option<u64>,
    /// When a majority last confirmed this node's leadership; on the leader only. Watchers are not told when it changes.
    pub last_quorum_ack: Option<Instant>,
    /// The last log index of each other node; on the leader only.
    pub matched: BTreeMap<NodeId, u64>,
    /// Why this node has stopped taking part. An administrator must look into it; a restart tries again.
    pub halted: Option<String>,
}

/// Why Raft stopped, if it did.
pub(crate) fn halted(reason: &Halted, running: &Result<(), Fatal<Types>>) -> Option<String> {
    match (reason.get(), running) {
        (Some(reason), _) => Some(reason.to_owned()),
        (None, Ok(())) => None,
        (None, Err(Fatal::Stopped)) => Some("it was shut down".into()),
        (None, Err(fatal)) => Some(fatal.to_string()),
    }
}

impl Status {
    fn of(metrics: &RaftMetrics<Types>, reason: &Halted, contact: &Contact) -> Self {
        let halted = halted(reason, &metrics.running_state);
        let membership = metrics.membership_config.membership();
        let last_quorum_ack = metrics.last_quorum_acked.and_then(|at| Instant::now().checked_sub(at.elapsed()));
        let leads = metrics.state == ServerState::Leader
            && (membership.voter_ids().count() == 1 || last_quorum_ack.is_some_and(|at| at.elapsed() <= LEADERLESS));
        let matched = |(node, id): (&NodeId, &Option<crate::raft::types::LogId>)| Some((*node, id.as_ref()?.index()));
        Self {
            node: metrics.id,
            role: match metrics.state {
                _ if halted.is_some() => Role::Halted,
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Halted,
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            is_led: halted.is_none() && (leads || contact.is_recent()),
            voters: membership.voter_ids().collect(),
            membership_changing: membership.get_joint_config().len() > 1
                || metrics.committed_membership_config != metrics.membership_config,
            learners: membership.learner_ids().collect(),
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: metrics.last_applied.map_or(0, |id| id.index()),
            snapshot: metrics.snapshot.map(|id| id.index()),
            purged: metrics.purged.map(|id| id.index()),
            last_quorum_ack,
            matched: metrics.replication.iter().flatten().filter_map(matched).collect(),
            halted,
        }
    }
}

/// Creates a status to watch, and the task that updates it until Raft stops.
pub(super) fn follow(
    node: NodeId,
    raft: &Raft,
    halted: &Halted,
    contact: &Contact,
) -> (watch::Receiver<Status>, impl Future<Output = ()> + Send + 'static) {
    let (mut all, mut server) = (raft.metrics(), raft.server_metrics());
    let (sender, receiver) = watch::channel(Status::of(&all.borrow_watched(), halted, contact));
    let (halted, contact) = (halted.clone(), contact.clone());
    let task = async move {
        tracing::debug!(%node, "following Raft");
        let mut earliest = Instant::now();
        loop {
            let paced = async {
                if earliest > Instant::now() {
                    sleep_until(earliest).await;
                }
                timeout(CHECK_INTERVAL, all.changed()).await
            };
            tokio::select! {
                biased;
                changed = server.changed() => if changed.is_err() { break },
                changed = paced => if let Ok(Err(_)) = changed { break },
            }
            let status = Status::of(&all.borrow_watched(), &halted, &contact);
            let modified = sender.send_if_modified(|current| {
                current.last_quorum_ack = status.last_quorum_ack;
                std::mem::replace(current, status) != *current
            });
            if modified {
                earliest = Instant::now() + PACE;
            }
        }
        // After a panic, Raft's last metrics still say that it runs.
        if all.borrow_watched().running_state.is_ok() {
            halted.set_text("Raft has ended unexpectedly");
        }
        sender.send_replace(Status::of(&all.borrow_watched(), &halted, &contact));
    };
    (receiver, task)
}

#[cfg(test)]
mod tests {
    use crate::{Config, Handle, Liveness, RpcKind, Transport, TransportError};
    use bytes::Bytes;
    use std::{path::PathBuf, sync::Arc, time::Duration};
    use tokio::sync::watch;
    use waifud_model::{ids::NodeId, time::Timestamp};

    #[derive(Debug)]
    struct Silent;

    #[async_trait::async_trait]
    impl Transport for Silent {
        async fn call(&self, _: NodeId, _: RpcKind, _: Bytes, _: Duration) -> Result<Bytes, TransportError> {
            std::future::pending().await
        }

        async fn send_snapshot(&self, _: NodeId, _: Bytes, _: PathBuf) -> Result<Bytes, TransportError> {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn node_whose_raft_panicked_is_halted() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path().to_owned(), NodeId::from_random(1), Arc::new(|| Timestamp(0)));
        let (_alive, liveness) = watch::channel(Liveness::default());
        let node = Handle::start(config, Arc::new(Silent), liveness).await.unwrap();
        node.inner.raft.external_request(|_| panic!("a bug")).await.unwrap();
        let mut status = node.status();
        let halted = tokio::time::timeout(Duration::from_secs(30), status.wait_for(|status| status.halted.is_some()));
        assert!(halted.await.unwrap().is_ok());
    }
}
