//! Erases what was kept so that a deletion can be undone: when its time has passed, or when its pool has less than its reserve.
//!
//! Copies that moves have left go first, because their data is on another node too. Removed disks and deleted VMs follow, each
//! the oldest first, until the pool has its reserve again.

use super::NodeDisks;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_control::ports::DisksError;
use waifud_model::{
    command::Command,
    ids::VmId,
    level,
    name::{PoolName, VmName},
    storage::{DiskSet, Erasure, StorageCommand},
};
use waifud_storage::volumes::{DiskFile, PoolStatus, Which};
use waifud_tasks::{Next, Periodic};
use waifud_vms::reconcile::ProposeFailure;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long an `undelete` may take from finding a VM to recording it.
const UNDELETED_WITHIN: Duration = Duration::from_mins(1);

/// In a shared pool, a quota or other users may be the cause, so nothing is erased early there.
fn is_full(pool: &PoolStatus) -> bool {
    !pool.settings.kind.is_shareable() && pool.health.keeps_no_deleted()
}

impl NodeDisks {
    /// Never returns.
    pub(crate) async fn maintain(self, periodic: Periodic) {
        let work = periodic.work("deleted disks", CHECK_INTERVAL.min(self.keep.max(Duration::from_secs(1))));
        let mut last = Instant::now();
        let round = async move || {
            let run = last.elapsed();
            // Only whole seconds are recorded; the remainder counts next time.
            last += Duration::from_secs(run.as_secs());
            self.sweep(run).await.map(|()| Next::Interval)
        };
        work.run(round).await;
    }

    async fn sweep(&self, run: Duration) -> Result<(), DisksError> {
        let counted = self.with_deleted(move |deleted| deleted.add_run_time(run)).await;
        let run_time = self.with_deleted(|deleted| Ok(deleted.run_time())).await?;
        // A failure of one kind must not keep the others.
        let copies = self.sweep_copies(run_time).await;
        let removed = self.sweep_removed(run_time).await;
        self.sweep_vms(run_time).await.and(removed).and(copies).and(counted)
    }

    async fn full_pools(&self) -> Result<BTreeSet<PoolName>, DisksError> {
        Ok(self.pools().await?.statuses().await.into_iter().filter(is_full).map(|pool| pool.settings.name).collect())
    }

    /// Its owner has then erased the disks, so an older state could not bring the VM back either.
    async fn was_deleted_for_good(&self, vm: VmId) -> Result<bool, DisksError> {
        Ok(self.unused_disks.consensus.read(move |view| view.was_deleted_for_good(vm)).await?)
    }

    async fn sweep_copies(&self, run_time: u64) -> Result<(), DisksError> {
        let jobs = self.unused_disks.storage.jobs().await?;
        for departure in &jobs.expendable_copies().await? {
            let full = self.full_pools().await?;
            let disks = if full.is_empty() { Vec::new() } else { jobs.pools.departed_disks(departure).await? };
            let vm = departure.vm;
            let is_requested = self.was_deleted_for_good(vm).await?;
            let is_in_the_way = disks.iter().any(|disk| full.contains(&disk.pool));
            if is_requested || is_in_the_way || self.left(departure.run_time, run_time).is_zero() {
                jobs.pools.purge_departed(departure).await?;
                tracing::info!(%vm, "deleted the copy that a move had left behind");
            }
        }
        Ok(jobs.pools.mend_departures().await?)
    }

