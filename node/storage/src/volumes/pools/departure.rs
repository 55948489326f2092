//! What the source of a move keeps of a VM: its disks and snapshots as they were, under the id of the move.
//!
//! ```text
//!   volumes/moved/<id>.json   the record
//!   <pool>/moved/<id>/        the files, or on ZFS the volumes
//! ```

use super::{DiskFile, Pools, replica::note_of};
use crate::volumes::{
    Snapshot, Which,
    deleted::MOVED,
    error::at,
    pool::{Area, Pool},
    records::Kept,
    work::{Result, names_in, on_thread, unlink},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use waifud_common::{
    clock::{Clock as _, SystemClock},
    side_file::write_json,
};
use waifud_model::{
    digest::Blake3,
    ids::{TaskId, VmId},
    name::{PoolName, VmName},
    side_files,
    storage::DiskSet,
    time::Timestamp,
    vm::Vm,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub id: TaskId,
    pub vm: VmId,
    pub name: VmName,
    pub at: Timestamp,
    /// See [`Deleted::run_time`](crate::volumes::Deleted::run_time).
    pub run_time: u64,
    /// Snapshots were left behind, by a move or a failover, so only a user may delete it.
    pub has_snapshots: bool,
}

impl Departure {
    /// The name by which users refer to it.
    #[must_use]
    pub fn file(&self) -> String {
        format!("{}.moved-{}", self.name, self.id)
    }
}

pub(super) fn departures_in(default_pool: &Path) -> Result<Vec<Departure>> {
    let dir = &default_pool.join(MOVED);
    let names = names_in(dir)?;
    let records = names.iter().filter(|name| name.strip_suffix(".json").is_some_and(|id| id.parse::<TaskId>().is_ok()));
    records
        .filter_map(|name| side_files::OLD_COPY.read_json(&dir.join(name)).map_err(at("read", dir)).transpose())
        .collect()
}

impl Pools {
    /// Sets aside all that is here of a VM that has left with the disks `moved`. Its other disks stay.
    pub async fn depart(
        &self,
        id: TaskId,
        (vm, name): (VmId, VmName),
        moved: &DiskSet,
        has_snapshots: bool,
    ) -> Result<()> {
        self.leave_others(vm, &Which::of(moved)).await?;
        for which in Which::of(moved) {
            self.remove_cover(vm, &which).await?;
        }
        self.forget_shared(vm).await?;
        // Nothing stays of a VM that had everything in pools which the two nodes share.
        let is_all_shared = Which::all(moved).iter().all(|(_, pool, _)| self.is_shared(pool));
        if !is_all_shared || self.inventory().await?.iter().any(|item| item.vm == vm) {
            self.note_departure(id, (vm, name), has_snapshots).await?;
        }
        self.set_aside(id, vm, |_| true).await
    }

    /// Whether this node's own pools have disks of a VM that is all in shared ones. Unless this node is moving them there, they have
    /// the lost writes of a failover to a replica.
    pub async fn has_former_disks(&self, vm: &Vm) -> Result<bool> {
        Ok(vm.spec.disks().all(|(pool, _)| self.is_shared(pool))
            && !self.places(vm.id).await?.values().all(|pool| self.is_shared(pool)))
    }

    /// Sets aside all that a VM has in this node's own pools, if it was or is in shared ones and another node has taken it over.
    /// Its images there may still be named for this node, and must stay as they are.
    pub async fn depart_by_failover(&self, vm: &Vm) -> Result<()> {
        let was_shared = self.places(vm.id).await?.values().all(|pool| self.is_shared(pool));
        // This node may have been its replica once, and what is here is none.
        let note = note_of(vm.id);
        on_thread(&self.records, move |records| records.set(&note, None)).await?;
        if !was_shared && !self.has_former_disks(vm).await? {
            return Ok(());
        }
        self.leave(vm.id, |disk| !self.is_shared(&disk.pool)).await?;
        self.depart_for_good(vm).await
    }

    /// Sets aside what a VM has in this node's own pools after a failover, until a user deletes it.
    pub async fn depart_for_good(&self, vm: &Vm) -> Result<()> {
        let is_own = |pool: &PoolName| !self.is_shared(pool);
        // The same id, if this is repeated.
        let Blake3(digest) = Blake3::of(format!("{} {}", vm.id, vm.moves.epoch).as_bytes());
        let id = TaskId::from_random(u64::from_be_bytes(std::array::from_fn(|at| digest[at])));
        if self.inventory().await?.iter().any(|item| item.vm == vm.id && is_own(&item.pool)) {
            self.note_departure(id, (vm.id, vm.name.clone()), true).await?;
        }
        self.set_aside(id, vm.id, is_own).await?;
        self.forget_shared(vm.id).await
    }

    /// Sets a replica aside like the copy that a move leaves. Fails while a pool is away.
    pub async fn depart_as_replica(&self, replica: TaskId, (vm, name): (VmId, VmName)) -> Result<()> {
        self.check_available().await?;
        let is_own = |pool: &PoolName| !self.is_shared(pool);
        if self.inventory().await?.iter().any(|item| item.vm == vm && is_own(&item.pool)) {
            self.note_departure(replica, (vm, name), false).await?;
        }
        self.set_aside(replica, vm, is_own).await
    }

    async fn note_departure(&self, id: TaskId, (vm, name): (VmId, VmName), has_snapshots: bool) -> Result<()> {
        self.admit(&PoolName::default(), vm).await?;
        let run_time = on_thread(&self.deleted(), |deleted| deleted.count_run_time()).await?;
        let record = Departure { id, vm, name, at: SystemClock.now(), run_time, has_snapshots };
        let write = move |dir: &PathBuf| write_json(dir, &format!("{id}.json"), &record).map_err(at("write", dir));
        on_thread(&self.dir.join(MOVED), write).await
    }

    async fn set_aside(&self, id: TaskId, vm: VmId, is_meant: impl Fn(&PoolName) -> bool) -> Result<()> {
        for (_, pool) in self.available().await.into_iter().filter(|(name, _)| !name.is_outside() && is_meant(name)) {
            pool.move_to(Area::Moved(id), vm).await?;
        }
        self.remove_seed(vm).await?;
        on_thread(&self.records, move |records| records.forget_all(vm)).await
    }

    /// Turns the disks that do not move with a VM into unclaimed ones: those outside the pools, and all that are not in `moved`.
    /// Each is renamed to a new random id, because all that still has the VM's id is set aside and expires.
    pub async fn leave_others(&self, vm: VmId, moved: &[Which]) -> Result<()> {
        self.check(vm, &self.places(vm).await?.into_values().collect()).await?;
        self.drop_copies(vm).await?;
        self.leave(vm, |disk| disk.pool.is_outside() || disk.which.iter().all(|which| !moved.contains(which))).await
    }

    async fn leave(&self, vm: VmId, is_meant: impl Fn(&DiskFile) -> bool) -> Result<()> {
        for disk in self.inventory().await?.iter().filter(|disk| disk.vm == vm) {
            if let Some(which) = disk.which.as_ref().filter(|_| is_meant(disk)) {
                let new_id = VmId::from_random(rand::random());
                self.rename(disk, &which.file(new_id)).await?;
                let kept = Kept { left_by: Some(vm), removed_at: disk.removed_at };
                self.note(which, move |records, which| records.keep(new_id, which, kept)).await?;
            }
        }
        Ok(())
    }

    pub async fn departures(&self) -> Result<Vec<Departure>> {
        let mut all = on_thread(&self.dir, |dir| departures_in(dir)).await?;
        all.retain(|departure| self.default.share.lock().has(departure.vm));
        Ok(all)
    }

    /// Gives a new record to each copy whose record is damaged, or that has files but no record in the default pool, so that
    /// it is listed. Nothing says whether it has snapshots that were left behind, so it never expires.
    pub async fn mend_departures(&self) -> Result<()> {
        // The names come first: a move writes its record before it sets anything aside.
        let names = on_thread(&self.dir.join(MOVED), |dir| names_in(dir)).await?;
        let mut ids: BTreeSet<TaskId> =
            names.iter().filter_map(|name| name.trim_end_matches(".json").parse().ok()).collect();
        for recorded in on_thread(&self.dir, |dir| departures_in(dir)).await? {
            ids.remove(&recorded.id);
        }
        for id in ids {
            let disks = self.in_copy(id).await?;
            if let Some(disk) = disks.iter().find(|disk| self.default.share.lock().has(disk.vm)) {
                self.note_departure(id, (disk.vm, disk.vm.into()), true).await?;
            }
        }
        Ok(())
    }

    pub async fn departed_disks(&self, departure: &Departure) -> Result<Vec<DiskFile>> {
        self.in_copy(departure.id).await
    }

    async fn in_copy(&self, id: TaskId) -> Result<Vec<DiskFile>> {
        let mut items = self.items(Area::Moved(id)).await?;
        items.retain(|item| !item.pool.is_outside());
        Ok(items)
    }

    /// Whether a copy has a point, so that its VM can return with only what has changed since.
    pub async fn has_point(&self, &Departure { id, vm, .. }: &Departure) -> Result<bool> {
        for (_, pool) in self.own_pools().await {
            if pool.contents_in(Area::Moved(id), vm).await?.snapshots.iter().any(Snapshot::is_point) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Turns a copy into what a replica would have: its snapshots, and no disks. The VM is moving here.
    pub async fn build_on(&self, copy @ &Departure { id, vm, .. }: &Departure) -> Result<()> {
        for (_, pool) in self.own_pools().await {
            pool.bring_back(id, vm).await?;
            for which in pool.contents(vm).await?.disks.keys() {
                pool.remove(Area::Live, vm, which).await?;
            }
        }
        self.purge_departed(copy).await
    }

    async fn own_pools(&self) -> Vec<(&PoolName, &dyn Pool)> {
        self.available().await.into_iter().filter(|(name, _)| !name.is_outside() && !self.is_shared(name)).collect()
    }

    /// Deletes what a move has left behind. Its record stays while a pool is unavailable.
    pub async fn purge_departed(&self, &Departure { id, vm, .. }: &Departure) -> Result<()> {
        let pools = self.available().await;
        for (_, pool) in pools.iter().filter(|(name, _)| !name.is_outside()) {
            pool.remove_all(Area::Moved(id), vm).await?;
        }
        if !self.are_all(&pools) {
            return Ok(());
        }
        on_thread(&self.dir.join(MOVED), move |dir| unlink(dir, &format!("{id}.json"))).await
    }
}
