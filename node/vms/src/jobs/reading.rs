//! Lends a backup a snapshot of a VM. Meanwhile the VM's queue is free, so a slow target delays only merges and moves.

use super::{
    JobError, Jobs, Result,
    queue::{Job, Place, Work},
    requests::is_trying_update,
    snapshots::Wanted,
};
use waifud_common::causes::chain;
use waifud_model::{digest::Sha256, ids::VmId, name::TargetName, vm::Vm};
use waifud_storage::volumes::{Snapshot, SnapshotDisk, SnapshotKind, Which};
use waifud_tasks::Task;

#[derive(Debug)]
pub(crate) struct Moment {
    pub vm: Vm,
    pub snapshot: Snapshot,
    pub disks: Vec<SnapshotDisk>,
    /// The backup that the changes of the disks refer to.
    pub parent: Option<Sha256>,
    pub variables: Vec<u8>,
}

impl Jobs {
    /// Whether reconcile has seen the VM as one of this node. Before that, this node may not act on its state.
    pub(crate) fn has_seen(&self, vm: VmId) -> bool {
        self.queue(vm).state().generation.is_some()
    }

    /// Refuses a VM with a disk that no user has taken from it, but that its record lacks. Only a state that was put back
    /// before this node kept [notes](crate::ahead) leads to that.
    async fn check_recorded(&self, id: VmId) -> Result<()> {
        let places = self.pools.places(id).await?;
        let vm = self.record(id).await?;
        for which in places.into_keys() {
            let Which::Data(disk) = which else { continue };
            let replaced = vm.history.replaced.iter().flat_map(|set| &set.data);
            let mut known = vm.spec.hardware.disks.iter().chain(&vm.history.detached).chain(replaced);
            let name = disk.name.clone();
            if !known.any(|known| disk == known.into())
                && !self.consensus.read(move |view| view.was_disk_removed(id, &disk.name, disk.born)).await?
            {
                return Err(JobError::Unrecorded(name));
            }
        }
        Ok(())
    }

    /// Backups or exports that follow each other would otherwise leave no time for merges.
    pub(crate) async fn merge_before_reading(&self, job: &Job) {
        let is_read = job.queue.state().has(Work::Round);
        if !is_read && let Err(error) = self.expire_and_merge(job.vm).await {
            tracing::warn!(vm = %job.vm, error = chain(&error), "could not merge before a backup or an export");
        }
    }

    /// Takes a temporary snapshot and opens its disks. It stays until the place is dropped.
    pub(crate) async fn lend(&self, vm: VmId, target: &TargetName, task: &Task) -> Result<(Moment, Place)> {
        let job = &self.job(vm, task);
        let (lease, turn, snapshot, record) = loop {
            let has_ended = self.await_update(job).await?;
            let lease = job.start(Work::Backup).await?;
            let turn = self.turn(job).await?;
            self.merge_before_reading(job).await;
            self.check_recorded(job.vm).await?;
            let snapshot = self.take(job, Wanted::new(SnapshotKind::Temporary)).await?;
            let record = self.record(vm).await?;
            // An update may have begun meanwhile, as when both have the same schedule.
            if !(has_ended && is_trying_update(&record)) {
                break (lease, turn, snapshot, record);
            }
        };
        let variables = self.pools.snapshot_variables(vm, &snapshot).await?;
        let (checkpoint, parent) = self.checkpoint(vm, target).await?.unzip();
        // Finding the changes may take minutes on ZFS and Ceph.
        drop(turn);
        let disks = task.cancellable(self.pools.open_snapshot(vm, &snapshot, checkpoint.as_ref())).await??;
        Ok((Moment { vm: record, snapshot, disks, parent, variables }, lease))
    }
}
