//! Gives backups the bytes of a snapshot, and takes the bytes of a restored VM.

use super::{Pools, snapshots::variables_of};
use crate::volumes::{
    OpenDisk, Snapshot, Which,
    work::{Result, Source, on_thread},
};
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize};

impl Pools {
    /// Opens all disks of a snapshot, in the order of [`Which::all`]. They can be read until the next [`Self::tidy`].
    pub async fn open_snapshot(&self, vm: VmId, snapshot: &Snapshot) -> Result<Vec<(Which, Box<dyn OpenDisk>)>> {
        let mut disks = Vec::new();
        for (which, pool, _) in Which::all(&snapshot.disks) {
            let source = self.pool(&pool).await?.read(vm, &which, Some(snapshot.id)).await?;
            disks.push((which, self.default.tool.open(&source, false).await?));
        }
        Ok(disks)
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
