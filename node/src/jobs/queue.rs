//! The queue of one VM, and the locks that its jobs share with reconcile.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    sync::{Mutex as Turn, OwnedMutexGuard, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use waifud_common::mutex::lock;
use waifud_model::{
    ids::{Generation, SnapshotId, VmId},
    name::PoolName,
};
use waifud_storage::volumes::Which;
use waifud_tasks::Task;

/// Why the upkeep of a VM has failed.
#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) cause: String,
    /// False for a scheduled snapshot or a move.
    pub(crate) is_merge: bool,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Held by the job that runs. The others get it in the order in which they came.
    pub(super) turn: Turn<()>,
    /// Held by reconcile during a pass, and by a job while it changes which files the disks are.
    pub(super) disks: Arc<Turn<()>>,
    /// Held by a merge or move while it copies data.
    pub(super) transfer: Turn<()>,
    /// Held by a backup while it reads a snapshot, whose files must then stay as they are.
    pub(super) reading: Arc<Turn<()>>,
    /// The snapshot whose restore is being proposed: since when, and for which life of the VM.
    pub(super) pinned: Turn<Option<(SnapshotId, Instant, u32)>>,
    state: Mutex<State>,
    due: watch::Sender<()>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The disk that is being moved, and its new pool.
    pub(super) moving: Option<(Which, PoolName)>,
    /// Stops the merge or move.
    pub(super) interrupt: CancellationToken,
    pub(super) job_ran: bool,
    /// The generation that reconcile has seen last; none if it has not seen the VM as a live one of this node.
    pub(super) generation: Option<Generation>,
    pub(super) is_paused_for_room: bool,
    pub(super) needs_upkeep: bool,
    pub(super) in_upkeep: bool,
    /// There is no upkeep before this time, unless the VM is changed.
    pub(super) rests_until: Option<Instant>,
    pub(super) problem: Option<Problem>,
    /// When the domain that the VM takes over was last asked to shut down.
    pub(super) asked_domain: Option<Instant>,
}

impl State {
    /// How long until upkeep may start; none if it is not needed. Only VMs that reconcile has seen count, because it
    /// knows when this node may act on its state.
    pub(super) fn upkeep_in(&self, now: Instant, may_be_frozen: bool) -> Option<Duration> {
        let rest = self.rests_until.filter(|_| !may_be_frozen).map_or(Duration::ZERO, |until| until - now);
        (self.generation.is_some() && !self.in_upkeep && (self.needs_upkeep || may_be_frozen)).then_some(rest)
    }
}

impl Queue {
    pub(super) fn new(due: watch::Sender<()>) -> Arc<Self> {
        Arc::new(Self { due, ..Self::default() })
    }

    pub(super) fn need_upkeep(&self) {
        self.state().needs_upkeep = true;
        self.due.send_replace(());
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Waits for the end of reconcile's pass, and prevents the next one.
    pub(super) async fn lock_disks(&self) -> OwnedMutexGuard<()> {
        let guard = Arc::clone(&self.disks).lock_owned().await;
        self.state().job_ran = true;
        guard
    }
}

/// A task in the queue of a VM.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) vm: VmId,
    pub(super) queue: Arc<Queue>,
    pub(super) task: Task,
}
