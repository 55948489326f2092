//! The directory of snapshots: keeps track of the current one and replaces it.

use super::file::{SnapshotFile, digest_of};
use crate::{
    config::Storage,
    database::{DatabaseError, chain},
};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use rusqlite::Connection;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use waifud_common::files;
use waifud_model::digest::Blake3;

/// Suffix of complete, synced files. The file name is the digest of the content.
const COMPLETE: &str = "snapshot";
/// Suffix of files that are being written.
const PARTIAL: &str = "partial";
/// Name for the last file that could not be read.
const DAMAGED: &str = "damaged";

/// The snapshots of this node. Clones refer to the same directory.
#[derive(Debug, Clone)]
pub(crate) struct Snapshots {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    storage: Storage,
    current: Mutex<Option<SnapshotFile>>,
    partials: AtomicU64,
    built: AtomicU64,
    received: AtomicU64,
}

impl Snapshots {
    /// Opens or creates the directory, finds the newest snapshot and removes everything else.
    pub(crate) fn open(dir: PathBuf, storage: Storage) -> Result<Self, DatabaseError> {
        fs::create_dir_all(&dir).map_err(DatabaseError::io("make the snapshot directory"))?;
        let current = newest(&dir)?;
        clear(&dir, current.as_ref())?;
        Ok(Self {
            shared: Arc::new(Shared {
                dir,
                storage,
                current: Mutex::new(current),
                partials: AtomicU64::new(0),
                built: AtomicU64::new(0),
                received: AtomicU64::new(0),
            }),
        })
    }

    pub(crate) fn current(&self) -> Option<SnapshotFile> {
        self.shared.current.lock().clone()
    }

    /// How many snapshots were built here, and how many were received, since the start.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.shared.built.load(Ordering::Relaxed), self.shared.received.load(Ordering::Relaxed))
    }

    /// The directory. Other files in it are removed at the next start.
    pub(crate) fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// Whether there is space for a copy of the state, plus the same amount for other writes in the meantime.
    pub(crate) fn has_room(&self, state: &Path) -> bool {
        let needed = fs::metadata(state).map_or(0, |state| state.len()).saturating_mul(2);
        // If the free space is unknown, assume that there is enough.
        statvfs(&self.shared.dir)
            .map_or(true, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()) >= needed)
    }

    /// Builds a snapshot through a read-only connection and makes it the current one. Does not block writers.
    pub(crate) fn build(&self, reader: &Connection, state: &Path) -> Result<SnapshotFile, DatabaseError> {
        let partial = self.partial();
        copy(reader, &partial)?;
        let digest = digest_of(&partial).map_err(DatabaseError::io("read the new snapshot"))?;
        files::sync(&partial).map_err(DatabaseError::io("sync a snapshot"))?;
        let snapshot = SnapshotFile::open(partial, digest)?;
        // Once it is renamed, the file stays. If that fails, it is removed.
        snapshot.retire();
        let snapshot = self.keep(snapshot)?;
        checkpoint(state)?;
        self.shared.built.fetch_add(1, Ordering::Relaxed);
        Ok(snapshot)
    }

    /// Makes a complete and synced file the current snapshot, and retires the previous one.
    pub(crate) fn keep(&self, snapshot: SnapshotFile) -> Result<SnapshotFile, DatabaseError> {
        let path = self.shared.dir.join(format!("{}.{COMPLETE}", snapshot.digest()));
        let kept = if snapshot.path() == path {
            snapshot
        } else {
            files::rename(snapshot.path(), &path).map_err(DatabaseError::io("name a snapshot"))?;
            SnapshotFile::open(path, snapshot.digest())?
        };
        let before = self.shared.current.lock().replace(kept.clone());
        if let Some(before) = before
            && before.path() != kept.path()
        {
            before.retire();
        }
        Ok(kept)
    }

    /// Decides on which thread to wait for the disk.
    pub(super) fn storage(&self) -> Storage {
        self.shared.storage
    }

    pub(super) fn partial(&self) -> PathBuf {
        let number = self.shared.partials.fetch_add(1, Ordering::Relaxed);
        self.shared.dir.join(format!("{number}.{PARTIAL}"))
    }

    pub(super) fn count_received(&self) {
        self.shared.received.fetch_add(1, Ordering::Relaxed);
    }
}

/// Copies a database into a new or empty file.
pub(crate) fn copy(reader: &Connection, to: &Path) -> Result<(), DatabaseError> {
    // A single statement is one read transaction, so the copy is consistent. The write-ahead log lets writers
    // continue meanwhile.
    let copied = reader.execute("VACUUM INTO ?1", [to.to_string_lossy()]);
    copied.map(drop).map_err(DatabaseError::sqlite("copy the state"))
}

/// The newest complete snapshot, if there is one.
fn newest(dir: &Path) -> Result<Option<SnapshotFile>, DatabaseError> {
    let mut newest: Option<SnapshotFile> = None;
    for path in list(dir)? {
        let digest = path
            .file_name()
            .and_then(|name| name.to_str()?.strip_suffix(COMPLETE)?.strip_suffix('.')?.parse::<Blake3>().ok());
        let Some(digest) = digest else { continue };
        let snapshot = match SnapshotFile::open(path.clone(), digest) {
            Ok(snapshot) => snapshot,
            Err(error) => {
                // The state may be intact. If it is not, the start fails later because a part of the log is missing.
                tracing::warn!(path = %path.display(), error = chain(&error), "moving a damaged snapshot aside");
                fs::rename(&path, dir.join(DAMAGED)).map_err(DatabaseError::io("set a damaged snapshot aside"))?;
                continue;
            }
        };
        if newest.as_ref().is_none_or(|newest| snapshot.meta().last_log_id > newest.meta().last_log_id) {
            newest = Some(snapshot);
        }
    }
    Ok(newest)
}

/// Removes files that a crash left behind, and all snapshots except the current one.
fn clear(dir: &Path, keep: Option<&SnapshotFile>) -> Result<(), DatabaseError> {
    for path in list(dir)? {
        if keep.is_none_or(|keep| keep.path() != path) && !path.ends_with(DAMAGED) {
            fs::remove_file(&path).map_err(DatabaseError::io("remove an old snapshot"))?;
        }
    }
    Ok(())
}

fn list(dir: &Path) -> Result<Vec<PathBuf>, DatabaseError> {
    let paths = || fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>();
    paths().map_err(DatabaseError::io("list the snapshots"))
}

/// Moves the state's write-ahead log into its file and syncs both. After the Raft log is purged, a restart depends on
/// them. PASSIVE does not wait for readers or writers and does not block them; the new snapshot covers whatever it
/// leaves out.
fn checkpoint(state: &Path) -> Result<(), DatabaseError> {
    let run = || {
        let db = Connection::open(state)?;
        db.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))
    };
    run().map_err(DatabaseError::sqlite("checkpoint the state"))
}
