//! Gives the API the snapshots of this node's VMs.

use super::{NodeStorage, failed};
use async_trait::async_trait;
use std::collections::BTreeMap;
use waifud_api::snapshot as wire;
use waifud_control::ports::{OwnSnapshot, Requested, Snapshots, StorageError};
use waifud_model::{
    ids::{SnapshotId, VmId},
    name::SnapshotName,
    size::ByteSize,
    vm::Vm,
};
use waifud_storage::volumes::{Snapshot, SnapshotKind, Which};
use waifud_vms::jobs::SAFETY_KEPT_FOR;

#[async_trait]
impl Snapshots for NodeStorage {
    async fn list(&self, vm: VmId) -> Result<Vec<OwnSnapshot>, StorageError> {
        Ok(self.jobs().await?.listed_snapshots(vm).await.map_err(failed)?.into_iter().map(snapshot).collect())
    }

    async fn check_all_listed(&self, vm: VmId) -> Result<(), StorageError> {
        let pools = &self.jobs().await?.pools;
        pools.check_all_listed(vm, &pools.snapshots(vm).await.map_err(failed)?).await.map_err(failed)
    }

    async fn create(
        &self,
        job: Requested,
        id: SnapshotId,
        name: Option<SnapshotName>,
    ) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.create_snapshot(job.vm, job.by, id, name).await.map(snapshot).map_err(failed)
    }

    async fn create_safety(&self, job: Requested) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.create_safety_snapshot(job.vm, job.by).await.map(snapshot).map_err(failed)
    }

    async fn delete(&self, job: Requested, id: SnapshotId) -> Result<(), StorageError> {
        self.jobs().await?.delete_snapshot(job.vm, job.by, id).await.map_err(failed)
    }

    async fn keep(&self, job: Requested, id: SnapshotId) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.keep_snapshot(job.vm, job.by, id).await.map(snapshot).map_err(failed)
    }

    async fn note(&self, job: Requested, id: SnapshotId, note: String) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.note_snapshot(job.vm, job.by, id, note).await.map(snapshot).map_err(failed)
    }

    async fn sizes(&self, vm: VmId) -> Result<BTreeMap<SnapshotId, ByteSize>, StorageError> {
        let pools = &self.jobs().await?.pools;
        pools.snapshot_sizes(vm, &pools.snapshots(vm).await.map_err(failed)?).await.map_err(failed)
    }

    async fn pin(&self, vm: &Vm, id: SnapshotId) -> Result<(), StorageError> {
        self.jobs().await?.pin(vm, id).await.map_err(failed)
    }
}

fn snapshot(Snapshot { id, name, at, kind, live, frozen, disks, note, incomplete, .. }: Snapshot) -> OwnSnapshot {
    let (kind, expires_at) = match kind {
        SnapshotKind::Manual | SnapshotKind::LostWrites => ("manual", None),
        SnapshotKind::Scheduled => ("scheduled", None),
        SnapshotKind::Safety { .. } => ("safety", Some(at.plus(SAFETY_KEPT_FOR).into())),
        SnapshotKind::Temporary | SnapshotKind::Point { .. } | SnapshotKind::Checkpoint { .. } => ("temporary", None),
    };
    let parts = Which::all(&disks).into_iter().map(|(which, pool, size)| wire::Disk {
        name: which.name().cloned(),
        pool,
        size,
    });
    let shown = wire::Snapshot {
        name,
        created_at: at.into(),
        kind: kind.to_owned(),
        live,
        frozen,
        complete: !incomplete,
        expires_at,
        disks: parts.collect(),
        note,
        size: None,
    };
    OwnSnapshot { id, shown, disks }
}
