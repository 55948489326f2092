//! Reads one disk for a user: in a snapshot, among the unclaimed ones, or in what a move has left behind.

use super::{Departure, DiskFile, Pools};
use crate::volumes::{
    OpenDisk, Snapshot, VolumeError, Which,
    pool::Area,
    work::{Result, Source},
};
use waifud_model::{
    ids::VmId,
    name::{DiskName, PoolName, SnapshotName},
    size::ByteSize,
};

/// An entry in the list of unclaimed disks.
#[derive(Debug)]
pub enum Leftover {
    File(DiskFile),
    Departure(Departure),
}

/// A disk that nothing writes to.
#[derive(Debug)]
pub struct UnusedDisk {
    pub pool: PoolName,
    source: Source,
}

/// The disk with this name, or without a name the first. A data disk that is called `root` hides the root disk.
fn choose(mut disks: Vec<(Which, PoolName)>, name: Option<&DiskName>) -> Result<(Which, PoolName)> {
    disks.sort();
    let found = name.map_or(disks.first(), |name| disks.iter().rfind(|(which, _)| which.label() == name.as_str()));
    let known = disks.iter().map(|(which, _)| which.label().to_owned());
    found.cloned().ok_or_else(|| VolumeError::Choose { what: "disks", known: known.collect() })
}

impl Pools {
    /// It can be read until the next [`Self::tidy`].
    pub async fn in_snapshot(&self, vm: VmId, snapshot: &Snapshot, disk: Option<&DiskName>) -> Result<UnusedDisk> {
        self.part(Area::Live, vm, snapshot, disk).await
    }

    async fn part(&self, area: Area, vm: VmId, snapshot: &Snapshot, disk: Option<&DiskName>) -> Result<UnusedDisk> {
        let parts = Which::all(&snapshot.disks).into_iter().map(|(which, pool, _)| (which, pool));
        let (which, pool) = choose(parts.collect(), disk)?;
        Ok(UnusedDisk { source: self.pool(&pool).await?.read_in(area, vm, &which, Some(snapshot.id)).await?, pool })
    }

    pub async fn in_leftover(
        &self,
        leftover: Leftover,
        snapshot: Option<&SnapshotName>,
        disk: Option<&DiskName>,
    ) -> Result<UnusedDisk> {
        let (area, vm, items) = match leftover {
            Leftover::File(file) if file.is_deleted => (Area::Deleted, file.vm, vec![file]),
            Leftover::File(file) => (Area::Live, file.vm, vec![file]),
            Leftover::Departure(left) => (Area::Moved(left.id), left.vm, self.departed_disks(&left).await?),
        };
        let disks: Vec<_> = items.iter().filter_map(|item| Some((item.which.clone()?, item.pool.clone()))).collect();
        if snapshot.is_none() && !disks.is_empty() {
            let (which, name) = choose(disks, disk)?;
            let pool = self.pool(&name).await?;
            if area == Area::Live {
                pool.check_closed(vm, &which).await?;
            }
            return Ok(UnusedDisk { source: pool.read_in(area, vm, &which, None).await?, pool: name });
        }
        let mut all = Vec::new();
        for item in &items {
            all.extend(self.pool(&item.pool).await?.contents_in(area, vm).await?.snapshots);
        }
        all.sort_by_key(|one| (one.number, one.id));
        all.dedup_by_key(|one| one.id);
        let known = all.iter().map(|one| format!("@{}", one.name));
        let found = all.iter().find(|one| Some(&one.name) == snapshot);
        let found = found.ok_or_else(|| VolumeError::Choose { what: "snapshots", known: known.collect() })?;
        self.part(area, vm, found, disk.or(disks.iter().min().and_then(|(which, _)| which.name()))).await
    }

    pub async fn open_unused(&self, UnusedDisk { source, .. }: UnusedDisk) -> Result<Box<dyn OpenDisk>> {
        self.default.tool.open(&Source { is_read_once: true, ..source }, false).await
    }

    /// Creates the root disk of a new VM as a copy, which takes about `used`.
    pub async fn copy_unused(
        &self,
        disk: &UnusedDisk,
        used: ByteSize,
        vm: VmId,
        (pool, size): (&PoolName, ByteSize),
    ) -> Result<()> {
        self.after_moves(pool, None).await?.check_room(used.min(size))?;
        let volume = self.create(vm, &Which::Root(1), None, size.as_bytes(), pool).await?;
        self.default.tool.copy(vm, &disk.source, &volume).await
    }
}
