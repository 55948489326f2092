//! The long jobs of this node's VMs: snapshots, merges, moves and copies. They need no quorum.
//!
//! libvirt locks such jobs against each other, so each VM has a queue. The storage decides what happens to files, and the
//! hypervisor does it for running guests. No state of a job is stored here: after a crash, the storage learns from the files
//! that the guest has open how far a step got, and merges and moves begin again.
//!
//! ```text
//!   API ────► requests ─┐            ┌─► snapshots ─► freeze
//!                       ├─► queue ───┤
//!   timer ──► upkeep ───┘      ▲     └─► transfers (merge, move)
//!   backups ───► reading ──────┤
//!          └───► checkpoints ──┤
//!   other nodes ► moves ───────┤
//!   reconcile ─────────────────┴─► removal; `import` for an import or a release
//! ```
//!
//! A copy, a restore and an import from files write the disks first, then wait for a quorum and record the VM
//! (`ops/vm_with_disks.rs`). They delete the disks unless the cluster has recorded the VM, or may have. An import from libvirt
//! records the VM first; its disks stay where they are, in the pool `outside` (`model::import`).

mod checkpoints;
mod export;
pub(crate) mod firmware;
mod for_reconcile;
mod freeze;
pub mod note_dir;
pub(crate) mod queue;
mod reading;
mod removal;
mod requests;
mod retention;
pub(crate) mod snapshots;
pub(crate) mod transfers;
mod upkeep;
pub(crate) mod wake_set;

use crate::{
    ahead::Notes,
    failover::{fencing::InShared, ownership::KnownOwnership},
    leases::Leases,
    moves::MoveNotes,
    reconcile::Proposer,
};
pub use firmware::Pair;
use parking_lot::Mutex;
pub use queue::Problem;
use queue::{Job, Queue};
use rand::random;
pub(crate) use reading::Moment;
pub use removal::why_undeletable;
pub use retention::SAFETY_KEPT_FOR;
pub use snapshots::Wanted;
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::{Semaphore, watch};
use waifud_consensus::{Handle, ReadError};
use waifud_control::ports::Observer;
use waifud_hypervisor::{FullHypervisor, HypervisorError};
use waifud_model::{
    command::{Actor, Command},
    ids::VmId,
    name::{DiskName, SnapshotName},
    size::ByteSize,
    storage::{CHAINED_SNAPSHOTS_MAX, StorageCommand, StorageEvent},
    vm::{Phase, Vm},
};
use waifud_net::GuestNetwork;
use waifud_storage::volumes::{CHAIN_MAX, Departure, Pools, VolumeError};
use waifud_tasks::{Cancelled, Kind, Object, Task, Tasks};
use wake_set::WakeSet;

pub(crate) type Result<T> = std::result::Result<T, JobError>;

