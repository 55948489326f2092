//! Takes and deletes snapshots.

use super::{
    JobError, Jobs, Problem, Result,
    queue::{Job, Place, Work},
};
use std::time::Duration;
use tokio::time::Instant;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{
    ids::{SnapshotId, VmId},
    name::SnapshotName,
    storage::{CHAINED_SNAPSHOTS_MAX, DiskSet},
    vm::Vm,
};
use waifud_storage::volumes::{NewDisk, Snapshot, SnapshotKind, VolumeError, Volumes as _, Which};

/// How long a snapshot waits for disks that are being created or replaced.
const READY_WITHIN: Duration = Duration::from_secs(30);
const READY_AGAIN: Duration = Duration::from_millis(200);
/// How long the proposal of a restore may take.
const PINNED_FOR: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Wanted {
    pub id: SnapshotId,
    pub name: Option<SnapshotName>,
    pub kind: SnapshotKind,
}

impl Wanted {
    pub(crate) fn new(kind: SnapshotKind) -> Self {
        Self { id: SnapshotId::from_random(rand::random()), name: None, kind }
    }

    /// The snapshot after `others`. Without a name, it is called by its kind and the time in UTC.
    pub fn after(self, others: &[Snapshot], disks: DiskSet) -> Result<Snapshot> {
        let Self { id, name, kind } = self;
        let at = SystemClock.now();
        let is_free = |name: &SnapshotName| others.iter().all(|other| other.name != *name);
        let word = match kind {
            SnapshotKind::Manual => "snap",
            SnapshotKind::Scheduled => "auto",
            SnapshotKind::Safety { .. } => "before",
            SnapshotKind::Temporary | SnapshotKind::Checkpoint { .. } => "copy",
            SnapshotKind::Point { .. } => "replica",
            SnapshotKind::LostWrites => "lost",
        };
        let time = jiff::Timestamp::from_millisecond(at.0.cast_signed()).unwrap_or_default().strftime("%Y%m%d-%H%M%S");
        let suffixes = [String::new()].into_iter().chain((2..others.len() + 2).map(|number| format!(".{number}")));
        let generated = suffixes.filter_map(|suffix| format!("{word}-{time}{suffix}").parse().ok()).find(is_free);
        let name = name.or(generated).ok_or(JobError::TooMany)?;
        if !is_free(&name) {
            return Err(JobError::NameTaken(name));
        }
        let number = others.last().map_or(1, |last| last.number + 1);
        Ok(Snapshot {
            id,
            name,
            number,
            at,
            kind,
            live: false,
            frozen: false,
            disks,
            note: String::new(),
            incomplete: false,
        })
    }
}

/// Whether such snapshots count towards [`CHAINED_SNAPSHOTS_MAX`].
const fn counts(kind: SnapshotKind) -> bool {
    matches!(kind, SnapshotKind::Manual | SnapshotKind::Scheduled)
}

impl Jobs {
    /// Takes a snapshot of the VM as it is.
    pub(crate) async fn take(&self, job: &Job, wanted: Wanted) -> Result<Snapshot> {
        self.take_replacing(job, wanted, 0).await
    }

    /// `expiring` snapshots will be deleted afterwards, so they do not count towards the limit.
    pub(crate) async fn take_replacing(&self, job: &Job, wanted: Wanted, expiring: usize) -> Result<Snapshot> {
        if self.record(job.vm).await?.spec.hardware.has_user_disks() {
            return Err(VolumeError::Outside.into());
        }
        let (_disks, vm) = job.task.cancellable(self.ready(job)).await??;
        let others = self.pools.snapshots(vm.id).await?;
        if let Some(repeated) = others.iter().find(|other| other.id == wanted.id && !other.incomplete) {
            return Ok(repeated.clone());
        }
        if let Some(name) = &wanted.name {
            let listed = self.pools.check_all_listed(vm.id, &others).await;
            listed.map_err(|error| JobError::NameUnsure(name.clone(), error))?;
        }
        for pool in self.pools.places(vm.id).await?.values() {
            if pool.is_outside() {
                return Err(VolumeError::Outside.into());
            }
            let status = self.pools.status(pool).await?;
            if wanted.kind == SnapshotKind::Scheduled {
                status.check_room(Default::default())?;
            }
        }
        if counts(wanted.kind) {
            self.check_count(vm.id, &others, expiring).await?;
        }
        self.wake(vm.id);
        match (self.capture(vm.id, wanted.after(&others, DiskSet::of(&vm))?).await, self.problem_of(&vm)) {
            (Err(JobError::Volume(VolumeError::LongChain(_))), Some(Problem { cause, is_merge: true })) => {
                Err(JobError::Unmerged(cause))
            }
            (taken, _) => taken.inspect(|snapshot| job.task.log(format!("took snapshot {}", snapshot.name))),
        }
    }

