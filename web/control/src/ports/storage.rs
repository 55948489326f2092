//! The port to the snapshots and jobs of this node's VMs.

use super::Upload;
use async_trait::async_trait;
use futures::stream::BoxStream;
use std::{collections::BTreeMap, fmt, io};
use waifud_api::{
    disk::{ExportQuery, HostDisk},
    import::DiskFile,
    snapshot::{Snapshot, VmDisks},
};
use waifud_model::{
    command::Actor,
    failover::FenceRights,
    ids::{NodeId, SnapshotId, VmId},
    migration::Migration,
    name::{PoolName, SnapshotName},
    replica::Point,
    size::ByteSize,
    storage::{DiskSet, PoolReading},
    time::Timestamp,
    vm::{Vm, VmSpec},
};
use waifud_tasks::{Cancelled, Task};

/// What a node observes of its pools.
pub type PoolReadings = BTreeMap<PoolName, PoolReading>;

/// Calls that change something wait for the other jobs of the VM, and must not be dropped half-way.
#[async_trait]
pub trait Storage: Send + Sync + fmt::Debug {
    /// Where the disks of a VM are now.
    async fn disks(&self, vm: &Vm) -> Result<VmDisks, StorageError>;

    /// The snapshots of a VM, oldest first.
    async fn snapshots(&self, vm: VmId) -> Result<Vec<OwnSnapshot>, StorageError>;

    /// Fails if the VM may have more snapshots than are listed, in a pool that is unavailable.
    async fn check_all_listed(&self, _vm: VmId) -> Result<(), StorageError> {
        Ok(())
    }

    /// Takes a snapshot, unless the VM has one with this id.
    async fn create_snapshot(
        &self,
        job: Requested,
        id: SnapshotId,
        name: Option<SnapshotName>,
    ) -> Result<OwnSnapshot, StorageError>;

    async fn delete_snapshot(&self, job: Requested, id: SnapshotId) -> Result<(), StorageError>;

    /// Makes a snapshot a manual one.
    async fn keep_snapshot(&self, job: Requested, id: SnapshotId) -> Result<OwnSnapshot, StorageError>;

    /// Replaces the note of a snapshot.
    async fn note_snapshot(&self, job: Requested, id: SnapshotId, note: String) -> Result<OwnSnapshot, StorageError>;

    /// See [`Snapshot::size`].
    async fn snapshot_sizes(&self, _vm: VmId) -> Result<BTreeMap<SnapshotId, ByteSize>, StorageError> {
        Ok(BTreeMap::new())
    }

    /// An empty file without a name, if there is room for so many bytes.
    async fn stage(&self, length: ByteSize) -> Result<std::fs::File, StorageError>;

    /// Keeps a snapshot from being deleted while its restore is proposed.
    async fn pin(&self, vm: &Vm, id: SnapshotId) -> Result<(), StorageError>;

    /// Creates the disks of a new VM from a snapshot, or from the VM as it is. Returns what was copied.
    async fn copy(&self, task: &Task, vm: VmId, from: Option<SnapshotId>, to: VmId) -> Result<DiskSet, StorageError>;

    /// Creates the disks of a new VM from `files`, which are in the order of the disks. Leaves nothing if it fails.
    async fn import(
        &self,
        vm: VmId,
        disks: DiskSet,
        files: Vec<DiskFile>,
        blocks: DiskBlocks,
    ) -> Result<(), StorageError>;

    /// Gives those disks the UEFI variables and the TPM's state of their guest. Either may be empty.
    async fn import_firmware(&self, vm: VmId, variables: Vec<u8>, tpm: Vec<u8>) -> Result<(), StorageError>;

    /// Deletes those disks, because the cluster has refused the VM.
    async fn discard(&self, copy: VmId) -> Result<(), StorageError>;

    /// The root disk of a snapshot, or of the VM as it is, as an image.
    async fn export(&self, task: &Task, vm: VmId, from: Option<SnapshotId>) -> Result<Upload, StorageError>;

    /// The length and the bytes of a disk as one file. If this succeeds, it ends the task with the last of them.
    async fn export_disk(
        &self,
        task: &Task,
        of: Exported<'_>,
        query: &ExportQuery,
    ) -> Result<(u64, Upload), StorageError>;

    /// The pool, the size and the first bytes of an unclaimed disk.
    async fn peek(
        &self,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
    ) -> Result<(PoolName, ByteSize, Vec<u8>), StorageError>;

    /// Creates the root disk of a new VM as a copy of an unclaimed disk. Leaves nothing if it fails.
    async fn copy_unclaimed(
        &self,
        task: &Task,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
        to: &Vm,
    ) -> Result<(), StorageError>;

    /// What this move would send, and what the two nodes know against it. With `measure`, also the speed.
    /// The target gets the `earlier` bytes of other VMs first.
    async fn survey(
        &self,
        vm: &Vm,
        migration: &Migration,
        measure: bool,
        earlier: &BTreeMap<PoolName, ByteSize>,
    ) -> Result<Survey, StorageError>;

    /// Asks a node's libvirt whether it could start a guest with this CPU, machine type and firmware.
    async fn judge(&self, node: NodeId, spec: &VmSpec) -> Judgement;

