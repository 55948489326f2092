//! Disks of deleted VMs, beside the VM's record. A deletion can be undone for a while; then they go.
//!
//! ```text
//!   volumes/deleted/seconds             how long this node has run. The time to keep disks is counted by it, so a clock that
//!                                       leaps deletes nothing
//!   volumes/deleted/<vm>/vm.json        when the VM was deleted, and what it was
//!   volumes/deleted/<vm>/<disk's file>  its disks
//!   volumes/deleted/<vm>/<file>.kept    the VM did not use this one, and nobody asked for its deletion
//! ```

use super::{VolumeError, names::Which};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};
use waifud_common::{
    clock::{Clock as _, SystemClock},
    files,
};
use waifud_model::{ids::VmId, size::ByteSize, time::Timestamp, vm::Vm};

const RECORD: &str = "vm.json";
const RUN_TIME: &str = "seconds";
/// How names of marks end.
const KEPT: &str = ".kept";

/// The directory of deleted VMs.
#[derive(Debug, Clone)]
pub struct Deleted(PathBuf);

/// What is said of a deleted VM in its directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// By this node's clock.
    pub deleted_at: Timestamp,
    /// How long this node had run by then, in seconds.
    pub run_time: u64,
    /// What it was. None if the cluster had forgotten it before its disks were found.
    pub vm: Option<Vm>,
}

/// A deleted VM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedVm {
    /// The VM.
    pub id: VmId,
    /// What is known of its deletion.
    pub record: Record,
    /// Its disks, with the space that they take.
    pub disks: Vec<(PathBuf, ByteSize)>,
}

impl Deleted {
    /// Of the disks in `volumes`.
    pub fn beside(volumes: &Path) -> Self {
        Self(volumes.join("deleted"))
    }

    /// Where the disks of a deleted VM are.
    pub(super) fn of(&self, vm: VmId) -> PathBuf {
        self.0.join(vm.to_string())
    }

    /// Makes room for the disks of `vm`. What was said of it before stays: a move that was interrupted goes on.
    pub(super) fn begin(&self, vm: VmId, was: Option<&Vm>) -> Result<PathBuf, VolumeError> {
        let dir = self.of(vm);
        // Documents of the record are secrets, and no guest opens these disks.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(failed("create", &dir))?;
        if !dir.join(RECORD).exists() {
            self.write(vm, &Record { deleted_at: SystemClock.now(), run_time: self.run_time(), vm: was.cloned() })?;
        }
        Ok(dir)
    }

    fn write(&self, vm: VmId, record: &Record) -> Result<(), VolumeError> {
        let dir = self.of(vm);
        let text = serde_json::to_vec_pretty(record).map_err(io::Error::from);
        text.and_then(|text| files::replace(&dir.join(RECORD), &text)).map_err(failed("write", &dir))
    }

    /// All deleted VMs that have disks here, the oldest first.
    pub fn list(&self) -> Result<Vec<DeletedVm>, VolumeError> {
        let mut found = Vec::new();
        for name in names(&self.0)? {
            if let Ok(id) = name.parse()
                && let Some(deleted) = self.find(id)?
            {
                found.push(deleted);
            }
        }
        found.sort_unstable_by_key(|deleted| (deleted.record.run_time, deleted.id));
        Ok(found)
    }

    fn find(&self, id: VmId) -> Result<Option<DeletedVm>, VolumeError> {
        let dir = self.of(id);
        let Some(text) = files::read(&dir.join(RECORD)).map_err(failed("read", &dir))? else { return Ok(None) };
        let record = serde_json::from_slice(&text).map_err(|error| failed("read", &dir)(error.into()))?;
        let mut disks = Vec::new();
        for name in names(&dir)?.into_iter().filter(|name| Which::of_file(name).is_some()) {
            let path = dir.join(name);
            if let Some(meta) = files::if_exists(fs::metadata(&path)).map_err(failed("look at", &path))? {
                disks.push((path, super::inventory::space(&meta)));
            }
        }
        disks.sort_unstable();
        Ok(Some(DeletedVm { id, record, disks }))
    }

    /// Gives a deleted VM its full time again, and says what it was.
    pub fn renew(&self, id: VmId) -> Result<Option<Vm>, VolumeError> {
        let Some(DeletedVm { record, .. }) = self.find(id)? else { return Ok(None) };
        self.write(id, &Record { run_time: self.run_time(), ..record.clone() })?;
        Ok(record.vm)
    }

    /// Away with the disks of a deleted VM, the record last.
    pub fn purge(&self, id: VmId) -> Result<(), VolumeError> {
        let dir = self.of(id);
        for name in names(&dir)?.iter().filter(|name| *name != RECORD) {
            remove(&dir.join(name))?;
        }
        self.end(id)
    }

    /// Away with one disk of a deleted VM; with its last one goes what is said of it.
    pub fn remove_disk(&self, file: &str) -> Result<(), VolumeError> {
        let Some((vm, which)) = Which::of_file(file) else { return Ok(()) };
        remove(&self.of(vm).join(file))?;
        self.mark_kept(vm, &which, false)?;
        if self.disks(vm)?.is_empty() { self.end(vm) } else { Ok(()) }
    }

    /// Away with what is said of a VM whose disks are not here any more.
    pub(super) fn end(&self, id: VmId) -> Result<(), VolumeError> {
        let dir = self.of(id);
        remove(&dir.join(RECORD))?;
        files::if_exists(fs::remove_dir(&dir)).map(drop).map_err(failed("remove", &dir))
    }

    /// The disks in the directory of a VM, and whether the VM used them.
    pub(super) fn disks(&self, id: VmId) -> Result<Vec<(Which, bool)>, VolumeError> {
        let dir = self.of(id);
        let disks = names(&dir)?.into_iter().filter_map(|name| {
            let (_, which) = Which::of_file(&name)?;
            Some((which, !dir.join(name + KEPT).exists()))
        });
        Ok(disks.collect())
    }

    /// Marks a disk that its VM did not use, or takes the mark away.
    pub(super) fn mark_kept(&self, id: VmId, which: &Which, is_kept: bool) -> Result<(), VolumeError> {
        let path = self.of(id).join(which.file(id) + KEPT);
        if is_kept { File::create(&path).map(drop).map_err(failed("create", &path)) } else { remove(&path) }
    }

    /// How long this node has run, in seconds, as it was noted last.
    pub fn run_time(&self) -> u64 {
        fs::read_to_string(self.0.join(RUN_TIME)).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    /// It has run for so much longer. If that cannot be written, disks are kept longer.
    pub fn add_run_time(&self, more: Duration) -> Result<(), VolumeError> {
        let path = self.0.join(RUN_TIME);
        let all = self.run_time().saturating_add(more.as_secs());
        // Without the directory, nothing was ever deleted here.
        files::if_exists(fs::write(&path, all.to_string())).map(drop).map_err(failed("write", &path))
    }
}

fn names(dir: &Path) -> Result<Vec<String>, VolumeError> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = files::if_exists(entries).map_err(failed("list", dir))?.unwrap_or_default();
    Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

fn remove(path: &Path) -> Result<(), VolumeError> {
    files::remove(path).map(drop).map_err(failed("remove", path))
}

fn failed<'a>(doing: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> VolumeError + use<'a> {
    move |source| VolumeError::Io { doing, path: path.to_owned(), source }
}
