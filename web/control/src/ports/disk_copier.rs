//! The port that copies the data of disks: into a new VM of this node, or out to a user.

use super::{StorageError, Upload};
use async_trait::async_trait;
use futures::stream::BoxStream;
use std::{fmt, io};
use waifud_api::{
    disk::{ExportQuery, HostDisk},
    import::DiskFile,
};
use waifud_model::{
    ids::{SnapshotId, VmId},
    name::{PoolName, SnapshotName},
    size::ByteSize,
    storage::DiskSet,
    vm::Vm,
};
use waifud_tasks::Task;

/// Calls that change something wait for the other jobs of the VM, and must not be dropped half-way.
#[async_trait]
pub trait DiskCopier: Send + Sync + fmt::Debug {
    /// An empty file without a name, if there is room for so many bytes.
    async fn stage(&self, length: ByteSize) -> Result<std::fs::File, StorageError>;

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
}

#[derive(Debug, Clone, Copy)]
pub enum Exported<'a> {
    /// A snapshot, or the VM as it is.
    Vm(VmId, Option<SnapshotId>),
    Unclaimed(&'a HostDisk),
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