    /// The newest moment that this node has of another node's VM. With `claim`, it stays until a failover has used it,
    /// and the VM's lease is neither renewed nor given back.
    async fn replica_point(&self, _vm: &Vm, _claim: bool) -> Result<Option<Point>, StorageError> {
        Ok(None)
    }

    /// The leases that this node has given for its replicas, and may take over.
    fn given_leases(&self) -> BTreeMap<VmId, GivenLease> {
        BTreeMap::new()
    }

    /// What Ceph says about the disks of another node's VM.
    async fn ceph_status(&self, _vm: &Vm) -> Result<CephStatus, StorageError> {
        Ok(CephStatus::default())
    }

    /// Which of these rights Ceph denies this node in a pool of the VM, and the remedy.
    async fn missing_right(&self, _spec: &VmSpec, _rights: FenceRights) -> Option<(String, String)> {
        None
    }

    /// Whether a VM of this node has a move that this node has not given up. Its record shows that only with a quorum.
    fn is_moving(&self, vm: &Vm) -> bool {
        vm.moves.current.is_some()
    }

    /// Why the last round for the replica of a VM of this node has failed.
    fn replica_problem(&self, _vm: VmId) -> Option<String> {
        None
    }

    /// What has happened to a disk of a VM on Ceph behind this node's back, and the remedy.
    fn danger(&self, vm: &Vm) -> Option<(String, String)>;

    /// Whether the last scheduled snapshot, merge or move of a VM has failed.
    fn upkeep_has_failed(&self, vm: &Vm) -> bool;
}

#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// Whether the guest is on.
    pub is_on: bool,
    /// About how many bytes of disks and snapshots are sent.
    pub bytes: ByteSize,
    /// The same for each pool of the target.
    pub needed: BTreeMap<PoolName, ByteSize>,
    /// See [`MigrationPlan::erases`](waifud_api::migration::MigrationPlan::erases).
    pub erases: Vec<String>,
    pub per_second: Option<ByteSize>,
    pub snapshots: u32,
    pub leaves_snapshots: bool,
    /// The snapshots that cannot move, because they lack a disk.
    pub incomplete: Vec<SnapshotName>,
    /// Whether both nodes share one of the VM's pools. All that it has there goes along.
    pub has_shared: bool,
    /// Reasons and their remedies.
    pub obstacles: Vec<(String, String)>,
    /// Those that a restart avoids.
    pub live_obstacles: Vec<(String, String)>,
    /// What the target says about the running guest, if it was asked.
    pub judgement: Option<Judgement>,
}

/// What a node's libvirt says about a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    Starts,
    Refused(String),
    Unanswered(String),
}

#[derive(Debug, Clone, Copy)]
pub struct GivenLease {
    pub number: u64,
    /// Whether its owner has not renewed it for long enough.
    pub is_over: bool,
    /// The end of the writes that a failover loses, by the owner's clock. None if this run of the daemon has not renewed it.
    pub until: Option<Timestamp>,
}

#[derive(Debug, Clone, Default)]
pub struct CephStatus {
    /// See [`CephFailover::epoch`](waifud_model::migration::CephFailover::epoch).
    pub epoch: u32,
    /// The addresses of the clients that have the disks open.
    pub watchers: Vec<String>,
    /// Whether the VM's node had all its disks there.
    pub is_whole: bool,
}

#[derive(Debug, Clone, Copy)]
pub enum Exported<'a> {
    /// A snapshot, or the VM as it is.
    Vm(VmId, Option<SnapshotId>),
    Unclaimed(&'a HostDisk),
}

/// The VM of a job, and who asks for it.
#[derive(Debug, Clone)]
pub struct Requested {
    pub vm: VmId,
    pub by: Actor,
}

/// The data of imported files. It ends with an error if any is missing.
pub type DiskBlocks = BoxStream<'static, io::Result<DiskBlock>>;

/// A part of an imported file.
#[derive(Debug)]
pub struct DiskBlock {
    /// The position of the file in the list.
    pub file: usize,
    /// Where it belongs in the file.
    pub offset: u64,
    pub bytes: Vec<u8>,
}

#[derive(Debug, Clone)]
pub struct OwnSnapshot {
    pub id: SnapshotId,
    /// How the API shows it.
    pub shown: Snapshot,
    /// What a restore brings back.
    pub disks: DiskSet,
}

/// Why a job was not done, as text for users.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{0}")]
    Missing(String),
    #[error("{0}")]
    NameTaken(String),
    #[error("{0}")]
    TooMany(String),
    /// A pool has no room.
    #[error("{0}")]
    Full(String),
    /// The present state of the VM or its pools does not allow it.
    #[error("{0}")]
    NotNow(String),
    /// An imported file is damaged, incomplete or unsafe.
    #[error("{0}")]
    BadFile(String),
    /// The storage or the hypervisor failed.
    #[error("{0}")]
    Failed(String),
}

impl From<Cancelled> for StorageError {
    fn from(_: Cancelled) -> Self {
        Self::NotNow("the task was cancelled".to_owned())
    }
}
