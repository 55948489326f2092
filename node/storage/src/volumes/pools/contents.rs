//! Gives backups the bytes of a snapshot, and takes the bytes of a restored VM.

use super::{Pools, snapshots::variables_of};
use crate::volumes::{
    OpenDisk, Snapshot, Which,
    sync::joined,
    work::{Result, Source, on_thread},
};
use std::{collections::BTreeSet, ops::Range};
use waifud_common::causes::chain;
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize};

/// A disk of a snapshot.
#[derive(Debug)]
pub struct SnapshotDisk {
    pub which: Which,
    pub content: Box<dyn OpenDisk>,
    /// The sorted ranges outside which it is as in an earlier snapshot; none if that is not certain.
    pub changed: Option<Vec<Range<u64>>>,
}

impl Pools {
    /// Opens all disks of a snapshot, in the order of [`Which::all`], and finds what has changed `since` an earlier one. They
    /// can be read until the next [`Self::tidy`].
    pub async fn open_snapshot(
        &self,
        vm: VmId,
        snapshot: &Snapshot,
        since: Option<&Snapshot>,
    ) -> Result<Vec<SnapshotDisk>> {
        let mut disks = Vec::new();
        for part in Which::all(&snapshot.disks) {
            let pool = self.pool(&part.1).await?;
            let source = pool.read(vm, &part.0, Some(snapshot.id)).await?;
            let changes = match since.filter(|old| Which::all(&old.disks).contains(&part)) {
                Some(old) => pool.changes(vm, &part.0, [old.id, snapshot.id]).await.unwrap_or_else(|error| {
                    tracing::warn!(%vm, error = chain(&error), "could not find the changes of a disk, so all of it is read");
                    None
                }),
                None => None,
            };
            let (changed, data) = changes.map(|changes| (joined(changes.ranges), changes.data)).unzip();
            let source = Source { data: data.flatten().or(source.data), is_read_once: true, ..source };
            disks.push(SnapshotDisk { which: part.0, content: self.default.tool.open(&source, false).await?, changed });
        }
        Ok(disks)
    }

    /// Whether the pools of a snapshot would keep their reserve if it were deleted now, which may take merges.
    pub async fn has_room_to_delete(&self, vm: VmId, snapshot: &Snapshot) -> Result<bool> {
        for pool in Which::all(&snapshot.disks).into_iter().map(|(_, pool, _)| pool).collect::<BTreeSet<_>>() {
            let needed = self.pool(&pool).await?.room_to_delete(vm, snapshot.id).await?;
            if self.status(&pool).await?.check_room(needed).is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The UEFI variables of a snapshot; empty if the guest had none.
    pub async fn snapshot_variables(&self, vm: VmId, snapshot: &Snapshot) -> Result<Vec<u8>> {
        let owner = variables_of(vm, snapshot.id);
        Ok(on_thread(&self.records, move |records| records.variables(owner)).await?.unwrap_or_default())
    }

    /// Creates a disk of zeros for a VM that is not recorded yet, and opens it for writing.
    pub async fn create_open(
        &self,
        vm: VmId,
        which: &Which,
        pool: &PoolName,
        size: ByteSize,
    ) -> Result<Box<dyn OpenDisk>> {
        let volume = self.create(vm, which, None, size.as_bytes(), pool).await?;
        self.default.tool.open(&Source::of(&volume), true).await
    }
}
