//! The port to the snapshots of this node's VMs.

use super::StorageError;
use async_trait::async_trait;
use std::{collections::BTreeMap, fmt};
use waifud_api::snapshot::Snapshot;
use waifud_model::{
    command::Actor,
    ids::{SnapshotId, VmId},
    name::SnapshotName,
    size::ByteSize,
    storage::DiskSet,
    vm::Vm,
};

/// Calls that change something wait for the other jobs of the VM, and must not be dropped half-way.
#[async_trait]
pub trait Snapshots: Send + Sync + fmt::Debug {
    /// The snapshots of a VM, oldest first.
    async fn list(&self, vm: VmId) -> Result<Vec<OwnSnapshot>, StorageError>;

    /// Fails if the VM may have more snapshots than are listed, in a pool that is unavailable.
    async fn check_all_listed(&self, _vm: VmId) -> Result<(), StorageError> {
        Ok(())
    }

    /// Takes a snapshot, unless the VM has one with this id.
    async fn create(
        &self,
        job: Requested,
        id: SnapshotId,
        name: Option<SnapshotName>,
    ) -> Result<OwnSnapshot, StorageError>;

    /// Takes a snapshot before a change. It expires like the one that a restore leaves.
    async fn create_safety(&self, job: Requested) -> Result<OwnSnapshot, StorageError>;

    async fn delete(&self, job: Requested, id: SnapshotId) -> Result<(), StorageError>;

    /// Makes a snapshot a manual one.
    async fn keep(&self, job: Requested, id: SnapshotId) -> Result<OwnSnapshot, StorageError>;

    /// Replaces the note of a snapshot.
    async fn note(&self, job: Requested, id: SnapshotId, note: String) -> Result<OwnSnapshot, StorageError>;

    /// See [`Snapshot::size`].
    async fn sizes(&self, _vm: VmId) -> Result<BTreeMap<SnapshotId, ByteSize>, StorageError> {
        Ok(BTreeMap::new())
    }

    /// Keeps a snapshot from being deleted while its restore is proposed.
    async fn pin(&self, vm: &Vm, id: SnapshotId) -> Result<(), StorageError>;
}

/// The VM of a job, and who asks for it.
#[derive(Debug, Clone)]
pub struct Requested {
    pub vm: VmId,
    pub by: Actor,
}

#[derive(Debug, Clone)]
pub struct OwnSnapshot {
    pub id: SnapshotId,
    /// How the API shows it.
    pub shown: Snapshot,
    /// What a restore brings back.
    pub disks: DiskSet,
}
