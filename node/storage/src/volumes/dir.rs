//! Disks as qcow2 overlays in a directory: only what a guest changes takes space, and making one takes no time. In: a base
//! that never changes, or none; out: `volumes/<vm>.qcow2`, which records the base's absolute path and format.
//!
//! A disk appears under its name only when it is complete: it is made under another name, synced, and renamed. What a crash
//! leaves under such names is removed at the next start.

mod aside;
mod base;

use base::{Base, header};

use super::{
    DataVolume, Deleted, Disks, Volume, VolumeError, Volumes,
    names::{SUFFIX, Which},
    records::Records,
    tables,
};
use crate::{
    images::qemu_img::{Files, QemuImg, ToolError},
    mounts,
};
use async_trait::async_trait;
use std::{
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;
use waifud_common::files::{self, UNFINISHED};
use waifud_model::{ids::VmId, size::ByteSize, template::ImageFormat, vm::Vm};

/// How names of seeds end.
const SEED: &str = ".seed";
/// Disks are whole sectors.
const SECTOR: u64 = 512;

/// Disks in a directory.
#[derive(Debug)]
pub struct DirVolumes {
    dir: Dir,
    tool: QemuImg,
}

impl DirVolumes {
    /// Opens `dir`, makes it if need be, and removes what a crash left unfinished in it. Records of disks lie beside it.
    ///
    /// # Errors
    /// If the directory cannot be used.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, VolumeError> {
        let dir = dir.into();
        // Others may enter but not list: the hypervisor's account opens disks by name.
        fs::DirBuilder::new().recursive(true).mode(0o711).create(&dir).map_err(at("create", &dir))?;
        let dir = Dir(dir.canonicalize().map_err(at("find", &dir))?, Records::beside(&dir));
        for name in dir.names()? {
            if name.starts_with(UNFINISHED) {
                dir.unlink(&dir.0.join(name))?;
            }
        }
        dir.1.open()?;
        // A crash may have come between a disk and its record, and versions before these records made disks too.
        for (vm, which) in dir.managed(|_| true)? {
            dir.1.add(vm, &which)?;
        }
        Ok(Self { dir, tool: QemuImg::default() })
    }

    /// Makes a disk that is not there.
    async fn create(&self, vm: VmId, which: Which, base: Option<&Base>, size: u64) -> Result<(), VolumeError> {
        let dir = self.dir.clone();
        let mut arguments = vec!["-q", "-f", "qcow2"];
        if let Some(base) = base {
            if base.size > size {
                let (have, wanted) = (ByteSize::bytes(base.size), ByteSize::bytes(size));
                return Err(VolumeError::BelowBase { vm, base: base.path.clone(), have, wanted });
            }
            arguments.extend(["-F", base.format, "-b", utf8(&base.path)?]);
        }
        let asked = which.clone();
        let unfinished = on_thread(move || {
            dir.give_up_missing_roots(vm, &asked)?;
            // A disk on the bare mount point would be hidden by the next mount. Where there are disks, it is meant to be so.
            if dir.disks(|_| true)?.is_empty() {
                mounts::check(&dir.0)?;
            }
            dir.unfinished(vm)
        })
        .await?;
        let size = size.to_string();
        arguments.extend([utf8(unfinished.path())?, &size]);
        let files = Files { read: base.map(|base| base.path.as_path()), write: Some(unfinished.path()) };
        self.tool.succeed("create", &arguments, files).await.map_err(|e| self.tool_error(vm, e))?;
        let dir = self.dir.clone();
        on_thread(move || dir.finish(vm, &which, unfinished)).await
    }

    /// Sees to it that a disk that is there is what was asked for.
    async fn adapt(&self, vm: VmId, which: &Which, base: Option<&Base>, size: u64) -> Result<(), VolumeError> {
        let path = self.dir.disk(vm, which);
        let header = header(&path)?;
        tables::check(&path)?;
        let (have, wanted) = (header.backing.map(PathBuf::from), base.map(|base| base.path.clone()));
        match base {
            _ if have == wanted => {}
            // Images are named by their digest: the same name in another directory is the same image, and this data directory
            // was moved.
            Some(base) if have.as_deref().and_then(Path::file_name) == base.path.file_name() => {
                self.rebase(vm, &path, &base.path, base.format).await?;
            }
            // A root disk that was given to a VM as a further disk stands on its image.
            None if matches!(which, Which::Data(_)) => self.follow_image(vm, &path, have.as_deref()).await?,
            _ => return Err(VolumeError::OtherBase { vm, have, wanted }),
        }
        if header.virtual_size > size {
            let (have, wanted) = (ByteSize::bytes(header.virtual_size), ByteSize::bytes(size));
            return Err(VolumeError::Shrink { vm, have, wanted });
        }
        if header.virtual_size < size {
            let arguments = ["-q", "-f", "qcow2", utf8(&path)?, &size.to_string()];
            // QEMU also opens the image below the disk, which may have got another path just now.
            let image = base::header(&path)?.backing.map(PathBuf::from);
            let files = Files { read: image.as_deref(), write: Some(&path) };
            self.tool.succeed("resize", &arguments, files).await.map_err(|e| self.tool_error(vm, e))?;
        }
        Ok(())
    }

    /// Lets a disk find its image again, which lies beside the disks and moved with them.
    async fn follow_image(&self, vm: VmId, disk: &Path, image: Option<&Path>) -> Result<(), VolumeError> {
        let Some((image, name)) =
            image.filter(|image| !image.exists()).and_then(|image| Some((image, image.file_name()?)))
        else {
            return Ok(());
        };
        let moved = self.dir.0.with_file_name("images").join(name);
        if !moved.exists() {
            return Err(VolumeError::OtherBase { vm, have: Some(image.to_owned()), wanted: Some(moved) });
        }
        let format = if moved.extension().is_some_and(|extension| extension == "raw") { "raw" } else { "qcow2" };
        self.rebase(vm, disk, &moved, format).await
    }

    /// Records another path of the same image in a disk.
    async fn rebase(&self, vm: VmId, disk: &Path, image: &Path, format: &str) -> Result<(), VolumeError> {
        let arguments = ["-q", "-u", "-f", "qcow2", "-F", format, "-b", utf8(image)?, utf8(disk)?];
        let files = Files { read: Some(image), write: Some(disk) };
        self.tool.succeed("rebase", &arguments, files).await.map(drop).map_err(|e| self.tool_error(vm, e))
    }

    async fn ensure_one(
        &self,
        vm: VmId,
        which: Which,
        base: Option<Base>,
        size: ByteSize,
    ) -> Result<Volume, VolumeError> {
        let size = size.as_bytes().checked_next_multiple_of(SECTOR).unwrap_or(u64::MAX - SECTOR + 1);
        if self.find_one(vm, which.clone()).await?.is_none() {
            self.create(vm, which.clone(), base.as_ref(), size).await?;
        }
        // Also after making it: true even if another made it first.
        self.adapt(vm, &which, base.as_ref(), size).await?;
        let path = self.dir.disk(vm, &which);
        let dir = self.dir.clone();
        on_thread(move || dir.1.add(vm, &which)).await?;
        Ok(Volume { path, format: ImageFormat::Qcow2 })
    }

    async fn find_one(&self, vm: VmId, which: Which) -> Result<Option<Volume>, VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || dir.find(vm, &which)).await
    }

    /// `qemu-img` says why it failed in words only; two of its reasons are worth knowing apart.
    fn tool_error(&self, vm: VmId, error: ToolError) -> VolumeError {
        match &error {
            ToolError::Failed { said, .. } if said.contains("No space left on device") => {
                VolumeError::NoSpace { vm, dir: self.dir.0.clone() }
            }
            ToolError::Failed { said, .. } if said.contains("Failed to get") && said.contains("lock") => {
                VolumeError::InUse { vm }
            }
            _ => error.into(),
        }
    }
}

