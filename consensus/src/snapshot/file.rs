//! A snapshot file and its metadata.

use crate::{
    database::DatabaseError,
    raft::{applied, types::SnapshotMeta},
    state,
};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::{Connection, OpenFlags};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use waifud_model::digest::Blake3;

/// A snapshot on disk. If it was replaced, the file is removed when the last handle is dropped.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    meta: SnapshotMeta,
    digest: Blake3,
    bytes: u64,
    layout: u32,
    retired: AtomicBool,
}

impl SnapshotFile {
    pub(super) fn open(path: PathBuf, digest: Blake3) -> Result<Self, DatabaseError> {
        let bytes = fs::metadata(&path).map_err(DatabaseError::io("look at a snapshot"))?.len();
        let db = read_only(&path)?;
        let progress = applied::progress(&db)?;
        let layout = state::layout(&db).map_err(DatabaseError::sqlite("read the layout of a snapshot"))?;
        let meta = SnapshotMeta { last_log_id: progress.last, last_membership: progress.membership };
        Ok(Self(Arc::new(Inner { path, meta, digest, bytes, layout, retired: AtomicBool::new(false) })))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0.path
    }

    /// The last entry and the membership that it includes.
    pub(crate) fn meta(&self) -> &SnapshotMeta {
        &self.0.meta
    }

    /// BLAKE3 of the file.
    pub(crate) fn digest(&self) -> Blake3 {
        self.0.digest
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// The feature level whose tables it has.
    pub(crate) fn layout(&self) -> u32 {
        self.0.layout
    }

    /// Checks that the content has not changed.
    pub(crate) fn verify(&self) -> Result<(), DatabaseError> {
        let found = digest_of(&self.0.path).map_err(DatabaseError::io("read a snapshot"))?;
        if found == self.0.digest {
            Ok(())
        } else {
            Err(DatabaseError::Corrupt(format!("snapshot {} does not match its digest", self.0.path.display())))
        }
    }

    /// Removes the file once no handle refers to it.
    pub(super) fn retire(&self) {
        self.0.retired.store(true, Ordering::Release);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if *self.retired.get_mut()
            && let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            // The next start removes it.
            tracing::warn!(path = %self.path.display(), %error, "could not remove an old snapshot");
        }
    }
}

/// Opens a snapshot as immutable: without locks, journal or write-ahead log.
pub(crate) fn read_only(path: &Path) -> Result<Connection, DatabaseError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX | OpenFlags::SQLITE_OPEN_URI;
    Connection::open_with_flags(immutable_uri(path), flags).map_err(DatabaseError::sqlite("open a snapshot"))
}

/// The `file:` URI of a path for SQLite (<https://sqlite.org/uri.html>).
pub(super) fn immutable_uri(path: &Path) -> String {
    format!("file:{}?immutable=1", percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC))
}

/// BLAKE3 of a whole file.
pub(super) fn digest_of(path: &Path) -> io::Result<Blake3> {
    let mut hasher = blake3::Hasher::new();
    io::copy(&mut File::open(path)?, &mut hasher)?;
    Ok(Blake3(*hasher.finalize().as_bytes()))
}
