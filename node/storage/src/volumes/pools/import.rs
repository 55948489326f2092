//! Creates the disks of a new VM from files that a user sends.
//!
//! The files are untrusted. They arrive as unfinished files, which no restart leaves behind. All of them are checked
//! before the first disk is created, and the confined `qemu-img` copies their data.

use super::Pools;
use crate::{
    images::{FileFormat, ImageError, guest_disk, qemu_img::ToolError},
    volumes::{
        VolumeError, Volumes as _, Which,
        error::{at, write_error},
        pool::Origin,
        work::{copy, on_thread},
    },
};
use futures::{Stream, StreamExt as _};
use std::{io, os::unix::fs::FileExt as _, path::PathBuf, pin::pin, sync::Arc};
use tempfile::NamedTempFile;
use waifud_common::files::UNFINISHED;
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize, storage::PoolKind};

/// How much is written between two checks of a pool's reserve.
const CHECK_EVERY: u64 = 8 << 20;

/// A disk to create, and the file that it is created from.
#[derive(Debug, Clone)]
pub struct IncomingDisk {
    pub which: Which,
    pub pool: PoolName,
    pub size: ByteSize,
    pub format: FileFormat,
    /// The length of the file, including its holes.
    pub length: u64,
}

/// A part of one of the files.
#[derive(Debug)]
pub struct IncomingBlock {
    /// The position of its disk in the list.
    pub disk: usize,
    /// Where it belongs in the file.
    pub offset: u64,
    pub bytes: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum DiskImportError {
    #[error("the upload broke off")]
    Upload(#[source] io::Error),
    /// A file must not be used.
    #[error("disk {disk}: {why}")]
    Refused { disk: String, why: String },
    #[error(transparent)]
    Check(ImageError),
    /// A pool is full, or has failed.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

type Result<T> = std::result::Result<T, DiskImportError>;

#[derive(Debug)]
struct Received<'a> {
    disk: &'a IncomingDisk,
    pool: PoolName,
    dir: PathBuf,
    file: Arc<NamedTempFile>,
    /// How much may be written before the next check of the reserve.
    allowance: u64,
}

impl IncomingDisk {
    fn refused(&self, why: impl ToString) -> DiskImportError {
        let disk = self.which.label().to_owned();
        DiskImportError::Refused { disk, why: why.to_string() }
    }
}

impl Pools {
    /// Creates all disks of a VM that has none yet. What no block covers is zeros, and takes no space. After an error, nothing
    /// is left.
    pub async fn import_disks(
        &self,
        vm: VmId,
        disks: &[IncomingDisk],
        blocks: impl Stream<Item = io::Result<IncomingBlock>> + Send,
    ) -> Result<()> {
        let files = self.receive(vm, disks, blocks).await?;
        let mut checked = Vec::new();
        for file in files {
            checked.push((file.check().await?, file));
        }
        let created = self.convert_all(vm, checked).await;
        if created.is_err() {
            self.remove(vm).await?;
        }
        created
    }

    /// A file in the default pool that ends with its last descriptor, if the pool has room for `length` bytes.
    pub async fn unnamed_file(&self, length: ByteSize) -> std::result::Result<std::fs::File, VolumeError> {
        let status = self.after_moves(&PoolName::default(), None).await?;
        status.check_room(length)?;
        let dir = PathBuf::from(status.settings.place);
        on_thread(&dir, |dir| tempfile::tempfile_in(dir).map_err(at("write a file in", dir))).await
    }

    async fn receive<'a>(
        &self,
        vm: VmId,
        disks: &'a [IncomingDisk],
        blocks: impl Stream<Item = io::Result<IncomingBlock>> + Send,
    ) -> Result<Vec<Received<'a>>> {
        let mut files = Vec::new();
        for disk in disks {
            files.push(self.begin_file(vm, disk).await?);
        }
        let mut blocks = pin!(blocks);
        while let Some(block) = blocks.next().await {
            let IncomingBlock { disk, offset, bytes } = block.map_err(DiskImportError::Upload)?;
            let length = bytes.len() as u64;
            let file = files.get_mut(disk).filter(|file| offset.saturating_add(length) <= file.disk.length);
            let file = file.ok_or_else(|| DiskImportError::Upload(io::Error::other("a block is outside the files")))?;
            if file.allowance < length {
                self.after_moves(&file.pool, None).await?.check_room(ByteSize::bytes(length))?;
                file.allowance = CHECK_EVERY;
            }
            file.allowance = file.allowance.saturating_sub(length);
            let dir = file.dir.clone();
            let write = move |file: &Arc<NamedTempFile>| {
                file.as_file().write_all_at(&bytes, offset).map_err(write_error(vm, &dir))
            };
            on_thread(&file.file, write).await?;
        }
        Ok(files)
    }

    /// An empty file in the disk's pool, or in the default one if that pool is no directory of this node.
    async fn begin_file<'a>(&self, vm: VmId, disk: &'a IncomingDisk) -> Result<Received<'a>> {
        let status = self.status(&disk.pool).await?;
        status.check_room(ByteSize::ZERO)?;
        let status = match status.settings.kind {
            PoolKind::Dir => status,
            PoolKind::Zfs | PoolKind::Rbd | PoolKind::Nfs => self.status(&PoolName::default()).await?,
        };
        let dir = PathBuf::from(status.settings.place);
        let length = disk.length;
        let file = on_thread(&dir, move |dir| {
            let file = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(dir);
            let sized = file.and_then(|file| file.as_file().set_len(length).map(|()| file));
            sized.map_err(write_error(vm, dir))
        });
        let file = Arc::new(file.await?);
        Ok(Received { disk, pool: status.settings.name, dir, file, allowance: 0 })
    }

    /// Each file comes with the space that its data takes, and is deleted as soon as it is copied.
    async fn convert_all(&self, vm: VmId, files: Vec<(ByteSize, Received<'_>)>) -> Result<()> {
        let mut created = Vec::new();
        for (data, Received { disk, file, .. }) in files {
            self.after_moves(&disk.pool, None).await?.check_room(data)?;
            let pool = self.pool(&disk.pool).await?;
            let volume = pool.create(vm, &disk.which, Origin::Zeros, disk.size.as_bytes()).await?;
            self.note_place(vm, &disk.which, &disk.pool).await?;
            match copy(vm, disk.format.name(), &[file.path().to_owned()], &volume).await {
                Err(VolumeError::Tool(ToolError::Failed { message, .. })) => {
                    return Err(disk.refused(guest_disk::unconvertible(&message, file.path())));
                }
                copied => copied?,
            }
            created.push(&disk.which);
            // Deleting a large file takes seconds.
            tokio::task::spawn_blocking(move || drop(file)).await.ok();
        }
        // Until their VM is recorded, the disks are listed as unclaimed, and a user may have deleted one.
        let mut located = self.locate(vm).await?;
        Ok(created.into_iter().try_for_each(|which| located.take(vm, which).map(drop))?)
    }
}

impl Received<'_> {
    /// Returns the space that the data takes.
    async fn check(&self) -> Result<ByteSize> {
        match guest_disk::check(self.file.path(), self.disk.format).await {
            Ok(found) if found.size <= self.disk.size => Ok(found.data),
            Ok(found) => Err(self.disk.refused(format!(
                "the file contains a disk of {} bytes, which does not fit into {}",
                found.size.as_bytes(),
                self.disk.size.as_bytes()
            ))),
            Err(ImageError::Refused(refusal)) => Err(self.disk.refused(refusal)),
            Err(error) => Err(DiskImportError::Check(error)),
        }
    }
}