/// The directory and its records: everything that blocks.
#[derive(Debug, Clone)]
struct Dir(PathBuf, Records);

impl Dir {
    fn deleted(&self) -> Deleted {
        Deleted::beside(&self.0)
    }

    fn disk(&self, vm: VmId, which: &Which) -> PathBuf {
        self.0.join(which.file(vm))
    }

    /// The disks that are here of VMs that `is_meant` means, in order.
    fn disks(&self, is_meant: impl Fn(VmId) -> bool) -> Result<Vec<(VmId, Which)>, VolumeError> {
        let mut found: Vec<_> = self.names()?.iter().filter_map(|name| Which::of_file(name)).collect();
        found.retain(|(vm, _)| is_meant(*vm));
        found.sort_unstable();
        Ok(found)
    }

    /// The same without those that are kept although no VM uses them.
    fn managed(&self, is_meant: impl Fn(VmId) -> bool) -> Result<Vec<(VmId, Which)>, VolumeError> {
        let mut found = self.disks(is_meant)?;
        found.retain(|(vm, which)| !self.1.is_kept(*vm, which));
        Ok(found)
    }

    /// Disks of `vm` that were made and are not here.
    fn missing(&self, vm: VmId) -> Result<Vec<Which>, VolumeError> {
        let mut made = self.1.of(vm)?;
        made.retain(|which| !self.disk(vm, which).exists());
        Ok(made)
    }

