//! The queue of one VM, and the locks that its jobs share with reconcile.

use super::{JobError, Result};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::{
    sync::{Mutex as Turn, OwnedMutexGuard},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use waifud_common::{
    clock::{Clock as _, SystemClock},
    mutex::lock,
};
use waifud_model::{
    command::Actor,
    ids::{Generation, SnapshotId, TaskId, VmId},
    name::PoolName,
    size::ByteSize,
    time::Timestamp,
};
use waifud_storage::volumes::Which;

/// A job that runs or waits.
#[derive(Debug, Clone)]
pub(crate) struct JobInfo {
    pub(crate) id: TaskId,
    pub(crate) vm: VmId,
    pub(crate) kind: &'static str,
    pub(crate) detail: String,
    pub(crate) since: Timestamp,
    pub(crate) by: Option<Actor>,
    /// The bytes that are done, and all bytes.
    pub(crate) progress: Option<(ByteSize, ByteSize)>,
    /// The disk that it moves, with its present and its new pool.
    pub(crate) moves: Option<(Which, PoolName, PoolName)>,
    pub(crate) cancel: CancellationToken,
}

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
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) jobs: Vec<JobInfo>,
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

impl Queue {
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

/// A job, which is listed until this is dropped.
#[derive(Debug)]
pub(crate) struct Job {
    pub(super) vm: VmId,
    pub(super) queue: Arc<Queue>,
    id: TaskId,
    pub(crate) cancel: CancellationToken,
}

impl Job {
    pub(super) fn new(queue: Arc<Queue>, vm: VmId, kind: &'static str, detail: String) -> Self {
        let job = Self { vm, queue, id: TaskId::from_random(rand::random()), cancel: CancellationToken::new() };
        let info = JobInfo {
            id: job.id,
            vm,
            kind,
            detail,
            since: SystemClock.now(),
            by: None,
            progress: None,
            moves: None,
            cancel: job.cancel.clone(),
        };
        job.queue.state().jobs.push(info);
        job
    }

    /// Notes who asked for it.
    pub(super) fn by(self, actor: Actor) -> Self {
        self.update(|info| info.by = Some(actor));
        self
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut JobInfo)) {
        if let Some(info) = self.queue.state().jobs.iter_mut().find(|info| info.id == self.id) {
            change(info);
        }
    }

    /// Waits for a part of the job that may be given up at any point.
    pub(crate) async fn cancellable<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        self.cancel.run_until_cancelled(work).await.ok_or(JobError::Cancelled)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.queue.state().jobs.retain(|info| info.id != self.id);
    }
}
