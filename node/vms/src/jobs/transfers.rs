//! Merges and moves. While their data is copied, reconcile goes on, and interrupts them if it needs the disks.

use super::{
    JobError, Jobs, Result,
    queue::{Job, Place, Work},
};
use std::{path::Path, time::Duration};
use tokio_util::sync::CancellationToken;
use waifud_common::retry::backoff;
use waifud_consensus::state::{BySubject, EventQuery, ReadError, SubjectKey, View};
use waifud_model::{change::VmChange, command::Actor, event::Change, ids::VmId, name::PoolName, storage::DiskSet};
use waifud_storage::volumes::{GuestStep, Merge, NewDisk, VolumeError, Which, is_on_ceph};
use waifud_tasks::Kind;

/// The first and the longest pause between two looks at a guest's job.
const FIRST_LOOK: Duration = Duration::from_millis(20);
const LAST_LOOK: Duration = Duration::from_secs(1);

/// How many of a VM's last events are searched for the request of a move.
const EVENTS_SEARCHED: u32 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transferred {
    Nothing,
    One,
    Interrupted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Merging {
    Usual,
    /// After each round for a replica. It leaves no task in the list, and does not wait for a backup.
    Routine,
}

/// Data that goes from one file or device to another, which then takes its place.
struct Transfer<'a, F> {
    from: &'a Path,
    to: &'a Path,
    /// How a guest that has it open copies it.
    step: GuestStep,
    /// How it is copied otherwise.
    closed: F,
}

impl Jobs {
    /// Records how the last step of a guest has ended. The caller has locked the disks, and no transfer runs.
    pub(crate) async fn settle(&self, vm: VmId) -> Result<()> {
        if self.pools.is_unsettled(vm).await? {
            self.hypervisor.end_block_job(vm, false).await?;
            self.pools.settle(vm, &self.hypervisor.open_files(vm).await?).await?;
            self.queue(vm).need_upkeep();
        }
        Ok(())
    }

    /// Frees what deleted snapshots have left. After a merge has failed it does the others, and then returns that error.
    pub(crate) async fn merge_all(&self, vm: VmId, how: Merging) -> Result<Transferred> {
        let mut failed = Vec::new();
        let mut result = Ok(Transferred::Nothing);
        loop {
            let disks = self.queue(vm).start(Work::Change).await;
            self.record(vm).await?;
            self.settle(vm).await?;
            let is_read = how == Merging::Routine && self.queue(vm).state().has(Work::Backup);
            let next = if is_read {
                self.pools.tidy_beside_reader(vm, &failed).await
            } else {
                self.pools.tidy(vm, &failed).await
            };
            let Some(merge) = next? else { return result };
            match self.merge(vm, disks, &merge, how).await {
                Ok(Transferred::One | Transferred::Nothing) => {}
                end @ (Ok(Transferred::Interrupted) | Err(JobError::Cancelled)) => return end,
                Err(error) => {
                    result = result.and(Err(JobError::Merge(Box::new(error))));
                    failed.push(merge);
                }
            }
        }
    }

    /// Takes the covers off the disks of a VM that has not moved after all. The VM may be deleted or replaced by now.
    pub(crate) async fn merge_covers(&self, vm: VmId) -> Result<()> {
        while !self.pools.covers(vm).await?.is_empty() {
            self.hypervisor.end_migration(vm).await?;
            let disks = self.queue(vm).start(Work::Change).await;
            self.settle(vm).await?;
            if let Some(merge) = self.pools.covers(vm).await?.pop() {
                self.merge(vm, disks, &merge, Merging::Usual).await?;
            }
        }
        Ok(())
    }

    async fn merge(&self, vm: VmId, disks: Place, merge: &Merge, how: Merging) -> Result<Transferred> {
        self.pools.check_room_to_merge(merge).await?;
        let job = self.begin(vm, Kind::Merge, format!("two files in pool {}", merge.pool), None);
        let closed = self.pools.merge_closed(vm, merge);
        let transfer = Transfer { from: &merge.top, to: &merge.base, step: GuestStep::Commit(merge.clone()), closed };
        let merged = self.transfer(&job, disks, transfer).await;
        if how == Merging::Routine {
            job.task.forget();
        }
        finish(&job, merged)
    }

    /// Moves one disk that is not in the pool that the record names.
    pub(crate) async fn move_one(&self, vm: VmId) -> Result<Transferred> {
        let queue = self.queue(vm);
        let disks = queue.start(Work::Change).await;
        self.settle(vm).await?;
        let mut places = self.pools.places(vm).await?;
        let misplaced = Which::all(&DiskSet::of(&self.record(vm).await?)).into_iter().find_map(|(which, to, size)| {
            places.remove(&which).filter(|from| *from != to).map(|from| (which, from, to, size))
        });
        let Some((which, from, to, size)) = misplaced else { return Ok(Transferred::Nothing) };
        if from.is_outside() {
            // A disk in a pool that is larger than its record would keep the VM from starting.
            let real = self.pools.size(vm, &which).await?;
            if real > size {
                return Err(JobError::Enlarged(real));
            }
        }
        let detail = format!("disk {} from {from} to {to}", which.label());
        let job = self.begin(vm, Kind::Move, detail, self.consensus.read(move |view| mover(view, vm)).await?);
        job.task.set_undo(match which.name() {
            None => VmChange { pool: Some(from), ..VmChange::default() },
            Some(name) => VmChange { disk_pools: [(name.clone(), from)].into(), ..VmChange::default() },
        });
        finish(&job, self.move_disk(&job, disks, &which, &to).await)
    }