    /// Whoever recreates a VM gives up the root disk that is here. One that is missing may be the only copy of something: if it
    /// comes back, it is kept.
    fn give_up_missing_roots(&self, vm: VmId, new: &Which) -> Result<(), VolumeError> {
        let is_older = |which: &Which| matches!((which, new), (Which::Root(old), Which::Root(new)) if old < new);
        self.missing(vm)?.iter().filter(|which| is_older(which)).try_for_each(|which| self.1.keep(vm, which))
    }

    /// Away with those disks of a VM that `goes` means; the root disk of the last life last: while it is there, the VM is
    /// known to have left something here.
    fn remove(&self, vm: VmId, goes: impl Fn(&Which) -> bool) -> Result<(), VolumeError> {
        let (roots, data): (Vec<_>, Vec<_>) =
            self.disks(|whose| whose == vm)?.into_iter().partition(|(_, which)| matches!(which, Which::Root(_)));
        for (_, which) in data.into_iter().chain(roots).filter(|(_, which)| goes(which)) {
            self.delete(vm, &which)?;
        }
        Ok(())
    }

    fn delete(&self, vm: VmId, which: &Which) -> Result<(), VolumeError> {
        self.unlink(&self.disk(vm, which))?;
        self.1.forget(vm, which)
    }

    /// A file under a name of no meaning. It is gone when it is dropped.
    fn unfinished(&self, vm: VmId) -> Result<NamedTempFile, VolumeError> {
        let named = tempfile::Builder::new().prefix(UNFINISHED).suffix(SUFFIX).tempfile_in(&self.0);
        named.map_err(|e| self.write_error(vm, "create a file in", &self.0, e))
    }

    /// Gives a complete disk its name, for good.
    fn finish(&self, vm: VmId, which: &Which, unfinished: NamedTempFile) -> Result<(), VolumeError> {
        unfinished.as_file().sync_all().map_err(|e| self.write_error(vm, "write", unfinished.path(), e))?;
        let path = self.disk(vm, which);
        // Never over a disk: if two make one at the same time, the second finds the first's.
        match unfinished.persist_noclobber(&path) {
            Ok(_) => self.sync(),
            Err(e) if e.error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            Err(e) => Err(self.write_error(vm, "rename", &path, e.error)),
        }
    }

    fn seed(&self, vm: VmId) -> PathBuf {
        self.0.join(format!("{vm}{SEED}"))
    }

    /// Complete or not at all, and another file than the one a guest may have open.
    fn write_seed(&self, vm: VmId, contents: &[u8]) -> Result<PathBuf, VolumeError> {
        let path = self.seed(vm);
        if fs::read(&path).is_ok_and(|there| there == contents) {
            return Ok(path);
        }
        files::replace(&path, contents).map_err(|e| self.write_error(vm, "write", &path, e))?;
        Ok(path)
    }

    fn find(&self, vm: VmId, which: &Which) -> Result<Option<Volume>, VolumeError> {
        let path = self.disk(vm, which);
        // Not followed: a link in this directory is not ours.
        match files::if_exists(fs::symlink_metadata(&path)).map_err(at("find", &path))? {
            Some(meta) if meta.is_file() => Ok(Some(Volume { path, format: ImageFormat::Qcow2 })),
            Some(_) => Err(VolumeError::Foreign { path, why: "it is not a file".to_owned() }),
            None => Ok(None),
        }
    }

    fn names(&self) -> Result<Vec<String>, VolumeError> {
        let entries = fs::read_dir(&self.0).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(at("list", &self.0))?;
        Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn unlink(&self, path: &Path) -> Result<(), VolumeError> {
        if files::remove(path).map_err(at("remove", path))? { self.sync() } else { Ok(()) }
    }

    /// Makes names durable.
    fn sync(&self) -> Result<(), VolumeError> {
        files::sync(&self.0).map_err(at("write", &self.0))
    }

    fn write_error(&self, vm: VmId, doing: &'static str, path: &Path, source: io::Error) -> VolumeError {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                VolumeError::NoSpace { vm, dir: self.0.clone() }
            }
            _ => VolumeError::Io { doing, path: path.to_owned(), source },
        }
    }
}

