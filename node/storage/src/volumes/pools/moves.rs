//! Moves a disk to another pool. The disk's record says which of the two copies counts.

use super::Pools;
use crate::volumes::{
    GuestStep, Volume, VolumeError, Which,
    pool::{Area, Origin},
    work::{Result, on_thread},
};
use std::{collections::BTreeSet, path::PathBuf};
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize};

/// A move that has begun. It is complete when [`Pools::settle`] learns that the target is in use.
#[derive(Debug)]
pub struct Move {
    vm: VmId,
    which: Which,
    pool: PoolName,
    /// The file or device that the guest writes to.
    pub from: PathBuf,
    pub to: Volume,
}

impl Move {
    /// The step that copies the data of a running guest.
    pub fn step(&self) -> GuestStep {
        GuestStep::Mirror { from: self.from.clone(), to: self.to.clone() }
    }
}

impl Pools {
    /// Creates the empty target of a move.
    pub async fn begin_move(&self, vm: VmId, which: &Which, to: &PoolName) -> Result<Move> {
        self.drop_copies(vm).await?;
        let (pool, volume) = self.locate(vm).await?.uncovered(vm)?.take(vm, which)?;
        let source = self.pool(&pool).await?;
        let status = self.status(to).await?;
        status.check_unshared()?;
        let target = self.pool(to).await?;
        if let Some(other) = target.contents(vm).await?.disks.remove(which) {
            return Err(VolumeError::Foreign {
                path: other.path,
                why: "it is another copy of the disk; rename or delete it".to_owned(),
            });
        }
        let size = source.size(vm, which).await?;
        self.check_room_for(vm, which, to, size).await?;
        // A guest's QEMU cannot see the holes of a zvol or of a clone on Ceph, and writes them as data.
        let hides_holes = self.all.get(&pool).is_some_and(|from| !from.settings.kind.has_files());
        if hides_holes && status.settings.kind.has_files() && source.check_closed(vm, which).await.is_err() {
            status.check_room(ByteSize::bytes(size))?;
        }
        self.note_place(vm, which, &pool).await?;
        self.begin_copy(vm, to).await?;
        let pools = [pool.clone(), to.clone()];
        self.note(which, move |records, which| records.set_moving(vm, which, Some(pools))).await?;
        let to = target.create(vm, which, Origin::Zeros, size).await?;
        Ok(Move { vm, which: which.clone(), pool, from: volume.path, to })
    }

    /// Checks that a pool keeps its reserve if it gets a copy of a disk, judged by the space that the disk takes now.
    pub(super) async fn check_room_for(&self, vm: VmId, which: &Which, pool: &PoolName, size: u64) -> Result<()> {
        self.measure(vm).await?;
        let is_same = |other: &Which| other.name() == which.name();
        let disks = self.inventory().await?.into_iter().filter(|disk| disk.vm == vm && disk.which.iter().any(is_same));
        let used = disks.map(|disk| disk.size).max().unwrap_or_default();
        self.after_moves(pool, None).await?.check_room(used.min(ByteSize::bytes(size)))
    }

    /// Copies the data of a guest that is off.
    pub async fn copy_closed(&self, Move { vm, which, pool, to, .. }: &Move) -> Result<()> {
        let pool = self.pool(pool).await?;
        pool.check_closed(*vm, which).await?;
        self.default.tool.copy(*vm, &pool.read(*vm, which, None).await?, to).await
    }

    /// Whether a step for a running guest has begun, and [`Self::settle`] must learn how it ended.
    pub async fn is_unsettled(&self, vm: VmId) -> Result<bool> {
        Ok(self.locate(vm).await?.unsettled)
    }

    /// Records the result of the steps that have begun. `open` are the files and devices that now make up the disks of the
    /// guest, or the one that a copy or merge has completed for a guest that is off.
    ///
    /// A guest that has changed to the base of a merge or the target of a move must not write before this has succeeded.
    pub async fn settle(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        let records = on_thread(&self.records, move |records| records.of(vm)).await?;
        for (which, pools) in &records.moving {
            let Some(target) = pools.last().filter(|target| records.made.get(which) != Some(target)) else { continue };
            // The target's pool need not be available if the guest has not left the source.
            let source = self.locate(vm).await?.disks.remove(which);
            if !open.is_empty()
                && source.is_none_or(|(_, volume)| !open.contains(&volume.path))
                && self
                    .pool(target)
                    .await?
                    .contents(vm)
                    .await?
                    .disks
                    .get(which)
                    .is_some_and(|volume| open.contains(&volume.path))
            {
                self.note_place(vm, which, target).await?;
            }
        }
        for (_, pool) in self.available().await {
            pool.settle(vm, open).await?;
        }
        self.settle_covers(vm, open).await
    }

    /// Deletes the sources of finished moves, and the targets of interrupted ones.
    pub async fn drop_copies(&self, vm: VmId) -> Result<()> {
        self.drop_some_copies(vm, |_| true).await
    }

    /// The same for a disk that leaves its VM, because afterwards no record says which copy counts.
    pub(super) async fn end_move(&self, vm: VmId, which: &Which) -> Result<()> {
        self.drop_some_copies(vm, |moving| moving == which).await?;
        let records = on_thread(&self.records, move |records| records.of(vm)).await?;
        if records.moving.contains_key(which) { self.check_available().await } else { Ok(()) }
    }

    async fn drop_some_copies(&self, vm: VmId, is_meant: impl Fn(&Which) -> bool) -> Result<()> {
        let located = self.locate(vm).await?;
        for (which, pools) in located.records.moving.iter().filter(|(which, _)| is_meant(which)) {
            // If the copy that counts is missing, the other one is all that is left.
            let Some((valid, _)) = located.disks.get(which).filter(|(valid, _)| pools.contains(valid)) else {
                continue;
            };
            for (_, other) in
                self.available().await.into_iter().filter(|(name, _)| *name != valid && pools.contains(name))
            {
                other.remove(Area::Live, vm, which).await?;
                self.note(which, move |records, which| records.set_moving(vm, which, None)).await?;
            }
        }
        Ok(())
    }
}
