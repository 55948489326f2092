//! The records of deleted VMs, whose disks the pools keep for a while.
//!
//! ```text
//!   volumes/deleted/seconds        how long this node has run
//!   volumes/deleted/<vm>/vm.json   when the VM was deleted, and its record
//! ```

use super::{
    error::at,
    share::{CurrentShare, Share},
    work::{Result, crash_point, names_in, unlink},
};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
    files,
};
use waifud_model::{ids::VmId, side_files, time::Timestamp, vm::Vm};

/// The directory in a pool for deleted VMs.
pub(super) const DELETED: &str = "deleted";
/// The one for what moves to other nodes have left behind.
pub(super) const MOVED: &str = "moved";

const RECORD: &str = side_files::DELETED_VM.suffix();
const RUN_TIME: &str = side_files::RUN_TIME.suffix();

/// The directory of deleted VMs. All methods block.
#[derive(Debug, Clone)]
pub struct Deleted(PathBuf, CurrentShare);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub deleted_at: Timestamp,
    /// See [`Deleted::run_time`].
    pub run_time: u64,
    /// The VM. None if the cluster had forgotten it before its disks were found.
    pub vm: Option<Vm>,
}

impl Deleted {
    pub(super) fn new(default_pool: &Path, share: CurrentShare) -> Self {
        Self(default_pool.join(DELETED), share)
    }

    fn dir(&self, vm: VmId) -> PathBuf {
        self.0.join(vm.to_string())
    }

    /// Records a deletion. Without `was`, an earlier record of the VM stays.
    pub(super) fn begin(&self, vm: VmId, was: Option<Vm>) -> Result<()> {
        let was = was.or(self.find(vm)?.and_then(|record| record.vm));
        // The documents in the record are secrets.
        files::private_dir(&self.dir(vm)).map_err(at("create", &self.0))?;
        self.write(vm, &Record { deleted_at: SystemClock.now(), run_time: self.run_time(), vm: was })
    }

    fn write(&self, vm: VmId, record: &Record) -> Result<()> {
        crash_point(vm)?;
        let path = self.dir(vm).join(RECORD);
        let text = serde_json::to_vec_pretty(record).map_err(io::Error::from);
        text.and_then(|text| files::replace(&path, &text)).map_err(at("write", &path))
    }

    /// All deleted VMs, the oldest first.
    pub fn list(&self) -> Result<Vec<(VmId, Record)>> {
        let mut found = Vec::new();
        for id in names_in(&self.0)?.iter().filter_map(|name| name.parse().ok()) {
            found.extend(self.find(id)?.map(|record| (id, record)));
        }
        found.sort_unstable_by_key(|(id, record)| (record.run_time, *id));
        Ok(found)
    }

    /// Writes each damaged record again whose VM is `known`. Its retention time begins again.
    pub fn mend(&self, known: impl Fn(VmId) -> Option<Vm>) -> Result<()> {
        for id in names_in(&self.0)?.iter().filter_map(|name| name.parse().ok()) {
            if let Err(error) = self.find(id)
                && let Some(vm) = known(id)
            {
                tracing::warn!(vm = %id, error = chain(&error), "writing the record of a deleted VM again");
                self.write(id, &Record { deleted_at: SystemClock.now(), run_time: self.run_time(), vm: Some(vm) })?;
            }
        }
        Ok(())
    }

    /// For lists that people read, where one damaged record must not hide the others.
    pub fn readable(&self) -> Result<Vec<(VmId, Record)>> {
        let ids = names_in(&self.0)?.into_iter().filter_map(|name| name.parse().ok());
        Ok(ids.filter_map(|id| Some((id, self.find(id).ok()??))).collect())
    }

    pub fn find(&self, vm: VmId) -> Result<Option<Record>> {
        if !self.1.lock().has(vm) {
            return Ok(None);
        }
        let path = self.dir(vm).join(RECORD);
        side_files::DELETED_VM.read_json(&path).map_err(at("read", &self.0))
    }

    /// Restarts the retention time of a deleted VM, and returns the VM.
    pub fn renew(&self, vm: VmId) -> Result<Option<Vm>> {
        let Some(record) = self.find(vm)? else { return Ok(None) };
        self.write(vm, &Record { run_time: self.run_time(), ..record.clone() })?;
        Ok(record.vm)
    }

    /// Removes the record of a VM that has no deleted disks any more.
    pub(super) fn end(&self, vm: VmId) -> Result<()> {
        if !self.1.lock().has(vm) {
            return Ok(());
        }
        crash_point(vm)?;
        unlink(&self.dir(vm), RECORD)?;
        remove_if_empty(&self.dir(vm))
    }

    /// How many seconds this node has run since something first had to be kept for a time. Retention is counted in them, so
    /// that a clock that jumps deletes nothing.
    pub fn run_time(&self) -> u64 {
        side_files::RUN_TIME.read_text(&self.0.join(RUN_TIME)).ok().flatten().unwrap_or(0)
    }

    /// Makes sure that the run time is counted from now on, and returns it.
    pub fn count_run_time(&self) -> Result<u64> {
        files::private_dir(&self.0).map_err(at("create", &self.0))?;
        Ok(self.run_time())
    }

    /// Adds to the run time. If that fails, disks are kept longer.
    pub fn add_run_time(&self, more: Duration) -> Result<()> {
        // Two nodes would halve each other's retention.
        if *self.1.lock() != Share::All {
            return Ok(());
        }
        let path = self.0.join(RUN_TIME);
        let all = self.run_time().saturating_add(more.as_secs()).to_string();
        // The file is not emptied first: a deletion at that moment would record zero, and be due at once.
        let file = fs::File::options().write(true).create(true).truncate(false).open(&path);
        let written = file.and_then(|mut file| io::Write::write_all(&mut file, all.as_bytes()));
        files::if_exists(written).map(drop).map_err(at("write", &path))
    }
}

pub(super) fn remove_if_empty(dir: &Path) -> Result<()> {
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        other => files::if_exists(other).map(drop).map_err(at("remove", dir)),
    }
}
