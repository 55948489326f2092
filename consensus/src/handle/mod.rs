//! The interface to consensus for the rest of a node.
//!
//! It accepts proposals, reads and requests from other nodes, and returns committed results, the local state and
//! [`Status`]. It works the same on every node, no matter which one leads. It makes no decisions about the cluster;
//! apply, Raft and `voters` do.
//!
//! Large operations return boxed futures. The code of an `async fn` is compiled again in each crate that awaits it.

mod contradiction;
mod error;
mod leader_activity;
mod linearize;
mod metrics;
mod older_entries;
mod pending;
mod propose;
mod quorum;
mod removal;
mod serve;
mod start;
mod status;
mod stop;

pub use crate::raft::{applied::Applied, wire::Proposal};
pub use error::{
    BootstrapError, LinearizeError, ProposeError, ReadError, RemovalError, ServeError, StartError, Stopped,
};
pub use metrics::Metrics;
pub use propose::Committed;
pub(crate) use status::{Contact, halted};
pub use status::{Role, Status};

use crate::{
    backup::{self, Backup, BackupError},
    config::Config,
    database::{DirLock, Halted},
    liveness::Liveness,
    log::LogStore,
    raft::{Raft, applied::AppliedState, check_quorum::MajorityContact, pulse::Pulse},
    recover::epoch,
    snapshot::Snapshots,
    state::{self, View},
    transport::Transport,
    voters::Voters,
};
use leader_activity::LastLeader;
use metrics::Requests;
use openraft::{
    async_runtime::WatchReceiver,
    errors::{InitializeError, RaftError},
};
use parking_lot::Mutex;
use pending::Pending;
use rusqlite::TransactionBehavior;
use std::{collections::BTreeSet, fmt, io, sync::Arc, time::Duration};
use tokio::{sync::watch, task::AbortHandle};
use waifud_model::{digest::Blake3, ids::NodeId};

/// A node's part in consensus. Clones refer to the same one.
#[derive(Clone)]
pub struct Handle {
    inner: Arc<Inner>,
}

struct Inner {
    config: Config,
    raft: Raft,
    log: LogStore,
    state: AppliedState,
    snapshots: Snapshots,
    transport: Arc<dyn Transport>,
    liveness: watch::Receiver<Liveness>,
    status: watch::Receiver<Status>,
    contact: Contact,
    voters: Voters,
    halted: Halted,
    /// The only history that this node accepts while its log is empty.
    followed: Option<u64>,
    outvoted: watch::Sender<bool>,
    requests: Requests,
    pending: Pending,
    last_leader: LastLeader,
    reached: MajorityContact,
    pulse: Pulse,
    /// Background tasks that work on Raft. They hold no handle, so that dropping the last handle stops everything.
    tasks: Vec<AbortHandle>,
    lock: Mutex<Option<DirLock>>,
    backing_up: tokio::sync::Mutex<()>,
}

