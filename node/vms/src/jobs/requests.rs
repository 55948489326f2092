//! The jobs that users ask for. Callers must not drop them half-way; `task cancel` ends them at a safe point.

use super::{
    Jobs, Result,
    queue::{Job, Place, Work},
    snapshots::Wanted,
};
use crate::moves::AGAIN;
use std::{fs::File, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_model::{
    command::Actor,
    ids::{SnapshotId, VmId},
    name::SnapshotName,
    storage::DiskSet,
    vm::{Desired, Vm},
};
use waifud_storage::volumes::{Snapshot, SnapshotKind, Volumes as _};
use waifud_tasks::{Kind, Task};

/// After this time a request goes on, because the end of a move may wait for the room that deleting a snapshot frees.
const MOVE_ENDS_WITHIN: Duration = Duration::from_secs(20);

/// Without a quorum, an update has no end.
const UPDATE_ENDS_WITHIN: Duration = Duration::from_hours(1);

/// Whether an app runs a new stack that has not passed yet. The update of a stopped one does not go on, so nothing waits for it.
pub(super) fn is_trying_update(vm: &Vm) -> bool {
    vm.open_update().is_some() && vm.desired == Desired::Running
}

impl Jobs {
    /// Takes a snapshot, unless the VM has one with this id.
    pub async fn create_snapshot(
        &self,
        vm: VmId,
        by: Actor,
        id: SnapshotId,
        name: Option<SnapshotName>,
    ) -> Result<Snapshot> {
        self.take_for(vm, by, Wanted { id, name, kind: SnapshotKind::Manual }).await
    }

    /// Takes a snapshot that expires like the one before a restore.
    pub async fn create_safety_snapshot(&self, vm: VmId, by: Actor) -> Result<Snapshot> {
        let run_time = self.pools.deleted().count_run_time()?;
        self.take_for(vm, by, Wanted::new(SnapshotKind::Safety { run_time })).await
    }

    async fn take_for(&self, vm: VmId, by: Actor, wanted: Wanted) -> Result<Snapshot> {
        let job = self.begin(vm, Kind::Snapshot, "create", Some(by));
        let taken = async {
            if wanted.kind == SnapshotKind::Manual {
                self.await_update(&job).await?;
            }
            self.in_turn(&job, self.take(&job, wanted)).await
        };
        job.task.finish(taken.await)
    }

    /// Deletes a snapshot. Its space is freed afterwards.
    pub async fn delete_snapshot(&self, vm: VmId, by: Actor, id: SnapshotId) -> Result<()> {
        let job = self.begin(vm, Kind::Snapshot, "delete", Some(by));
        job.task.finish(self.in_turn(&job, self.remove(&job, id)).await)
    }

    pub async fn keep_snapshot(&self, vm: VmId, by: Actor, id: SnapshotId) -> Result<Snapshot> {
        let job = self.begin(vm, Kind::Snapshot, "keep", Some(by));
        job.task.finish(self.in_turn(&job, self.make_manual(&job, id)).await)
    }

    pub async fn note_snapshot(&self, vm: VmId, by: Actor, id: SnapshotId, note: String) -> Result<Snapshot> {
        let job = self.begin(vm, Kind::Snapshot, "note", Some(by));
        job.task.finish(self.in_turn(&job, self.set_note(&job, id, note)).await)
    }

    /// Keeps a snapshot from being deleted while its restore is proposed.
    pub async fn pin(&self, vm: &Vm, id: SnapshotId) -> Result<()> {
        let queue = self.queue(vm.id);
        let _place = queue.start(Work::Pin).await;
        queue.state().pinned = Some((id, Instant::now(), vm.disk_life));
        Ok(self.pools.snapshot(vm.id, id).await.map(drop)?)
    }

    /// Creates the disks of a new VM from a snapshot, or from the VM as it is.
    pub async fn copy(&self, task: &Task, vm: VmId, from: Option<SnapshotId>, to: VmId) -> Result<DiskSet> {
        let job = self.job(vm, task);
        let copy = async {
            let snapshot = self.source(&job, from).await?;
            job.task.cancellable(self.pools.copy_snapshot(vm, &snapshot, to)).await??;
            Ok(snapshot.disks)
        };
        if from.is_none() {
            self.await_update(&job).await?;
        }
        let copied = self.in_turn(&job, copy).await;
        if copied.is_err() {
            self.pools.remove(to).await?;
        }
        copied
    }

    /// The root disk of a snapshot, or of the VM as it is, in a qcow2 file without a name.
    pub async fn export(&self, task: &Task, vm: VmId, from: Option<SnapshotId>) -> Result<File> {
        let job = self.job(vm, task);
        let export = async {
            let snapshot = self.source(&job, from).await?;
            Ok(job.task.cancellable(self.pools.export(vm, &snapshot)).await??.into_file())
        };
        if from.is_none() {
            self.await_update(&job).await?;
        }
        self.in_turn(&job, export).await
    }

    pub async fn source(&self, job: &Job, id: Option<SnapshotId>) -> Result<Snapshot> {
        match id {
            Some(id) => Ok(self.pools.snapshot(job.vm, id).await?),
            None => self.take(job, Wanted::new(SnapshotKind::Temporary)).await,
        }
    }

    /// Waits while an app tries a new stack, whose data may be damaged and then discarded. The caller has no place in the
    /// queue yet, because a rollback needs one. Returns false if it has waited in vain.
    pub(super) async fn await_update(&self, job: &Job) -> Result<bool> {
        let until = Instant::now() + UPDATE_ENDS_WITHIN;
        while is_trying_update(&self.record(job.vm).await?) && Instant::now() < until {
            job.task.log("waiting for the end of the app's update");
            job.task.cancellable(sleep(AGAIN)).await?;
        }
        Ok(Instant::now() < until)
    }

    /// Waits for a request's turn. It lets the end of a move go first: the record shows that a move is undone before its source
    /// has the disks back.
    pub(super) async fn turn(&self, job: &Job) -> Result<Place> {
        let until = Instant::now() + MOVE_ENDS_WITHIN;
        loop {
            let turn = job.start(Work::Job).await?;
            let is_ending = self.moves.of(job.vm).is_some()
                && self.record(job.vm).await.is_ok_and(|record| record.moves.current.is_none());
            if !is_ending || Instant::now() >= until {
                return Ok(turn);
            }
            drop(turn);
            job.task.cancellable(sleep(AGAIN / 10)).await?;
        }
    }

    async fn in_turn<T>(&self, job: &Job, work: impl Future<Output = Result<T>>) -> Result<T> {
        let _turn = self.turn(job).await?;
        let done = work.await;
        job.queue.state().rests_until = None;
        job.queue.need_upkeep();
        done
    }
}
