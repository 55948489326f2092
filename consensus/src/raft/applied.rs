//! The applied state (`state.db`) for Raft. Committed entries are applied in batches, and the last applied index is
//! saved in the same transaction.
//!
//! Every entry has an [`Outcome`]. A power cut may lose the last transactions. Their entries are then applied again
//! from the log, because the saved index was lost with them.
//!
//! A commit writes each changed page whole. So in a burst the transaction stays open for further batches, until the burst
//! pauses or someone reads. Readers see every applied entry, and only what is committed.

use super::{
    state_file,
    stored::{self, MembersAt, Position},
    types::{Entry, LogId, Outcome, StoredMembership},
};
use crate::{
    config::Storage,
    database::{Counters, DatabaseError, Halted, Readers, Writer, chain, sync_leftovers},
    snapshot::{self, SnapshotFile, Snapshots},
    state::{self, ApplyCache},
};
use futures::future::BoxFuture;
use openraft::{EntryPayload, entry::RaftEntry};
use parking_lot::Mutex;
use rusqlite::{Connection, OptionalExtension, params};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    io, mem,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use waifud_common::files;
use waifud_model::{command::Command, time::Timestamp};

/// The pause between two wake-ups of the watchers: this much for each new entry, up to the maximum.
const PAUSE_EACH: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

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
    storage: Storage,
    writer: Writer,
    readers: Readers,
    shared: Arc<Shared>,
    halted: Halted,
}

/// What the writer's thread changes.
#[derive(Debug)]
struct Shared {
    progress: Mutex<Progress>,
    /// The cache that belongs to the writer's connection.
    apply_cache: Mutex<ApplyCache>,
    /// Always current, but only [`AppliedState::announce`] wakes its watchers.
    applied: watch::Sender<Applied>,
    /// The same index, whose watchers are woken after every batch.
    reached: watch::Sender<u64>,
    /// The last index that was not [routine](is_routine). Its watchers are woken with those of `applied`, if it has changed.
    setup: watch::Sender<u64>,
    is_burst: AtomicBool,
    /// Some applied entries are not committed.
    is_open: AtomicBool,
}

impl AppliedState {
    pub(crate) fn open(dir: &Path, storage: Storage, halted: Halted) -> Result<Self, DatabaseError> {
        let path = dir.join("state.db");
        let db = state_file::open(&path)?;
        if state::older_level(&db).map_err(DatabaseError::sqlite("read the layout"))?.is_some() {
            return Err(DatabaseError::Older);
        }
        if storage == (Storage::Inline { durable: false }) {
            db.pragma_update(None, "synchronous", "OFF").map_err(DatabaseError::sqlite("prepare the state"))?;
        }
        state_file::check(&db)?;
        // Raft purges the log up to the last applied entry that it finds here.
        sync_leftovers(&db)?;
        let progress = progress(&db)?;
        let applied = applied(&db, &progress)?;
        let reader_path = path.clone();
        Ok(Self {
            path,
            storage,
            writer: Writer::start("state", db, storage, halted.clone())?,
            readers: Readers::new(storage, move || {
                state::open_reader(&reader_path).map_err(|error| DatabaseError::Corrupt(chain(&error)))
            }),
            shared: Arc::new(Shared {
                progress: Mutex::new(progress),
                apply_cache: Mutex::default(),
                applied: watch::Sender::new(applied),
                reached: watch::Sender::new(applied.index),
                setup: watch::Sender::new(applied.index),
                is_burst: AtomicBool::new(false),
                is_open: AtomicBool::new(false),
            }),
            halted,
        })
    }

    /// How many jobs the writer has done.
    pub(crate) fn counters(&self) -> &Counters {
        self.writer.counters()
    }

    /// Records a failure that stops Raft.
    pub(crate) const fn halted(&self) -> &Halted {
        &self.halted
    }