    /// The record of a VM, once it has its disks.
    pub(crate) async fn ready_record(&self, job: &Job) -> Result<Vm> {
        Ok(job.task.cancellable(self.ready(job)).await??.1)
    }

    /// Waits until the VM has the disks of its record, and no earlier root disk.
    async fn ready(&self, job: &Job) -> Result<(Place, Vm)> {
        let until = Instant::now() + READY_WITHIN;
        while Instant::now() < until {
            let guard = job.queue.start(Work::Change).await;
            let vm = self.record(job.vm).await?;
            let places = self.pools.places(vm.id).await?;
            if Which::all(&DiskSet::of(&vm)).iter().all(|(which, ..)| places.contains_key(which))
                && self.pools.disks(vm.id).await?.roots.range(..vm.disk_life).next().is_none()
            {
                return Ok((guard, vm));
            }
            drop(guard);
            tokio::time::sleep(READY_AGAIN).await;
        }
        Err(JobError::NotReady)
    }

    /// Takes a snapshot completely or not at all. The caller has locked the disks.
    pub(crate) async fn capture(&self, vm: VmId, mut snapshot: Snapshot) -> Result<Snapshot> {
        self.settle(vm).await?;
        let open = self.hypervisor.open_files(vm).await?;
        self.pools.check_closed(vm, &open).await?;
        snapshot.live = !open.is_empty();
        // A change of the firmware may still wait for the next start.
        if let Some(live) = self.hypervisor.find(vm).await?.and_then(|domain| domain.live) {
            snapshot.disks.firmware = live.firmware;
            snapshot.disks.secure_boot = live.extras.fixed.contains_key("secure_boot");
        }
        let taken = self.switch(vm, &mut snapshot).await;
        if taken.is_err() {
            self.pools.delete_snapshot(vm, snapshot.id).await?;
        }
        taken.map(|()| snapshot)
    }

    async fn switch(&self, vm: VmId, snapshot: &mut Snapshot) -> Result<()> {
        let mut prepared = self.pools.prepare_snapshot(vm, snapshot.disks.clone()).await?;
        // This is the last point before the guest itself is sent.
        if snapshot.live
            && snapshot.is_point()
            && self.moves.of(vm).is_some_and(|note| note.is_live && !self.moves.is_given_up(vm, note.id))
        {
            self.pools.add_covers(&mut prepared).await?;
        }
        snapshot.disks = prepared.disks.clone();
        let began = Instant::now();
        // A point is taken too often to freeze the guest. It has what a power cut would have left.
        let until = if snapshot.live && !snapshot.is_point() { self.freeze(vm).await? } else { None };
        snapshot.frozen = until.is_some();
        let moment = async {
            if let Some(step) = prepared.step()
                && snapshot.live
            {
                self.hypervisor.begin_step(vm, step).await?;
            }
            self.pools.capture(&prepared, snapshot).await?;
            // After the disks, so that the TPM has every key that they need.
            self.variables(vm, snapshot.disks.disk_life).await
        };
        let moment = async { if prepared.needs_pause() { self.paused(vm, moment).await } else { moment.await } };
        let (taken, frozen) = self.then_thaw(vm, until, moment).await;
        let variables = taken?;
        if !snapshot.is_point() {
            tracing::info!(%vm, name = %snapshot.name, frozen, pause_ms = began.elapsed().as_millis(), "took a snapshot");
        }
        if std::mem::replace(&mut snapshot.frozen, frozen) != frozen {
            self.pools.correct(&prepared, snapshot).await?;
        }
        Ok(self.pools.finish_snapshot(prepared, snapshot, Some(variables)).await?)
    }

