//! How operations on disks run: on a thread that may block, or in `qemu-img`.

use super::{Remote, Volume, VolumeError, error::at, nbd::NbdDisk, sync};
use crate::images::qemu_img::{Files, QemuImg, ToolError};
use std::{
    ops::Range,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::{ids::VmId, template::ImageFormat};

pub(super) type Result<T> = std::result::Result<T, VolumeError>;

/// The content of a disk that does not change while it is read.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) format: ImageFormat,
    /// Its file or device, then the files that it depends on.
    pub(super) chain: Vec<PathBuf>,
    pub(super) remote: Option<Box<Remote>>,
    /// Where it may have other bytes than zeros, if its pool knows that better than QEMU.
    pub(super) data: Option<Vec<Range<u64>>>,
    /// It is read only once, so it should not fill the host's page cache.
    pub(super) is_read_once: bool,
}

impl Source {
    pub(super) const fn files(format: ImageFormat, chain: Vec<PathBuf>) -> Self {
        Self { format, chain, remote: None, data: None, is_read_once: false }
    }

    /// For a volume that depends on no other file.
    pub(super) fn of(volume: &Volume) -> Self {
        Self { remote: volume.remote.clone(), ..Self::files(volume.format, vec![volume.path.clone()]) }
    }

    /// Copies it durably into a volume that has only zeros.
    pub(super) async fn copy_to(&self, vm: VmId, target: &Volume) -> Result<()> {
        match self.remote {
            Some(_) => carry(NbdDisk::open(self, false).await?, &self.chain[0], target).await,
            None => copy(vm, format_name(self.format), &self.chain, target).await,
        }
    }
}

/// As [`Source::copy_to`], for any format that QEMU knows.
pub(super) async fn copy(vm: VmId, format: &str, chain: &[PathBuf], target: &Volume) -> Result<()> {
    if target.remote.is_some() {
        return carry(NbdDisk::open_files(format, chain, false).await?, &chain[0], target).await;
    }
    let formats = ["-f", format, "-O", format_name(target.format)];
    let options = ["-q", "-n", "--target-is-zero", "-t", "writeback"];
    let arguments = [&options[..], &formats, &[utf8(&chain[0])?, utf8(&target.path)?]].concat();
    qemu_img(vm, "convert", &arguments, chain, &[&target.path]).await?;
    on_thread(&target.path, |path| files::sync(path).map_err(at("write", path))).await
}

/// Copies to or from Ceph. The program that reads qcow2 files must not reach the network, so each side has its own.
async fn carry(from: NbdDisk, path: &Path, target: &Volume) -> Result<()> {
    let to = NbdDisk::open(&Source::of(target), true).await?;
    sync::copy((Box::new(from), path), (Box::new(to), &target.path)).await
}

/// Runs `work` on a copy of `subject`, where it may wait for a disk.
pub(super) async fn on_thread<S: Clone + Send + 'static, T: Send + 'static>(
    subject: &S,
    work: impl FnOnce(&S) -> Result<T> + Send + 'static,
) -> Result<T> {
    let subject = subject.clone();
    let done = tokio::task::spawn_blocking(move || work(&subject)).await;
    done.map_err(|error| at("work on", Path::new("volumes"))(error.into()))?
}

/// Runs `qemu-img` with access to these files only.
pub(super) async fn qemu_img(
    vm: VmId,
    command: &str,
    arguments: &[&str],
    read: &[PathBuf],
    write: &[&Path],
) -> Result<()> {
    crash_point(vm)?;
    let read: Vec<_> = read.iter().map(PathBuf::as_path).collect();
    let tool = if matches!(command, "convert" | "commit") { QemuImg::for_whole_disks() } else { QemuImg::default() };
    // It gives its reasons only as text.
    match tool.succeed(command, arguments, Files { read: &read, write }).await {
        Err(ToolError::Failed { message, .. }) if message.contains("No space left on device") => {
            Err(VolumeError::NoSpace {
                vm,
                dir: write.iter().find_map(|path| path.parent()).unwrap_or(Path::new("")).into(),
            })
        }
        Err(ToolError::Failed { message, .. }) if message.contains("Failed to get") && message.contains("lock") => {
            Err(VolumeError::InUse { vm })
        }
        other => Ok(other.map(drop)?),
    }
}

pub(super) const fn format_name(format: ImageFormat) -> &'static str {
    match format {
        ImageFormat::Qcow2 => "qcow2",
        ImageFormat::Raw | ImageFormat::Iso => "raw",
    }
}

/// The format of an image or a layer, by the name that waifud gave its file.
pub(super) fn format_of(below: &Path) -> ImageFormat {
    if below.extension().is_some_and(|extension| extension == "raw") { ImageFormat::Raw } else { ImageFormat::Qcow2 }
}

pub(super) fn utf8(path: &Path) -> Result<&str> {
    path.to_str().ok_or_else(|| VolumeError::Foreign { path: path.to_owned(), why: "its path is not UTF-8".to_owned() })
}

/// The names in a directory; none if it does not exist.
pub(super) fn names_in(dir: &Path) -> Result<Vec<String>> {
    let entries = std::fs::read_dir(dir).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = files::if_exists(entries).map_err(at("list", dir))?.unwrap_or_default();
    Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

/// Removes a file durably, if it exists.
pub(super) fn unlink(dir: &Path, name: &str) -> Result<()> {
    let path = dir.join(name);
    if files::remove(&path).map_err(at("remove", &path))? { files::sync(dir).map_err(at("write", dir)) } else { Ok(()) }
}

/// A part of a name that is never used again.
pub(super) fn unique() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Called before each change to the storage of a VM. The tests stop every operation at each of these points.
#[cfg(not(test))]
pub(super) const fn crash_point(_: VmId) -> Result<()> {
    Ok(())
}

#[cfg(test)]
pub(super) use super::tests::crashes::crash_point;