    /// Runs `read` on a connection that sees every entry applied until now.
    pub(crate) async fn read<T, E>(
        &self,
        read: impl FnOnce(&mut Connection) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<DatabaseError> + Send + 'static,
    {
        self.commit().await?;
        self.readers.run(read).await
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Watches the progress. See [`Self::announce`].
    pub(crate) fn watch(&self) -> watch::Receiver<Applied> {
        self.shared.applied.subscribe()
    }

    pub(crate) fn watch_setup(&self) -> watch::Receiver<u64> {
        self.shared.setup.subscribe()
    }

    /// Waits until the entry at `index` is applied.
    pub(crate) async fn reach(&self, index: u64) {
        // The sender lives as long as this state.
        let _ = self.shared.reached.subscribe().wait_for(|reached| *reached >= index).await;
    }

    /// The last applied entry and the current membership.
    pub(crate) fn progress(&self) -> Progress {
        self.shared.progress.lock().clone()
    }

    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.shared.progress.lock().last
    }

    pub(crate) fn release_memory(&self) {
        self.readers.release_memory();
        self.writer.release_memory();
    }

    /// Finishes the queued work and closes the file.
    pub(crate) async fn close(&self) {
        // A failure is recorded in `halted`, and the log has the entries.
        drop(self.commit().await);
        self.readers.close();
        self.writer.close().await;
    }

    /// Applies entries in one transaction.
    pub(crate) async fn apply(&self, entries: Vec<Entry>) -> Result<Vec<Outcome>, Arc<DatabaseError>> {
        self.write(move |shared, db| {
            if db.is_autocommit() {
                db.execute_batch("BEGIN IMMEDIATE").map_err(DatabaseError::sqlite("begin to apply entries"))?;
            }
            let before = shared.progress.lock().clone();
            let Batch { outcomes, progress, applied, is_routine } =
                batch(db, &mut shared.apply_cache.lock(), &entries, before)?;
            if shared.is_burst.load(Ordering::SeqCst) {
                shared.is_open.store(true, Ordering::SeqCst);
            } else {
                shared.commit(db)?;
            }
            shared.moved(progress, applied, is_routine);
            Ok(outcomes)
        })
        .await
    }

    /// Replaces the whole state with a snapshot, after the snapshot file was stored permanently.
    pub(crate) async fn install(&self, snapshots: Snapshots, file: SnapshotFile) -> Result<(), Arc<DatabaseError>> {
        self.write(move |shared, db| {
            shared.commit(db)?;
            file.verify()?;
            let kept = snapshots.keep(file)?;
            snapshot::install(db, kept.path())?;
            shared.reload(db)
        })
        .await
    }

    /// Wakes the watchers: at once after a single change, and only a few times a second in a burst, because most of them
    /// then read the state. Runs until it is aborted.
    pub(crate) async fn announce(self) {
        let mut reached = self.shared.reached.subscribe();
        let (mut announced, mut announced_setup) = (*reached.borrow(), None);
        reached.mark_changed();
        while reached.changed().await.is_ok() {
            let index = *reached.borrow_and_update();
            let entries = index.saturating_sub(mem::replace(&mut announced, index));
            // A failure is recorded in `halted`.
            drop(self.commit().await);
            self.shared.applied.send_modify(|_| {});
            self.shared.setup.send_if_modified(|setup| announced_setup.replace(*setup) != Some(*setup));
            self.shared.is_burst.store(true, Ordering::SeqCst);
            sleep(PAUSE_MAX.min(PAUSE_EACH * u32::try_from(entries).unwrap_or(u32::MAX))).await;
            self.shared.is_burst.store(false, Ordering::SeqCst);
        }
    }

    /// Makes everything that was applied until now survive a power cut, without waiting for a snapshot.
    ///
    /// Writes that are not in the database file yet are in its write-ahead log, so only that file is synced. The
    /// database file must not be opened outside SQLite: closing it would release SQLite's locks, because POSIX locks
    /// belong to the process and not to the descriptor.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.commit().await?;
        let path = self.path.clone();
        let sync = move || {
            // Without a log, everything is in the database file, which SQLite synced when it moved the data there.
            files::if_exists(files::sync(&path.with_extension("db-wal")))?;
            path.parent().map_or(Ok(()), files::sync)
        };
        match self.storage {
            Storage::Inline { .. } => sync(),
            Storage::Threads => spawn_blocking(sync).await?,
        }
    }

    /// Boxed, because each of the hundreds of reads contains it.
    fn commit(&self) -> BoxFuture<'_, Result<(), DatabaseError>> {
        Box::pin(async {
            if !self.shared.is_open.load(Ordering::SeqCst) {
                return Ok(());
            }
            let committed = self.write(|shared, db| shared.commit(db)).await;
            committed.map_err(|error| {
                // The writer may have ended, and later reads must not fail for that.
                self.shared.is_open.store(false, Ordering::SeqCst);
                DatabaseError::Stopped { name: "state", why: chain(&*error) }
            })
        })
    }

    /// Runs `work` on the writer's connection. If it fails, the state goes back to its last commit, where it stays readable.
    async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared, &mut Connection) -> Result<T, DatabaseError> + Send + 'static,
    ) -> Result<T, Arc<DatabaseError>> {
        let shared = self.shared.clone();
        let work = move |db: &mut Connection| {
            work(&shared, db).inspect_err(|_| {
                if let Err(error) = shared.roll_back(db) {
                    tracing::warn!(error = chain(&error), "the state could not go back to its last commit");
                }
                shared.is_open.store(false, Ordering::SeqCst);
            })
        };
        self.writer.exclusive(work).await
    }
}