impl Handle {
    /// Creates a cluster with this node as the only voter. Returns when the node leads. Fails if this node was ever a member of
    /// a cluster.
    pub async fn bootstrap(&self) -> Result<(), BootstrapError> {
        let me = self.inner.config.node;
        self.inner.raft.initialize(BTreeSet::from([me])).await.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_) | InitializeError::NotInMembers(_)) => {
                BootstrapError::NotPristine
            }
            RaftError::Fatal(fatal) => BootstrapError::Halted(self.why(&fatal)),
        })?;
        // The first membership and leadership are log entries too, and must be committed before anything else.
        let mut status = self.inner.status.clone();
        let led =
            status.wait_for(|status| status.role == Role::Leader && status.applied > 0 || status.halted.is_some());
        match led.await {
            Ok(status) => status.halted.clone().map_or(Ok(()), |why| Err(BootstrapError::Halted(why))),
            Err(_) => Err(BootstrapError::Halted("the node is shutting down".into())),
        }
    }

    /// Reads the local state. `read` sees a consistent snapshot of it.
    ///
    /// The local replica may be behind the cluster. Call [`linearize`](Self::linearize) first if that matters.
    pub async fn read<T, F>(&self, read: F) -> Result<T, ReadError>
    where
        F: FnOnce(&View<'_>) -> Result<T, state::ReadError> + Send + 'static,
        T: Send + 'static,
    {
        self.inner
            .state
            .read(move |db| {
                let tx = db.transaction_with_behavior(TransactionBehavior::Deferred).map_err(state::ReadError::from)?;
                Ok(read(&View::new(&tx))?)
            })
            .await
    }

    /// Waits until the local replica has applied the entry at `index`. Returns false if it did not within `timeout`.
    pub async fn wait_applied(&self, index: u64, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.inner.state.reach(index)).await.is_ok()
    }

    /// Makes the applied state survive a power cut. The cluster does not need this, because a replica applies lost
    /// entries again. It is for callers that are about to delete data which only an empty replica would need.
    pub async fn sync(&self) -> io::Result<()> {
        self.inner.state.sync().await
    }

    /// The last entry that the local replica has applied. It is always current, but in a burst of changes its watchers are
    /// woken only four times a second.
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.inner.state.watch()
    }

    /// The last index that may have changed the cluster's setup: nodes, templates, CAs, settings, or which addresses are
    /// outside their subnet's node. Its watchers sleep while VMs are only created, started and stopped.
    pub fn setup(&self) -> watch::Receiver<u64> {
        self.inner.state.watch_setup()
    }

    /// What this node knows of Raft. Changes of role, leader and membership are reported at once, the rest within 50
    /// ms.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.inner.status.clone()
    }

    /// This node, and the others that it hears.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        let mut alive = self.inner.liveness.borrow().alive.clone();
        alive.insert(self.inner.config.node);
        alive
    }

    /// Asks for a snapshot, regardless of the [rule](crate::config::SnapshotRule). None is built if the disk lacks room, or
    /// during the pause after the last one, which grows with the state. Only tests and simulations need this.
    pub async fn snapshot_now(&self) -> Result<(), Stopped> {
        self.inner.raft.trigger().snapshot().await.map_err(|fatal| Stopped(self.why(&fatal)))
    }

    /// Creates an encrypted copy of the local state. Only one at a time, because deriving the key from the password
    /// needs much memory.
    pub async fn backup(&self, password: String) -> Result<Backup, BackupError> {
        let _alone = self.inner.backing_up.lock().await;
        let (state, snapshots) = (self.inner.state.path().to_owned(), self.inner.snapshots.clone());
        self.inner.state.read(move |db| backup::seal(db, &state, &snapshots, &password)).await
    }

    /// The digest of the local state, and the index that it belongs to.
    pub async fn state_digest(&self) -> Result<(u64, Blake3), ReadError> {
        self.inner
            .state
            .read(move |db| {
                let tx = db.transaction_with_behavior(TransactionBehavior::Deferred).map_err(state::ReadError::from)?;
                let progress = crate::raft::applied::progress(&tx)?;
                Ok((progress.last.map_or(0, |id| id.index()), View::new(&tx).digest()?))
            })
            .await
    }

    /// The moment from which a leader counts the intervals between its heartbeats.
    pub fn heartbeat_origin(&self) -> tokio::time::Instant {
        self.inner.pulse.origin
    }

    /// Empties the caches of the log and of the databases.
    pub fn release_memory(&self) {
        self.inner.log.release_memory();
        self.inner.state.release_memory();
    }

    /// Counters since the start.
    pub fn metrics(&self) -> Metrics {
        Metrics::of(&self.inner.log, &self.inner.state, &self.inner.snapshots, &self.inner.requests)
    }

    /// The history of this node's copy, or the one that its empty copy waits for. None if it accepts any.
    pub fn history(&self) -> Option<u64> {
        let status = self.inner.status.borrow();
        if status.last_log > 0 { Some(epoch(status.term)) } else { self.inner.followed }
    }

    /// Whether this node stopped because its disk failed. Once the disk works again, a restart fixes that.
    pub fn disk_failed(&self) -> bool {
        self.inner.halted.is_of_disk()
    }

    /// Why consensus stopped on this node, if it did.
    fn halted(&self) -> Option<String> {
        halted(&self.inner.halted, &self.inner.raft.metrics().borrow_watched().running_state)
    }

    fn why(&self, fatal: &dyn fmt::Display) -> String {
        self.inner.halted.get().map_or_else(|| fatal.to_string(), str::to_owned)
    }

    fn me(&self) -> NodeId {
        self.inner.config.node
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("node", &self.inner.config.node).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}
