//! The requests of the API that take several steps in the pools, but no turn in a VM's queue. They read a VM's disks and
//! snapshots, or read and copy a disk that no VM uses.

use crate::jobs::{Jobs, Result, why_undeletable};
use waifud_api::{
    disk::{ExportQuery, HostDisk},
    domain::OutsideDisk,
    snapshot::{Disk, VmDisks},
};
use waifud_control::ports::Upload;
use waifud_model::{
    ids::VmId,
    name::{DiskName, PoolName, SnapshotName},
    size::ByteSize,
    storage::DiskSet,
    template::ImageFormat,
    vm::Vm,
};
use waifud_storage::volumes::{Export, Leftover, Snapshot, UnusedDisk, VolumeError, Volumes as _, Which};
use waifud_tasks::Task;

impl Jobs {
    /// Where the disks of a VM are now.
    pub async fn disks_of(&self, vm: &Vm) -> Result<VmDisks> {
        let mut places = self.pools.places(vm.id).await?;
        let wanted = Which::all(&DiskSet::of(vm));
        // A client that follows a move takes any problem for its failure.
        let is_moving = wanted.iter().any(|(which, pool, _)| places.get(which) != Some(pool));
        let problem = self.problem_of(vm).filter(|problem| !(problem.is_merge && is_moving));
        let disks = Vec::from_iter(wanted.into_iter().filter_map(|(which, _, size)| {
            Some(Disk { name: which.name().cloned(), pool: places.remove(&which)?, size })
        }));
        let mut outside = Vec::new();
        for (which, disk) in self.pools.user_disks(vm.id).await? {
            let undeletable = why_undeletable(disk.path.clone().into()).await?.map(str::to_owned);
            outside.push(OutsideDisk { name: which.name().cloned(), path: disk.path, undeletable });
        }
        Ok(VmDisks { disks, outside, problem: problem.map(|problem| problem.cause) })
    }

    /// The snapshots of a VM that users see, oldest first.
    pub async fn listed_snapshots(&self, vm: VmId) -> Result<Vec<Snapshot>> {
        let mut found = self.pools.snapshots(vm).await?;
        // A pool that is not mounted must not look like one without snapshots.
        if found.is_empty() {
            self.pools.check(vm, &self.pools.places(vm).await?.into_values().collect()).await?;
        }
        found.retain(|found| !found.is_point() && !found.is_checkpoint());
        Ok(found)
    }

    /// [`Self::export_unused`] for an unclaimed disk.
    pub async fn export_unclaimed(&self, task: &Task, disk: &HostDisk, query: &ExportQuery) -> Result<(u64, Upload)> {
        let disk = self.unclaimed(disk, query.snapshot.as_ref(), query.disk.as_ref()).await?;
        self.export_unused(task, disk, query.format, None).await
    }

    /// The pool, the size and the first bytes of an unclaimed disk.
    pub async fn peek_unclaimed(
        &self,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
    ) -> Result<(PoolName, ByteSize, Vec<u8>)> {
        let disk = self.unclaimed(disk, snapshot, None).await?;
        let pool = disk.pool.clone();
        let mut raw = Export::new(self.pools.open_unused(disk).await?, ImageFormat::Raw).await?;
        let found = (pool, ByteSize::bytes(raw.length), raw.next().await?.unwrap_or_default());
        raw.close().await?;
        Ok(found)
    }

    /// Creates the root disk of a new VM as a copy of an unclaimed disk. Leaves nothing if it fails.
    pub async fn copy_unclaimed(
        &self,
        task: &Task,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
        to: &Vm,
    ) -> Result<()> {
        let source = self.unclaimed(disk, snapshot, None).await?;
        let copy = self.pools.copy_unused(&source, disk.size, to.id, (&to.spec.hardware.pool, to.spec.disk));
        let copied = task.cancellable(copy).await;
        if !matches!(copied, Ok(Ok(()))) {
            self.pools.remove(to.id).await?;
        }
        Ok(copied??)
    }

    async fn unclaimed(
        &self,
        HostDisk { file, standing, .. }: &HostDisk,
        snapshot: Option<&SnapshotName>,
        disk: Option<&DiskName>,
    ) -> Result<UnusedDisk> {
        let pools = &self.pools;
        let left = pools.departures().await?.into_iter().find(|left| left.file() == *file).map(Leftover::Departure);
        let items = if standing == HostDisk::DELETED { pools.deleted_disks().await } else { pools.inventory().await };
        let found = left.or(items?.into_iter().find(|item| item.name() == *file).map(Leftover::File));
        Ok(pools.in_leftover(found.ok_or_else(|| VolumeError::NoDisk(file.clone()))?, snapshot, disk).await?)
    }
}