impl Shared {
    fn commit(&self, db: &Connection) -> Result<(), DatabaseError> {
        if !db.is_autocommit() {
            db.execute_batch("COMMIT").map_err(DatabaseError::sqlite("commit applied entries"))?;
        }
        self.is_open.store(false, Ordering::SeqCst);
        Ok(())
    }

    fn roll_back(&self, db: &Connection) -> Result<(), DatabaseError> {
        // After some errors, such as a full disk, SQLite has done that itself.
        if !db.is_autocommit() {
            db.execute_batch("ROLLBACK").map_err(DatabaseError::sqlite("undo applied entries"))?;
        }
        self.reload(db)
    }

    fn reload(&self, db: &Connection) -> Result<(), DatabaseError> {
        *self.apply_cache.lock() = ApplyCache::default();
        let progress = progress(db)?;
        let applied = applied(db, &progress)?;
        self.moved(progress, applied, false);
        Ok(())
    }

    fn moved(&self, progress: Progress, applied: Applied, is_routine: bool) {
        set_quietly(&self.applied, applied);
        if !is_routine {
            set_quietly(&self.setup, applied.index);
        }
        *self.progress.lock() = progress;
        self.reached.send_replace(applied.index);
    }
}

fn set_quietly<T>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        *current = value;
        false
    });
}

/// The commands that come in bursts and change nothing of the [setup](crate::Handle::setup).
fn is_routine(command: &Command) -> bool {
    match command {
        Command::CreateVm(create) => {
            create.address.is_none() && create.past.is_none() && create.spec.further_addresses.is_empty()
        }
        Command::SetPower { .. }
        | Command::RebootVm { .. }
        | Command::ReportVmEvents(_)
        | Command::CreateApiToken(_)
        | Command::RevokeApiToken(_) => true,
        _ => false,
    }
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

struct Batch {
    outcomes: Vec<Outcome>,
    progress: Progress,
    applied: Applied,
    is_routine: bool,
}

fn batch(
    db: &Connection,
    apply_cache: &mut ApplyCache,
    entries: &[Entry],
    before: Progress,
) -> Result<Batch, DatabaseError> {
    let (mut progress, mut commands, mut places) = (before, Vec::with_capacity(entries.len()), Vec::new());
    for (place, entry) in entries.iter().enumerate() {
        let index = entry.index();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(logged) => {
                // A command that cannot be decoded comes from a newer build. Skipping it would make this state differ
                // from the others.
                let envelope = logged.decode().map_err(|error| DatabaseError::Apply { index, source: error.into() })?;
                commands.push((index, envelope));
                places.push(place);
            }
            EntryPayload::Membership(membership) => {
                progress.membership = StoredMembership::new(Some(entry.log_id()), membership.clone());
                put(db, "membership", &MembersAt::from(&progress.membership))?;
            }
        }
        progress.last = Some(entry.log_id());
    }
    let results = state::apply_all(db, apply_cache, &commands)
        .map_err(|(index, halt)| DatabaseError::Apply { index, source: halt.into() })?;
    let mut outcomes: Vec<_> = entries.iter().map(|_| Outcome::Nothing).collect();
    for (place, result) in places.into_iter().zip(results) {
        outcomes[place] = match result {
            Ok(accepted) => Outcome::Accepted { reply: accepted.reply, replayed: accepted.replayed },
            Err(reject) => Outcome::Rejected(reject),
        };
    }
    let routine = commands.iter().filter(|(_, envelope)| is_routine(&envelope.command)).count();
    if let Some(last) = progress.last {
        put(db, "last_applied", &Position::from(last))?;
    }
    let index = progress.last.map_or(0, |id| id.index());
    let (at, level) =
        apply_cache.time_and_level(db).map_err(|error| DatabaseError::Apply { index, source: error.into() })?;
    Ok(Batch { outcomes, progress, applied: Applied { index, at, level }, is_routine: routine == entries.len() })
}

fn put<T: Serialize>(db: &Connection, key: &str, value: &T) -> Result<(), DatabaseError> {
    let value =
        stored::encode(value).map_err(|error| DatabaseError::Corrupt(format!("{key} cannot be encoded: {error}")))?;
    db.prepare_cached(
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