/// Runs `work` where it may wait for a disk.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(e) => Err(VolumeError::Io { doing: "work on", path: "volumes".into(), source: e.into() }),
    }
}

fn utf8(path: &Path) -> Result<&str, VolumeError> {
    path.to_str().ok_or_else(|| VolumeError::Foreign { path: path.to_owned(), why: "its path is not UTF-8".to_owned() })
}

fn at<'a>(doing: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { doing, path: path.to_owned(), source }
}

#[async_trait]
impl Volumes for DirVolumes {
    async fn ensure(
        &self,
        vm: VmId,
        life: u32,
        base: Option<(&Path, ImageFormat)>,
        size: ByteSize,
    ) -> Result<Volume, VolumeError> {
        let base = match base.map(|(path, format)| (path.to_owned(), format)) {
            Some((path, format)) => Some(on_thread(move || Base::open(vm, path, format)).await?),
            None => None,
        };
        self.ensure_one(vm, Which::Root(life), base, size).await
    }

    async fn find(&self, vm: VmId, life: u32) -> Result<Option<Volume>, VolumeError> {
        self.find_one(vm, Which::Root(life)).await
    }

    async fn disks(&self, vm: VmId) -> Result<Disks, VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || {
            let here = dir.managed(|whose| whose == vm)?.into_iter();
            Ok(here.map(|(_, which)| (which.clone(), dir.disk(vm, &which))).collect())
        })
        .await
    }

    async fn missing(&self, vm: VmId) -> Result<Disks, VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || {
            let missing = dir.missing(vm)?.into_iter();
            Ok(missing.map(|which| (which.clone(), dir.disk(vm, &which))).collect())
        })
        .await
    }

    async fn remove_old_lives(&self, vm: VmId, keep: u32) -> Result<(), VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || {
            let is_old = |which: &Which| matches!(which, Which::Root(life) if *life < keep);
            dir.remove(vm, |which| is_old(which) && !dir.1.is_kept(vm, which))
        })
        .await
    }

    async fn ensure_data(&self, vm: VmId, disk: &DataVolume, size: ByteSize) -> Result<Volume, VolumeError> {
        self.ensure_one(vm, Which::Data(disk.clone()), None, size).await
    }

    async fn find_data(&self, vm: VmId, disk: &DataVolume) -> Result<Option<Volume>, VolumeError> {
        self.find_one(vm, Which::Data(disk.clone())).await
    }

    async fn remove_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        let (dir, which) = (self.dir.clone(), Which::Data(disk.clone()));
        on_thread(move || dir.delete(vm, &which)).await
    }

    async fn keep_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        let (dir, which) = (self.dir.clone(), Which::Data(disk.clone()));
        on_thread(move || dir.1.keep(vm, &which)).await
    }

    async fn write_seed(&self, vm: VmId, contents: Vec<u8>) -> Result<PathBuf, VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || dir.write_seed(vm, &contents)).await
    }

    async fn set_aside(&self, vm: VmId, was: Option<&Vm>) -> Result<(), VolumeError> {
        let (dir, was) = (self.dir.clone(), was.cloned());
        on_thread(move || dir.set_aside(vm, was.as_ref())).await
    }

    async fn take_back(&self, vm: VmId) -> Result<(), VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || dir.take_back(vm)).await
    }

    async fn remove(&self, vm: VmId) -> Result<(), VolumeError> {
        let dir = self.dir.clone();
        on_thread(move || {
            dir.unlink(&dir.seed(vm))?;
            dir.remove(vm, |_| true)?;
            // Those of disks that were missing already.
            dir.1.of(vm)?.iter().try_for_each(|which| dir.1.forget(vm, which))
        })
        .await
    }

    async fn list(&self) -> Result<Vec<VmId>, VolumeError> {
        let dir = self.dir.clone();
        let mut found: Vec<_> = on_thread(move || dir.managed(|_| true)).await?.into_iter().map(|(vm, _)| vm).collect();
        found.dedup();
        Ok(found)
    }
}

#[cfg(test)]
mod tests;