    async fn sweep_removed(&self, run_time: u64) -> Result<(), DisksError> {
        let jobs = self.unused_disks.storage.jobs().await?;
        let removals = jobs.pools.removals().await?;
        let mut erased_vms = BTreeSet::new();
        for vm in removals.iter().filter_map(|(_, left_by)| *left_by) {
            erased_vms.extend(self.was_deleted_for_good(vm).await?.then_some(vm));
        }
        let is_over = |removed_at: u64, left_by: Option<VmId>| {
            self.left(removed_at, run_time).is_zero() || left_by.is_some_and(|vm| erased_vms.contains(&vm))
        };
        let is_any_over = removals.iter().any(|(at, left_by)| is_over(*at, *left_by));
        if removals.is_empty() || (!is_any_over && self.full_pools().await?.is_empty()) {
            return Ok(());
        }
        let mut all = self.unused_disks.examine().await?;
        all.sort_by_key(|(disk, _)| disk.removed_at);
        for (disk, owner) in all {
            let (vm, Some(removed_at), Some(which)) = (disk.vm, disk.removed_at, &disk.which) else { continue };
            let is_early = !is_over(removed_at, disk.left_by);
            if (is_early && !self.full_pools().await?.contains(&disk.pool)) || jobs.moves.of(vm).is_some() {
                continue;
            }
            let _exclusive = jobs.exclusive(vm).await;
            // It may have been attached meanwhile, and an older state gives it back to its VM.
            let record = self.unused_disks.consensus.read(move |view| view.vm(vm)).await?;
            let is_wanted = record.is_some_and(|record| Which::of(&DiskSet::of(&record)).contains(which));
            let is_it = |now: &DiskFile| now.name() == disk.name() && now.removed_at == disk.removed_at;
            if is_wanted || !jobs.pools.inventory().await?.iter().any(is_it) {
                continue;
            }
            jobs.pools.delete_unused(&disk).await?;
            tracing::info!(%vm, disk = which.label(), is_early, "permanently deleted a removed disk");
            if is_early {
                let vm = disk.left_by.unwrap_or(vm);
                let name = owner.name().and_then(|name| name.parse().ok()).unwrap_or_else(|| VmName::from(vm));
                self.report(Erasure { vm, name, disk: which.name().cloned(), pool: disk.pool.clone() }).await?;
            }
        }
        Ok(())
    }

    async fn sweep_vms(&self, run_time: u64) -> Result<(), DisksError> {
        let jobs = self.unused_disks.storage.jobs().await?;
        let began = Instant::now();
        let notes = Arc::clone(&jobs.notes);
        self.with_deleted(move |deleted| deleted.mend(|vm| notes.deleted(vm))).await?;
        let all = self.with_deleted(|deleted| deleted.list()).await?;
        let disks = if self.full_pools().await?.is_empty() { Vec::new() } else { jobs.pools.deleted_disks().await? };
        for (id, record) in all {
            let is_early = !self.left(record.run_time, run_time).is_zero();
            let full = if disks.is_empty() { BTreeSet::new() } else { self.full_pools().await? };
            let in_the_way = disks.iter().find(|disk| disk.vm == id && full.contains(&disk.pool));
            let mut renewed = self.renewed.lock().await;
            // The list may be from before a renewal, however long the other VMs have taken.
            renewed.retain(|_, at| *at + UNDELETED_WITHIN > began);
            // If the deletion was just undone, the VM gets its disks back.
            if (is_early && in_the_way.is_none())
                || renewed.contains_key(&id)
                || self.unused_disks.consensus.read(move |view| view.vm(id)).await?.is_some()
            {
                continue;
            }
            jobs.pools.purge(id).await?;
            let name = record.vm.map_or_else(|| VmName::from(id), |vm| vm.last_name().clone());
            tracing::info!(vm = %id, %name, is_early, "permanently deleted the disks of a deleted VM");
            if let Some(disk) = in_the_way.filter(|_| is_early) {
                self.report(Erasure { vm: id, name, disk: None, pool: disk.pool.clone() }).await?;
            }
        }
        Ok(())
    }

    /// Records the event in the background, when there is a quorum. Room is needed before that.
    async fn report(&self, erasure: Erasure) -> Result<(), DisksError> {
        if self.unused_disks.consensus.check_level(level::FIFTH).is_err() {
            return Ok(());
        }
        let proposer = Arc::clone(&self.unused_disks.storage.jobs().await?.proposer);
        let key = format!("erased/{}", rand::random::<u64>());
        let command = Command::Storage(StorageCommand::ReportErased(erasure));
        tokio::spawn(async move {
            while let Err(ProposeFailure::NotNow(_)) = proposer.propose(&key, command.clone()).await {
                sleep(CHECK_INTERVAL).await;
            }
        });
        Ok(())
    }
}
