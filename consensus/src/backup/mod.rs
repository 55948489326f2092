//! Backups: the whole state in one encrypted file, to be kept outside the cluster.
//!
//! A backup is created from a copy of the state and a password. The file has the format of age, so that it can
//! also be opened without waifud, and contains one SQLite database. `waifud restore` creates a cluster from it: see
//! [`recover`](crate::recover).

mod age;

use crate::{
    database::DatabaseError,
    raft::applied::{self, Applied},
    snapshot::{self, Snapshots},
};
use rusqlite::Connection;
use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Seek as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// An encrypted copy of the state. The file has no name and is deleted when this is dropped.
#[derive(Debug)]
pub struct Backup {
    /// The file, positioned at its beginning.
    pub file: File,
    pub bytes: u64,
    /// The last log entry that the backup includes.
    pub applied: Applied,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("there is no room for a copy of the state")]
    NoRoom,
    #[error("the state cannot be copied")]
    Copy(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl From<DatabaseError> for BackupError {
    fn from(error: DatabaseError) -> Self {
        Self::Copy(error.into())
    }
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        Self::Copy(error.into())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    #[error("this is no backup of a cluster")]
    NoBackup,
    #[error("the password is wrong")]
    Password,
    #[error("the backup is damaged or incomplete")]
    Damaged,
    #[error("the backup cannot be opened")]
    Io(#[from] io::Error),
}

/// Copies and encrypts the state that `db` reads. `state` is the path of its file.
pub(crate) fn seal(
    db: &Connection,
    state: &Path,
    snapshots: &Snapshots,
    password: &str,
) -> Result<Backup, BackupError> {
    // Needs space for the copy and for its encrypted form.
    if !snapshots.has_room(state) {
        return Err(BackupError::NoRoom);
    }
    let copy = tempfile::NamedTempFile::new_in(snapshots.dir())?;
    snapshot::copy(db, copy.path())?;
    let reader = snapshot::read_only(copy.path())?;
    let applied = applied::applied(&reader, &applied::progress(&reader)?)?;
    let mut file = tempfile::tempfile_in(snapshots.dir())?;
    let mut to = BufWriter::new(&file);
    age::seal(password, &mut copy.reopen()?, &mut to)?;
    to.flush()?;
    drop(to);
    let bytes = file.stream_position()?;
    file.rewind()?;
    Ok(Backup { file, bytes, applied })
}

/// Encrypts a backup with another password, in memory.
pub fn reseal(mut backup: &[u8], from: &str, to: &str) -> Result<Vec<u8>, UnsealError> {
    let (mut plain, mut sealed) = (Vec::new(), Vec::new());
    age::unseal(from, &mut backup, &mut plain)?;
    age::seal(to, &mut plain.as_slice(), &mut sealed)?;
    Ok(sealed)
}

/// Decrypts `backup` into `dir`, so that a node can start from that state.
pub fn unseal(backup: &Path, password: &str, dir: &Path) -> Result<(), UnsealError> {
    fs::create_dir_all(dir)?;
    let state = fs::OpenOptions::new().create_new(true).write(true).mode(0o600).open(dir.join("state.db"))?;
    let mut to = BufWriter::new(&state);
    age::unseal(password, &mut BufReader::new(File::open(backup)?), &mut to)?;
    to.flush()?;
    drop(to);
    Ok(state.sync_all()?)
}