    /// See [`DiskJobs::save_replaced`](crate::reconcile::DiskJobs::save_replaced).
    pub(crate) async fn take_safety_snapshots(&self, vm: &Vm) -> Result<()> {
        let here = self.pools.disks(vm.id).await?;
        let mut saved = Vec::new();
        for mut disks in vm.history.replaced.iter().filter(|disks| here.roots.contains_key(&disks.disk_life)).cloned() {
            // This id shows that the step was done, if it is repeated.
            let id = SnapshotId::from_random(disks.disk_life.into());
            let others = self.pools.snapshots(vm.id).await?;
            if let Some(done) = others.iter().find(|other| other.id == id && !other.incomplete) {
                saved.push(done.disks.clone());
                continue;
            }
            self.pools.delete_snapshot(vm.id, id).await?;
            disks.data.retain(|disk| here.data.contains_key(&disk.into()));
            let root = Which::Root(disks.disk_life);
            let kind = SnapshotKind::Safety { run_time: self.pools.deleted().count_run_time()? };
            match self.capture(vm.id, Wanted { id, name: None, kind }.after(&others, disks)?).await {
                // A damaged disk is a reason for a restore, so it must not prevent one.
                Err(JobError::Volume(
                    error @ (VolumeError::Truncated { .. }
                    | VolumeError::Foreign { .. }
                    | VolumeError::LongChain(_)
                    | VolumeError::Outside),
                )) => {
                    self.pools.keep_disk(vm.id, &root).await?;
                    self.report(
                        vm.id,
                        format!("its previous disks are kept as unclaimed ones, not as a snapshot: {error}"),
                    );
                }
                taken => saved.push(taken?.disks),
            }
        }
        self.remove_restored_over(vm, &saved).await
    }

    /// Deletes the data disks in `saved` that a restore has replaced.
    async fn remove_restored_over(&self, vm: &Vm, saved: &[DiskSet]) -> Result<()> {
        let Some(restore) = vm.history.restore else { return Ok(()) };
        let all = self.pools.snapshots(vm.id).await?;
        let Some(snapshot) = all.iter().find(|snapshot| snapshot.id == restore.snapshot) else { return Ok(()) };
        for set in saved {
            for old in set.data.iter().filter(|old| old.born < restore.born && snapshot.disks.replaces(old, set)) {
                self.pools.erase_data(vm.id, &old.into()).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn make_manual(&self, job: &Job, id: SnapshotId) -> Result<Snapshot> {
        let _disks = job.start(Work::Change).await?;
        let snapshot = self.pools.snapshot(job.vm, id).await?;
        if !counts(snapshot.kind) {
            self.check_count(job.vm, &self.pools.snapshots(job.vm).await?, 0).await?;
        }
        let snapshot = Snapshot { kind: SnapshotKind::Manual, ..snapshot };
        self.pools.describe(job.vm, &snapshot).await?;
        Ok(snapshot)
    }

    pub(crate) async fn set_note(&self, job: &Job, id: SnapshotId, note: String) -> Result<Snapshot> {
        let _disks = job.start(Work::Change).await?;
        let snapshot = Snapshot { note, ..self.pools.snapshot(job.vm, id).await? };
        self.pools.describe(job.vm, &snapshot).await?;
        Ok(snapshot)
    }

    /// Refuses one more snapshot where the number is limited. `expiring` ones do not count.
    async fn check_count(&self, vm: VmId, others: &[Snapshot], expiring: usize) -> Result<()> {
        for pool in self.pools.places(vm).await?.values() {
            let is_here = |other: &&Snapshot| Which::all(&other.disks).iter().any(|(_, there, _)| there == pool);
            let count = others.iter().filter(|other| counts(other.kind)).filter(is_here).count();
            if count >= CHAINED_SNAPSHOTS_MAX + expiring && self.pools.status(pool).await?.chains_snapshots {
                return Err(JobError::TooMany);
            }
        }
        // With a replica, snapshots make chains even with reflinks. The image, the top file and a point are in each.
        let checkpoints = others.iter().filter(|other| other.is_checkpoint()).count();
        if others.iter().any(Snapshot::is_point)
            && self.pools.longest_chain(vm).await? >= CHAINED_SNAPSHOTS_MAX + 3 + expiring + checkpoints
        {
            return Err(JobError::TooManyForReplica);
        }
        Ok(())
    }

    /// Deletes a snapshot, unless a restore still needs it.
    pub(crate) async fn remove(&self, job: &Job, id: SnapshotId) -> Result<()> {
        let _disks = job.start(Work::Change).await?;
        let pinned = job.queue.state().pinned;
        let vm = self.record(job.vm).await?;
        let places = self.pools.places(vm.id).await?;
        let needs_it = |which: &Which| NewDisk::of(&vm, which).snapshot == Some(id) && !places.contains_key(which);
        if pinned
            .is_some_and(|(pinned, since, life)| pinned == id && life == vm.disk_life && since.elapsed() < PINNED_FOR)
            || Which::all(&DiskSet::of(&vm)).iter().any(|(which, ..)| needs_it(which))
        {
            return Err(JobError::BeingRestored);
        }
        self.settle(vm.id).await?;
        Ok(self.pools.delete_snapshot(vm.id, id).await?)
    }
}
