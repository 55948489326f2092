//! What a directory pool leaves to QEMU's programs. The simulation has [its own](super::fake_files).

use super::{
    OpenDisk, Volume, empty,
    error::write_error,
    nbd::NbdDisk,
    sync,
    work::{Result, Source, crash_point, format_name, format_of, on_thread, qemu_img, utf8},
};
use crate::room::Room;
use async_trait::async_trait;
use std::{
    fmt::Debug,
    io,
    ops::Range,
    path::{Path, PathBuf},
};
use waifud_model::{ids::VmId, template::ImageFormat};

/// Works on qcow2 files that no guest writes to. A `chain` is a file, and then those below it.
#[async_trait]
pub(super) trait Tool: Send + Sync + Debug {
    /// Makes `file` an empty one, without a sync. The file below is not opened, because a guest may be writing to it.
    async fn create(&self, vm: VmId, file: &Path, below: Option<(&Path, ImageFormat)>, size: u64) -> Result<()>;

    async fn resize(&self, vm: VmId, chain: &[PathBuf], size: u64) -> Result<()>;

    /// Copies the data of the first file into the second. The first keeps it, so the disk stays whole however this ends.
    async fn commit(&self, vm: VmId, chain: &[PathBuf]) -> Result<()>;

    /// Records in a file that it is based on another one with the same content.
    async fn rebase(&self, vm: VmId, file: &Path, below: &Path) -> Result<()>;

    /// See [`Source::copy_to`].
    async fn copy(&self, vm: VmId, source: &Source, target: &Volume) -> Result<()>;

    async fn open(&self, source: &Source, writable: bool) -> Result<Box<dyn OpenDisk>>;

    /// The ranges that a file has itself, and does not take from those below it. They include zeros that were written.
    async fn written(&self, file: &Path) -> Result<Vec<Range<u64>>>;

    /// The space for such files in a directory. Blocks.
    fn room(&self, dir: &Path) -> io::Result<Room>;
}

#[derive(Debug)]
pub(super) struct Qemu;

#[async_trait]
impl Tool for Qemu {
    async fn create(&self, vm: VmId, file: &Path, below: Option<(&Path, ImageFormat)>, size: u64) -> Result<()> {
        crash_point(vm)?;
        let below = below.map(|(path, format)| (path.to_owned(), format));
        on_thread(&file.to_owned(), move |file| {
            let below = below.as_ref().map(|(path, format)| (path.as_path(), *format));
            empty::write(file, below, size).map_err(write_error(vm, file.parent().unwrap_or(file)))
        })
        .await
    }

    async fn resize(&self, vm: VmId, chain: &[PathBuf], size: u64) -> Result<()> {
        qemu_img(vm, "resize", &["-q", "-f", "qcow2", utf8(&chain[0])?, &size.to_string()], chain, &[&chain[0]]).await
    }

    async fn commit(&self, vm: VmId, chain: &[PathBuf]) -> Result<()> {
        let written: Vec<_> = chain.iter().take(2).map(PathBuf::as_path).collect();
        qemu_img(vm, "commit", &["-q", "-d", "-t", "writeback", "-f", "qcow2", utf8(&chain[0])?], chain, &written).await
    }

    async fn rebase(&self, vm: VmId, file: &Path, below: &Path) -> Result<()> {
        let format = format_name(format_of(below));
        let arguments =
            ["-q", "-u", "-t", "writethrough", "-f", "qcow2", "-F", format, "-b", utf8(below)?, utf8(file)?];
        qemu_img(vm, "rebase", &arguments, &[], &[file]).await
    }

    async fn copy(&self, vm: VmId, source: &Source, target: &Volume) -> Result<()> {
        source.copy_to(vm, target).await
    }

    async fn open(&self, source: &Source, writable: bool) -> Result<Box<dyn OpenDisk>> {
        Ok(Box::new(NbdDisk::open(source, writable).await?))
    }

    async fn written(&self, file: &Path) -> Result<Vec<Range<u64>>> {
        sync::data_ranges(Box::new(NbdDisk::open_layer(&file.to_owned()).await?), file).await
    }

    fn room(&self, dir: &Path) -> io::Result<Room> {
        Room::of(dir)
    }
}