#[derive(Debug, thiserror::Error)]
pub enum JobError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Hypervisor(#[from] HypervisorError),
    #[error(transparent)]
    State(#[from] ReadError),
    #[error("could not use {}", .0.display())]
    File(PathBuf, #[source] io::Error),
    #[error("its disks do not answer")]
    DisksHang,
    #[error("the task was cancelled")]
    Cancelled,
    #[error("the VM is being deleted, or has moved to another node")]
    Deleted,
    #[error("the VM does not have all its disks. `waifuctl show` says whether they are still being made, or are lost")]
    NotReady,
    #[error(
        "it would lack the disk {0}, which the guest has but the cluster's state does not record. Stop the VM, find the \
         disk with waifuctl disk list --unclaimed, and attach it with waifuctl disk attach"
    )]
    Unrecorded(DiskName),
    #[error("there is a snapshot {0} already")]
    NameTaken(SnapshotName),
    #[error("a snapshot that cannot be listed now may be called {0}")]
    NameUnsure(SnapshotName, #[source] VolumeError),
    #[error("the snapshot is being restored")]
    BeingRestored,
    #[error("a VM can have {CHAINED_SNAPSHOTS_MAX} snapshots in a pool without ZFS or reflinks")]
    TooMany,
    #[error("a VM with a replica can have {CHAINED_SNAPSHOTS_MAX} snapshots, unless it is on ZFS")]
    TooManyForReplica,
    #[error("the guest stopped copying its disk, probably because a write failed")]
    BrokenOff,
    #[error("could not merge two files of a disk")]
    Merge(#[source] Box<Self>),
    #[error(
        "a disk has reached the limit of {CHAIN_MAX} files, because merges fail; deleting snapshots does not help: {0}"
    )]
    Unmerged(String),
    #[error("libvirt's domain {0} has the name or the UUID that the VM would get; rename or undefine it with virsh")]
    DomainInTheWay(String),
    #[error("the disk was enlarged to {0} outside waifud; give it that size with waifuctl resize or disk grow")]
    Enlarged(ByteSize),
    #[error(transparent)]
    Image(#[from] waifud_storage::images::ImageError),
    #[error(transparent)]
    Network(#[from] waifud_net::NetworkError),
    #[error(transparent)]
    Propose(#[from] crate::reconcile::ProposeFailure),
    #[error("{0}")]
    Sync(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Move(#[from] crate::moves::MoveError),
    #[error(transparent)]
    Replica(#[from] crate::replicas::ReplicaError),
}

impl From<Cancelled> for JobError {
    fn from(_: Cancelled) -> Self {
        Self::Cancelled
    }
}

/// Works on a file of the host, where that may wait for a disk.
pub(crate) async fn on_file<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let file = path.clone();
    let done = tokio::task::spawn_blocking(move || work(&file)).await;
    done.unwrap_or_else(|error| Err(error.into())).map_err(|error| JobError::File(path, error))
}

#[derive(Debug)]
pub struct Jobs {
    pub pools: Arc<Pools>,
    pub hypervisor: Arc<dyn FullHypervisor>,
    pub(crate) network: Arc<dyn GuestNetwork>,
    pub(crate) consensus: Handle,
    pub proposer: Arc<dyn Proposer>,
    pub notes: Arc<Notes>,
    pub tasks: Tasks,
    /// A directory with an empty file for each guest that may be frozen.
    frozen: PathBuf,
    pub moves: MoveNotes,
    pub(crate) leases: Leases,
    pub(crate) observer: Arc<dyn Observer>,
    /// The VMs for whose replicas this node may have a part.
    pub(crate) replicas: WakeSet,
    /// Why the last work on a VM's replica has failed.
    replica_problems: Mutex<BTreeMap<VmId, String>>,
    pub(crate) ownership: KnownOwnership,
    pub(crate) in_shared: Mutex<BTreeMap<VmId, InShared>>,
    pub(crate) queues: Mutex<BTreeMap<VmId, Arc<Queue>>>,
    scheduled: Semaphore,
    /// Changes when a VM may need upkeep.
    due: watch::Sender<()>,
    /// The VMs that reconcile has to look at.
    changed: WakeSet,
}

impl Jobs {
    #[expect(clippy::too_many_arguments, reason = "it is called once, with all that jobs use")]
    pub fn new(
        pools: Arc<Pools>,
        hypervisor: Arc<dyn FullHypervisor>,
        network: Arc<dyn GuestNetwork>,
        consensus: Handle,
        proposer: Arc<dyn Proposer>,
        notes: Arc<Notes>,
        tasks: Tasks,
        frozen: PathBuf,
        moves: MoveNotes,
        leases: Leases,
        observer: Arc<dyn Observer>,
    ) -> Self {
        let changed = WakeSet::default();
        moves.vms().into_iter().for_each(|vm| changed.wake(vm));
        Self {
            pools,
            hypervisor,
            network,
            consensus,
            proposer,
            notes,
            tasks,
            frozen,
            moves,
            leases,
            observer,
            replicas: WakeSet::default(),
            replica_problems: Mutex::default(),
            ownership: KnownOwnership::default(),
            in_shared: Mutex::default(),
            queues: Mutex::default(),
            scheduled: Semaphore::new(upkeep::SCHEDULED_AT_ONCE),
            due: watch::Sender::default(),
            changed,
        }
    }

    /// Why the last upkeep of a VM failed. A change of its record may have mended anything but a merge.
    pub fn problem_of(&self, vm: &Vm) -> Option<Problem> {
        let queue = self.queue(vm.id);
        let state = queue.state();
        state.problem.clone().filter(|problem| problem.is_merge || state.generation == Some(vm.generation))
    }

    /// Why the last round for the replica of a VM has failed.
    pub fn replica_problem(&self, vm: VmId) -> Option<String> {
        self.replica_problems.lock().get(&vm).cloned()
    }

    /// Returns the problem before.
    pub(crate) fn set_replica_problem(&self, vm: VmId, problem: Option<String>) -> Option<String> {
        let mut all = self.replica_problems.lock();
        match problem {
            Some(problem) => all.insert(vm, problem),
            None => all.remove(&vm),
        }
    }

    /// The copies that moves have left here, and that expire by themselves.
    pub async fn expendable_copies(&self) -> Result<Vec<Departure>> {
        let mut all = self.pools.departures().await?;
        let is_in_use = |copy: &Departure| {
            self.moves.of(copy.vm).is_some_and(|note| note.id == copy.id || note.base == Some(copy.id))
        };
        all.retain(|copy| !copy.has_snapshots && !is_in_use(copy));
        Ok(all)
    }

    /// Whether a VM has a move that this node has not given up.
    pub fn is_moving(&self, vm: &Vm) -> bool {
        vm.moves.current.as_ref().is_some_and(|current| !self.moves.is_given_up(vm.id, current.id))
    }

    /// Makes this node's state survive a power cut, before something is done that only that state justifies.
    pub(crate) async fn sync_state(&self) -> Result<()> {
        self.consensus.sync().await.map_err(|error| JobError::Sync(error.into()))
    }

    /// Keeps reconcile and the jobs away from the files of a VM while the result exists.
    pub async fn exclusive(&self, vm: VmId) -> impl Send + use<> {
        self.queue(vm).exclusive().await
    }

    /// Lets reconcile look at all VMs, because a pool has changed.
    pub fn wake_all(&self) {
        self.queues.lock().keys().for_each(|vm| self.wake(*vm));
    }

    pub(crate) fn wake(&self, vm: VmId) {
        self.changed.wake(vm);
    }

    pub(crate) fn queue(&self, vm: VmId) -> Arc<Queue> {
        Arc::clone(self.queues.lock().entry(vm).or_insert_with(|| Queue::new(self.due.clone())))
    }

    pub(crate) fn begin(&self, vm: VmId, kind: Kind, detail: impl Into<String>, by: Option<Actor>) -> Job {
        self.job(vm, &self.tasks.begin(kind, Object::Vm(vm), detail, by))
    }

    pub(crate) fn job(&self, vm: VmId, task: &Task) -> Job {
        Job { vm, queue: self.queue(vm), task: task.clone() }
    }

    pub(crate) async fn record(&self, vm: VmId) -> Result<Vm> {
        let notes = Arc::clone(&self.notes);
        self.consensus
            .read(move |view| view.vm(vm)?.map_or(Ok(None), |record| notes.as_here(view, record)))
            .await?
            .filter(|vm| vm.phase == Phase::Live)
            .ok_or(JobError::Deleted)
    }

    /// Logs a message, and records it as an event if there is a quorum.
    pub(crate) fn report(&self, vm: VmId, message: String) {
        tracing::warn!(%vm, "{message}");
        let proposer = Arc::clone(&self.proposer);
        tokio::spawn(async move {
            let command = Command::Storage(StorageCommand::Record { vm, event: StorageEvent::Notice(message) });
            if let Err(error) = proposer.propose(&format!("storage/{}", random::<u64>()), command).await {
                tracing::info!(%vm, %error, "could not record an event");
            }
        });
    }
}
