//! Simulates data loss after a power failure: the end of the state database's write-ahead log is lost, because that log is not
//! synced at every commit. The daemon syncs everything else that it relies on.

use super::rng::SimRng;
use anyhow::{Context, Result};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The size of the log's header, and of a frame with its header and page (<https://sqlite.org/fileformat2.html#walformat>).
const HEADER: usize = 32;
const FRAME: usize = 24 + 4096;
/// The offset in the log's index of the number of frames that are already in the database. The log was synced up to there
/// (<https://sqlite.org/walformat.html#the_wal_index_header>).
const MOVED: usize = 96;

/// A copy of the state database's files while the daemon runs. SQLite cleans them up when the daemon ends.
#[derive(Debug)]
pub(crate) struct Unsynced {
    database: PathBuf,
    bytes: Vec<u8>,
    log: Vec<u8>,
    /// The number of synced bytes of the log.
    synced: usize,
}

impl Unsynced {
    /// Copies the files of a running daemon.
    pub(crate) fn copy(replica: &Path) -> Result<Self> {
        let database = replica.join("state.db");
        let beside = |suffix: &str| match fs::read(database.with_extension(suffix)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        };
        let (log, index) = (beside("db-wal")?, beside("db-shm")?);
        let moved = index.get(MOVED..MOVED + 4).map_or(Ok(0), |word| word.try_into().map(u32::from_ne_bytes))?;
        let synced = (HEADER + usize::try_from(moved)? * FRAME).min(log.len());
        Ok(Self { bytes: fs::read(&database).context("cannot read the state database")?, database, log, synced })
    }

    /// Restores the files without a random part of the unsynced log.
    pub(crate) fn restore_partly(self, mut rng: SimRng) -> Result<()> {
        let left = rng.within(self.synced as u64..self.log.len() as u64 + 1);
        fs::write(&self.database, self.bytes)?;
        fs::write(self.database.with_extension("db-wal"), &self.log[..usize::try_from(left)?])?;
        Ok(())
    }
}
