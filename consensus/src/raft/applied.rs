//! The applied state (`state.db`) for Raft. Committed entries are applied in batches, and the last applied index is
//! saved in the same transaction.
//!
//! Every entry has an [`Outcome`]. A power cut may lose the last transactions. Their entries are then applied again
//! from the log, because the saved index was lost with them.

use super::{
    stored::{self, MembersAt, Position},
    types::{Entry, LogId, Logged, Outcome, StoredMembership},
};
use crate::{
    config::Storage,
    database::{Counters, DatabaseError, Halted, Readers, Writer, sync_leftovers},
    snapshot::{self, SnapshotFile, Snapshots},
    state::{self, ApplyCache},
};
use openraft::{EntryPayload, entry::RaftEntry};
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    io, mem,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::sync::watch;
use waifud_common::files;
use waifud_model::time::Timestamp;

/// How far the local replica has applied the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Applied {
    /// The index of the last applied entry; zero before the first.
    pub index: u64,
    /// The log time of the last accepted command.
    pub at: Timestamp,
    /// The cluster's feature level; zero before the cluster exists.
    pub level: u32,
}

/// The last applied entry and the current membership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Progress {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

/// The applied state on disk. Clones refer to the same one.
#[derive(Debug, Clone)]
pub(crate) struct AppliedState {
    path: PathBuf,
    writer: Writer,
    readers: Readers,
    progress: Arc<Mutex<Progress>>,
    /// The cache that belongs to the writer's connection. It is taken out while the writer works, so that a failure
    /// leaves no stale cache.
    apply_cache: Arc<Mutex<ApplyCache>>,
    applied: watch::Sender<Applied>,
    halted: Halted,
}

impl AppliedState {
    pub(crate) fn open(dir: &Path, storage: Storage, halted: Halted) -> Result<Self, DatabaseError> {
        let path = dir.join("state.db");
        let db = state::open(&path).map_err(|error| DatabaseError::Corrupt(crate::database::chain(&error)))?;
        if storage == (Storage::Inline { durable: false }) {
            db.pragma_update(None, "synchronous", "OFF").map_err(DatabaseError::sqlite("prepare the state"))?;
        }
        let verdict: String = db
            .pragma_query_value(None, "quick_check", |row| row.get(0))
            .map_err(DatabaseError::sqlite("check the state"))?;
        if verdict != "ok" {
            return Err(DatabaseError::Corrupt(format!("state.db: {verdict}")));
        }
        // Raft purges the log up to the last applied entry that it finds here.
        sync_leftovers(&db)?;
        let progress = progress(&db)?;
        let applied = applied(&db, &progress)?;
        let reader_path = path.clone();
        Ok(Self {
            path,
            writer: Writer::start("state", db, storage, halted.clone())?,
            readers: Readers::new(storage, move || {
                state::open_reader(&reader_path).map_err(|error| DatabaseError::Corrupt(crate::database::chain(&error)))
            }),
            progress: Arc::new(Mutex::new(progress)),
            apply_cache: Arc::default(),
            applied: watch::Sender::new(applied),
            halted,
        })
    }

    /// How many transactions and entries were applied.
    pub(crate) fn counters(&self) -> &Counters {
        self.writer.counters()
    }

    /// Records a failure that stops Raft.
    pub(crate) const fn halted(&self) -> &Halted {
        &self.halted
    }

