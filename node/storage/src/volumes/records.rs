//! Which disks were made on this node, recorded apart from the disks themselves. So a missing disk is told from one that never
//! existed, even if the disks' file system is not mounted and libvirt has lost its definitions.
//!
//! Each record is an empty file in a directory beside the disks' directory, so none can be half written:
//!
//! ```text
//!   <disk's file>        the disk was made, and was not removed since
//!   <disk's file>.kept   no VM uses the disk, and nobody asked for its deletion: it is neither used nor deleted
//! ```

use super::{VolumeError, names::Which};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::ids::VmId;

/// How names of records of kept disks end.
const KEPT: &str = ".kept";

/// The directory of records.
#[derive(Debug, Clone)]
pub(super) struct Records(PathBuf);

impl Records {
    /// Those of the disks in `disks`, which may be a mount point or a link: the records lie beside it, not in it.
    pub(super) fn beside(disks: &Path) -> Self {
        let mut name = disks.as_os_str().to_owned();
        name.push(".made");
        Self(name.into())
    }

    /// Makes the directory if it is not there.
    pub(super) fn open(&self) -> Result<(), VolumeError> {
        fs::create_dir_all(&self.0).map_err(self.failed("create"))
    }

    /// The disk is here, and in use. Durable on return.
    pub(super) fn add(&self, vm: VmId, which: &Which) -> Result<(), VolumeError> {
        let was_kept = self.drop_file(&self.kept(vm, which))?;
        let record = self.made(vm, which);
        if record.exists() && !was_kept {
            return Ok(());
        }
        File::create(record).and_then(|file| file.sync_all()).map_err(self.failed("write"))?;
        self.sync()
    }

    /// The disk is no VM's any more, and stays.
    pub(super) fn keep(&self, vm: VmId, which: &Which) -> Result<(), VolumeError> {
        File::create(self.kept(vm, which)).map_err(self.failed("write"))?;
        self.drop_file(&self.made(vm, which))?;
        self.sync()
    }

    /// The disk was deleted.
    pub(super) fn forget(&self, vm: VmId, which: &Which) -> Result<(), VolumeError> {
        let had = [self.drop_file(&self.made(vm, which))?, self.drop_file(&self.kept(vm, which))?];
        if had.contains(&true) { self.sync() } else { Ok(()) }
    }

    /// The disks of `vm` that were made and not removed since, whether they are here or not.
    pub(super) fn of(&self, vm: VmId) -> Result<Vec<Which>, VolumeError> {
        let entries = fs::read_dir(&self.0).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = files::if_exists(entries).map_err(self.failed("list"))?.unwrap_or_default();
        let of_entry = |entry: &fs::DirEntry| Which::of_file(entry.file_name().to_str()?);
        Ok(entries.iter().filter_map(of_entry).filter(|(whose, _)| *whose == vm).map(|(_, which)| which).collect())
    }

    pub(super) fn is_kept(&self, vm: VmId, which: &Which) -> bool {
        self.kept(vm, which).exists()
    }

    fn made(&self, vm: VmId, which: &Which) -> PathBuf {
        self.0.join(which.file(vm))
    }

    fn kept(&self, vm: VmId, which: &Which) -> PathBuf {
        self.0.join(which.file(vm) + KEPT)
    }

    /// True if it was there.
    fn drop_file(&self, path: &Path) -> Result<bool, VolumeError> {
        files::remove(path).map_err(self.failed("remove"))
    }

    fn sync(&self) -> Result<(), VolumeError> {
        files::sync(&self.0).map_err(self.failed("write"))
    }

    fn failed(&self, doing: &'static str) -> impl FnOnce(io::Error) -> VolumeError + use<> {
        let path = self.0.clone();
        move |source| VolumeError::Io { doing, path, source }
    }
}
