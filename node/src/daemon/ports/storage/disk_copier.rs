//! Lets the API copy, import and export disks on this node.

use super::{NodeStorage, failed};
use async_trait::async_trait;
use futures::TryStreamExt as _;
use std::fs::File;
use tokio_util::io::ReaderStream;
use waifud_api::{
    disk::{ExportQuery, HostDisk},
    import::{DiskFile, DiskFormat},
};
use waifud_common::causes::chain;
use waifud_control::ports::{DiskBlock, DiskBlocks, DiskCopier, Exported, StorageError, Upload};
use waifud_model::{
    ids::{SnapshotId, VmId},
    name::{PoolName, SnapshotName},
    size::ByteSize,
    storage::DiskSet,
    vm::Vm,
};
use waifud_storage::{
    images::FileFormat,
    volumes::{DiskImportError, IncomingBlock, IncomingDisk, VolumeError, Volumes as _, Which},
};
use waifud_tasks::Task;
use waifud_vms::jobs::Pair;

/// The size of the pieces in which an exported disk is read.
const PIECE: usize = 1 << 20;

#[async_trait]
impl DiskCopier for NodeStorage {
    async fn stage(&self, length: ByteSize) -> Result<File, StorageError> {
        self.jobs().await?.pools.unnamed_file(length).await.map_err(failed)
    }

    async fn copy(&self, task: &Task, vm: VmId, from: Option<SnapshotId>, to: VmId) -> Result<DiskSet, StorageError> {
        self.jobs().await?.copy(task, vm, from, to).await.map_err(failed)
    }

    async fn import(
        &self,
        vm: VmId,
        disks: DiskSet,
        files: Vec<DiskFile>,
        blocks: DiskBlocks,
    ) -> Result<(), StorageError> {
        let disks = Which::all(&disks).into_iter().zip(files).map(|((which, pool, size), file)| {
            let format = match file.format {
                DiskFormat::Raw => FileFormat::Raw,
                DiskFormat::Qcow2 => FileFormat::Qcow2,
                DiskFormat::Vmdk => FileFormat::Vmdk,
            };
            IncomingDisk { which, pool, size, format, length: file.length }
        });
        let disks: Vec<_> = disks.collect();
        let blocks = blocks.map_ok(|DiskBlock { file, offset, bytes }| IncomingBlock { disk: file, offset, bytes });
        self.jobs().await?.pools.import_disks(vm, &disks, blocks).await.map_err(|error| match error {
            DiskImportError::Volume(VolumeError::Reserve { .. } | VolumeError::NoSpace { .. }) => {
                StorageError::Full(format!("the disks do not fit, so nothing was kept: {error}"))
            }
            DiskImportError::Volume(error) => failed(error),
            DiskImportError::Check(_) => StorageError::Failed(chain(&error)),
            DiskImportError::Upload(_) | DiskImportError::Refused { .. } => StorageError::BadFile(chain(&error)),
        })
    }

    async fn import_firmware(&self, vm: VmId, variables: Vec<u8>, tpm: Vec<u8>) -> Result<(), StorageError> {
        self.jobs().await?.pools.keep_variables(vm, 1, Pair { variables, tpm }.pack()).await.map_err(failed)
    }

    async fn discard(&self, copy: VmId) -> Result<(), StorageError> {
        self.jobs().await?.pools.remove(copy).await.map_err(failed)
    }

    async fn export(&self, task: &Task, vm: VmId, from: Option<SnapshotId>) -> Result<Upload, StorageError> {
        let file = self.jobs().await?.export(task, vm, from).await.map_err(failed)?;
        Ok(Box::pin(ReaderStream::with_capacity(tokio::fs::File::from_std(file), PIECE)))
    }

    async fn export_disk(
        &self,
        task: &Task,
        of: Exported<'_>,
        query: &ExportQuery,
    ) -> Result<(u64, Upload), StorageError> {
        let jobs = self.jobs().await?;
        match of {
            Exported::Vm(vm, from) => jobs.export_disk(task, vm, from, query).await.map_err(failed),
            Exported::Unclaimed(disk) => jobs.export_unclaimed(task, disk, query).await.map_err(failed),
        }
    }

    async fn peek(
        &self,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
    ) -> Result<(PoolName, ByteSize, Vec<u8>), StorageError> {
        self.jobs().await?.peek_unclaimed(disk, snapshot).await.map_err(failed)
    }

    async fn copy_unclaimed(
        &self,
        task: &Task,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
        to: &Vm,
    ) -> Result<(), StorageError> {
        self.jobs().await?.copy_unclaimed(task, disk, snapshot, to).await.map_err(failed)
    }
}