    async fn move_disk(&self, job: &Job, disks: Place, which: &Which, to: &PoolName) -> Result<Transferred> {
        let vm = job.vm;
        let begun = self.pools.begin_move(vm, which, to).await?;
        job.queue.state().moving = Some((which.clone(), to.clone()));
        let closed = self.pools.copy_closed(&begun);
        let transfer = Transfer { from: &begun.from, to: &begun.to.path, step: begun.step(), closed };
        let moved = self.transfer(job, disks, transfer).await;
        job.queue.state().moving = None;
        // One of the two copies is not needed now, and may fill its pool.
        let _disks = job.queue.start(Work::Change).await;
        self.settle(vm).await?;
        self.pools.drop_copies(vm).await?;
        self.wake(vm);
        if matches!(moved, Ok(Transferred::Interrupted)) && NewDisk::of(&self.record(vm).await?, which).pool != *to {
            job.task.cancel();
        }
        moved
    }

    /// A guest that goes off meanwhile only interrupts it.
    async fn transfer<F>(&self, job: &Job, disks: Place, transfer: Transfer<'_, F>) -> Result<Transferred>
    where
        F: Future<Output = std::result::Result<(), VolumeError>>,
    {
        let is_open = self.hypervisor.open_files(job.vm).await?.contains(transfer.from);
        let result = self.copy_and_switch(job, disks, transfer, is_open).await;
        let is_broken_off = is_open && matches!(result, Err(JobError::BrokenOff | JobError::Hypervisor(_)));
        if is_broken_off && self.hypervisor.open_files(job.vm).await.is_ok_and(|open| open.is_empty()) {
            return Ok(Transferred::Interrupted);
        }
        result
    }

    async fn copy_and_switch<F>(
        &self,
        job: &Job,
        disks: Place,
        transfer: Transfer<'_, F>,
        is_open: bool,
    ) -> Result<Transferred>
    where
        F: Future<Output = std::result::Result<(), VolumeError>>,
    {
        let Transfer { from, to, step, closed } = transfer;
        let vm = job.vm;
        if is_open {
            self.hypervisor.begin_step(vm, step).await?;
        }
        let interrupt = CancellationToken::new();
        job.queue.state().interrupt = interrupt.clone();
        let running = job.queue.start(Work::Transfer).await;
        drop(disks);
        let copy = async {
            let needs_pivot = if is_open { self.follow(job).await? } else { closed.await.map(|()| false)? };
            Ok::<_, JobError>((job.queue.start(Work::Change).await, needs_pivot))
        };
        let copied = interrupt.run_until_cancelled(job.task.cancellable(copy)).await;
        drop(running);
        // After a failure, reconcile's next pass ends the guest's job.
        self.wake(vm);
        let Some((_disks, needs_pivot)) = copied.transpose()?.transpose()? else {
            return Ok(Transferred::Interrupted);
        };
        if !is_open {
            self.pools.settle(vm, &[to.to_owned()].into()).await?;
            return Ok(Transferred::One);
        }
        // The target is a client of its own.
        if is_on_ceph(to) {
            self.pools.register(vm, &[to.to_owned()].into()).await?;
        }
        let finish = async {
            self.hypervisor.end_block_job(vm, true).await?;
            let open = self.hypervisor.open_files(vm).await?;
            self.pools.settle(vm, &open).await?;
            if open.contains(to) && !open.contains(from) { Ok(()) } else { Err(JobError::BrokenOff) }
        };
        // After a power cut the guest starts from the old file until the new one is recorded, so it must not write in between.
        if needs_pivot { self.paused(vm, finish).await } else { finish.await }.map(|()| Transferred::One)
    }

    /// Waits until the guest's job has ended, or needs a pivot to end.
    async fn follow(&self, job: &Job) -> Result<bool> {
        let mut looks = 0;
        while let Some(running) = self.hypervisor.block_job(job.vm).await? {
            if running.is_ready {
                return Ok(true);
            }
            job.task.progress(running.done, Some(running.total));
            looks += 1;
            tokio::time::sleep(backoff(FIRST_LOOK, LAST_LOOK, looks)).await;
        }
        Ok(false)
    }
}

/// Ends the task of a transfer. An interrupted one has no result.
fn finish(job: &Job, result: Result<Transferred>) -> Result<Transferred> {
    if !matches!(result, Ok(Transferred::Interrupted)) {
        return job.task.finish(result);
    }
    if !job.task.is_cancelled() {
        job.task.log("the VM was stopped or changed; this work begins again as a new task");
    }
    result
}

/// Who last changed the pool of one of a VM's disks.
fn mover(view: &View<'_>, vm: VmId) -> std::result::Result<Option<Actor>, ReadError> {
    let query =
        EventQuery { subject: Some(BySubject::Keys(vec![SubjectKey::Vm(vm)])), ..EventQuery::last(EVENTS_SEARCHED) };
    let is_move = |change: &Change| change.field == "pool" || change.field.starts_with("disk_pools");
    Ok(view.events(&query)?.into_iter().rfind(|event| event.changes.iter().any(is_move)).map(|event| event.actor))
}