    pub(crate) const fn readers(&self) -> &Readers {
        &self.readers
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Watches the progress; updated after every batch.
    pub(crate) fn watch(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    /// The last applied entry and the current membership.
    pub(crate) fn progress(&self) -> Progress {
        lock(&self.progress).clone()
    }

    pub(crate) fn last_applied(&self) -> Option<LogId> {
        lock(&self.progress).last
    }

    pub(crate) fn release_memory(&self) {
        self.readers.release_memory();
        self.writer.release_memory();
    }

    /// Finishes the queued work and closes the file.
    pub(crate) async fn close(&self) {
        self.readers.close();
        self.writer.close().await;
    }

    /// Applies entries in one transaction.
    pub(crate) async fn apply(&self, entries: Vec<Entry>) -> Result<Vec<Outcome>, Arc<DatabaseError>> {
        let before = self.progress();
        let apply_cache = self.apply_cache.clone();
        let (outcomes, progress, applied) = self
            .writer
            .exclusive(move |db| {
                let mut taken = mem::take(&mut *lock(&apply_cache));
                let done = batch(db, &mut taken, &entries, before)?;
                *lock(&apply_cache) = taken;
                Ok(done)
            })
            .await?;
        self.moved(progress, applied);
        Ok(outcomes)
    }

    /// Replaces the whole state with a snapshot, after the snapshot file was stored permanently.
    pub(crate) async fn install(&self, snapshots: Snapshots, file: SnapshotFile) -> Result<(), Arc<DatabaseError>> {
        let apply_cache = self.apply_cache.clone();
        let (progress, applied) = self
            .writer
            .exclusive(move |db| {
                // The cache belongs to the state that is replaced.
                *lock(&apply_cache) = ApplyCache::default();
                file.verify()?;
                let kept = snapshots.keep(file)?;
                snapshot::install(db, kept.path())?;
                let progress = progress(db)?;
                let applied = applied(db, &progress)?;
                Ok((progress, applied))
            })
            .await?;
        self.moved(progress, applied);
        Ok(())
    }

    /// Makes everything that was applied until now survive a power cut, without waiting for a snapshot.
    ///
    /// Writes that are not in the database file yet are in its write-ahead log, so only that file is synced. The
    /// database file must not be opened outside SQLite: closing it would release SQLite's locks, because POSIX locks
    /// belong to the process and not to the descriptor.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut log = self.path.clone().into_os_string();
        log.push("-wal");
        // Without a log, everything is in the database file, which SQLite synced when it moved the data there.
        files::if_exists(files::sync(Path::new(&log)))?;
        self.path.parent().map_or(Ok(()), files::sync)
    }

    fn moved(&self, progress: Progress, applied: Applied) {
        *lock(&self.progress) = progress;
        self.applied.send_replace(applied);
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The progress that is stored in a snapshot or a state.
pub(crate) fn progress(db: &Connection) -> Result<Progress, DatabaseError> {
    Ok(Progress {
        last: get::<Position>(db, "last_applied")?.map(LogId::from),
        membership: get::<MembersAt>(db, "membership")?.map(StoredMembership::from).unwrap_or_default(),
    })
}

/// How far the state in `db` has applied the log.
pub(crate) fn applied(db: &Connection, progress: &Progress) -> Result<Applied, DatabaseError> {
    let index = progress.last.map_or(0, |id| id.index());
    let (at, level) = ApplyCache::default()
        .time_and_level(db)
        .map_err(|error| DatabaseError::Apply { index, source: error.into() })?;
    Ok(Applied { index, at, level })
}

fn batch(
    db: &mut Connection,
    apply_cache: &mut ApplyCache,
    entries: &[Entry],
    before: Progress,
) -> Result<(Vec<Outcome>, Progress, Applied), DatabaseError> {
    let tx = db
        .transaction_with_behavior(TransactionBehavior::Immediate)
        .map_err(DatabaseError::sqlite("begin to apply entries"))?;
    let mut progress = before;
    let mut outcomes = Vec::with_capacity(entries.len());
    for entry in entries {
        outcomes.push(match &entry.payload {
            EntryPayload::Blank => Outcome::Nothing,
            EntryPayload::Normal(logged) => command(&tx, apply_cache, entry.index(), logged)?,
            EntryPayload::Membership(membership) => {
                progress.membership = StoredMembership::new(Some(entry.log_id()), membership.clone());
                put(&tx, "membership", &MembersAt::from(&progress.membership))?;
                Outcome::Nothing
            }
        });
        progress.last = Some(entry.log_id());
    }
    if let Some(last) = progress.last {
        put(&tx, "last_applied", &Position::from(last))?;
    }
    let index = progress.last.map_or(0, |id| id.index());
    let (at, level) =
        apply_cache.time_and_level(&tx).map_err(|error| DatabaseError::Apply { index, source: error.into() })?;
    tx.commit().map_err(DatabaseError::sqlite("commit applied entries"))?;
    Ok((outcomes, progress, Applied { index, at, level }))
}

fn command(
    tx: &Transaction<'_>,
    apply_cache: &mut ApplyCache,
    index: u64,
    logged: &Logged,
) -> Result<Outcome, DatabaseError> {
    let halt = |source: Box<dyn std::error::Error + Send + Sync>| DatabaseError::Apply { index, source };
    // A command that cannot be decoded comes from a newer build. Skipping it would make this state differ from the
    // others.
    let envelope = logged.decode().map_err(|error| halt(error.into()))?;
    match state::apply(tx, apply_cache, index, &envelope).map_err(|error| halt(error.into()))? {
        Ok(accepted) => Ok(Outcome::Accepted { reply: accepted.reply, replayed: accepted.replayed }),
        Err(reject) => Ok(Outcome::Rejected(reject)),
    }
}

fn put<T: Serialize>(tx: &Transaction<'_>, key: &str, value: &T) -> Result<(), DatabaseError> {
    let value =
        stored::encode(value).map_err(|error| DatabaseError::Corrupt(format!("{key} cannot be encoded: {error}")))?;
    tx.prepare_cached(
        "INSERT INTO raft (key, value) VALUES (?1, ?2) ON CONFLICT (key) DO UPDATE SET value = excluded.value",
    )
    .and_then(|mut insert| insert.execute(params![key, value]))
    .map(drop)
    .map_err(DatabaseError::sqlite("note how far the state is"))
}

fn get<T: DeserializeOwned>(db: &Connection, key: &str) -> Result<Option<T>, DatabaseError> {
    let value: Option<Vec<u8>> = db
        .query_row("SELECT value FROM raft WHERE key = ?1", [key], |row| row.get(0))
        .optional()
        .map_err(DatabaseError::sqlite("read how far the state is"))?;
    value
        .map(|bytes| {
            stored::decode(&bytes).map_err(|error| DatabaseError::Corrupt(format!("could not decode {key}: {error}")))
        })
        .transpose()
}
