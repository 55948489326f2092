//! openraft's interface to the log.

use super::{
    rows::{self, EntryRow, Note},
    schema,
    tail::{self, Tail},
};
use crate::{
    config::Storage,
    database::{Counters, DatabaseError, Halted, Readers, Writer},
    raft::{
        stored::{Ballot, Position},
        types::{Entry, LogId, Types, Vote},
    },
};
use futures::{Stream, TryStreamExt, stream};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::{Mutex, MutexGuard};
use rusqlite::Transaction;
use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    path::Path,
    sync::Arc,
    time::Duration,
};

/// A request to a follower has at least one entry and no more after this size. At 50 Mbit/s this takes a tenth of a
/// second, which is within a heartbeat's time limit.
const REPLICATE: usize = 512 << 10;

/// The most entries to read at once, so that a node that was offline is not sent its whole backlog, or reads it, in a
/// single vector.
const PIECE: u64 = 512;

/// The log. Clones refer to the same one.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    writer: Writer,
    readers: Readers,
    memory: Arc<Mutex<Cached>>,
}

/// The part of the log's state that needs no disk access.
#[derive(Debug)]
struct Cached {
    tail: Tail,
    /// The index of the first entry. If there is none, the index that follows the purged entries.
    first: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    /// The last entry that is known to be committed, and the last one that `log.db` has recorded as committed.
    committed: Option<LogId>,
    noted: Option<LogId>,
    /// Counts truncations and purges. A reader that was reading from disk during one reads again.
    cuts: u64,
}

impl LogStore {
    pub(crate) fn open(dir: &Path, storage: Storage, halted: Halted) -> Result<Self, DatabaseError> {
        let path = dir.join("log.db");
        let db = schema::open(&path, storage)?;
        let vote = rows::get::<Ballot>(&db, Note::Vote)?.map(Vote::from);
        let purged = rows::get::<Position>(&db, Note::Purged)?.map(LogId::from);
        let committed = rows::get::<Position>(&db, Note::Committed)?.map(LogId::from);
        let ends = rows::ends(&db)?;
        let memory = Cached {
            tail: Tail::default(),
            first: ends.map_or_else(|| after(purged), |(first, _)| first.index()),
            last: ends.map(|(_, last)| last).max(purged),
            purged,
            vote,
            committed,
            noted: committed,
            cuts: 0,
        };
        Ok(Self {
            writer: Writer::start("log", db, storage, halted)?,
            readers: Readers::new(storage, move || schema::open_reader(&path)),
            memory: Arc::new(Mutex::new(memory)),
        })
    }

    /// How many transactions and jobs the log has written.
    pub(crate) fn counters(&self) -> &Counters {
        self.writer.counters()
    }

    /// How long the current write has been running; none if there is none.
    pub(crate) fn writing_for(&self) -> Option<Duration> {
        self.writer.busy_for()
    }

    /// Records the last committed entry in the file, unless it is recorded already. After a power cut of all
    /// machines, the state is brought up to this entry before the other nodes can be asked.
    pub(crate) async fn note_committed(&self) -> Result<(), Arc<DatabaseError>> {
        let news = self.memory().news();
        if news.is_some() { self.writer.write(move |tx| note(tx, news)).await } else { Ok(()) }
    }

    pub(crate) fn release_memory(&self) {
        self.memory().tail.shrink();
        self.readers.close();
        self.writer.release_memory();
    }

    /// Finishes the queued work and closes the file.
    pub(crate) async fn close(&self) {
        self.readers.close();
        self.writer.close().await;
    }

    fn memory(&self) -> MutexGuard<'_, Cached> {
        self.memory.lock()
    }

    fn end(&self) -> u64 {
        after(self.memory().last)
    }

    /// All entries of a range that the log should have. It is an error if one is missing.
    async fn read(&self, wanted: Range<u64>) -> Result<Vec<Entry>, DatabaseError> {
        loop {
            let (range, recent, on_disk, cuts) = {
                let memory = self.memory();
                let range = wanted.start.max(memory.first)..wanted.end.min(after(memory.last));
                let recent = memory.tail.read(&range);
                let on_disk = range.start
                    ..memory.tail.first().unwrap_or(range.end).clamp(range.start, range.end.max(range.start));
                (range, recent, on_disk, memory.cuts)
            };
            if range.is_empty() {
                return Ok(Vec::new());
            }
            let mut entries = if on_disk.is_empty() {
                Vec::new()
            } else {
                self.readers.run(move |db| rows::read(db, &on_disk)).await?
            };
            entries.extend(recent);
            if entries.iter().map(RaftEntry::index).eq(range.clone()) {
                return Ok(entries);
            }
            if self.memory().cuts == cuts {
                return Err(DatabaseError::Corrupt(format!(
                    "the log has a hole between {} and {}",
                    range.start, range.end
                )));
            }
        }
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.read(indexes(&range)).await?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory().vote)
    }

    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = indexes(&range);
        let pieces = stream::try_unfold(range.start, move |start| {
            let (this, end) = (self.clone(), range.end);
            async move {
                if start >= end {
                    return Ok(None);
                }
                let entries = this.read(start..end.min(start.saturating_add(PIECE))).await?;
                // Applied entries must follow one another, so missing entries are never skipped.
                match (entries.first().map(RaftEntry::index), entries.last().map(RaftEntry::index)) {
                    // There is nothing after the end, and openraft knows where that is.
                    (None, _) if start >= this.end() => Ok(None),
                    (Some(first), Some(last)) if first == start => Ok(Some((entries, last + 1))),
                    _ => Err(io::Error::from(DatabaseError::Corrupt(format!("log entry {start} is gone")))),
                }
            }
        });
        Box::pin(pieces.map_ok(|entries| stream::iter(entries.into_iter().map(Ok))).try_flatten())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.read(start..end.min(start.saturating_add(PIECE))).await?;
        let mut bytes = 0;
        let fit = entries.iter().take_while(|entry| {
            bytes += tail::size(entry);
            bytes <= REPLICATE
        });
        let fit = fit.count().max(1);
        entries.truncate(fit);
        Ok(entries)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let memory = self.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (vote, ballot) = (*vote, Ballot::from(*vote));
        self.writer.write(move |tx| rows::put(tx, Note::Vote, &ballot)).await.map_err(io_error)?;
        self.memory().vote = Some(vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let rows = entries.iter().map(EntryRow::new).collect::<Result<Vec<_>, _>>()?;
        let last = entries.last().map(RaftEntry::log_id);
        let committed;
        {
            let mut memory = self.memory();
            committed = memory.news();
            if let Some(first) = entries.first()
                && memory.last == memory.purged
            {
                memory.first = first.index();
            }
            memory.last = last.or(memory.last);
            entries.into_iter().for_each(|entry| memory.tail.push(entry));
        }
        let memory = self.memory.clone();
        self.writer.submit(
            move |tx| {
                rows.iter().try_for_each(|row| row.write(tx))?;
                note(tx, committed)
            },
            move |result| {
                if result.is_ok()
                    && let Some(last) = last
                {
                    memory.lock().tail.durable(&last);
                }
                callback.io_completed(result.map_err(io_error));
            },
        );
        Ok(())
    }

    /// Does not write by itself: the value is saved with the next entries, or by [`LogStore::note_committed`].
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.memory().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.memory().committed)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = after(last);
        {
            let mut memory = self.memory();
            memory.cuts += 1;
            memory.tail.truncate(from);
            if after(memory.last) > from {
                memory.last = last.max(memory.purged);
            }
        }
        self.writer.write(move |tx| rows::truncate(tx, from)).await.map_err(io_error)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        {
            let mut memory = self.memory();
            memory.cuts += 1;
            memory.tail.purge(upto.index());
            memory.purged = Some(upto);
            memory.first = memory.first.max(upto.index() + 1);
            memory.last = memory.last.max(Some(upto));
        }
        let position = Position::from(upto);
        self.writer
            .write(move |tx| {
                rows::put(tx, Note::Purged, &position)?;
                rows::purge(tx, upto.index())
            })
            .await
            .map_err(io_error)
    }
}

impl Cached {
    /// The last committed entry, if `log.db` has not recorded it yet. The caller must write it now.
    fn news(&mut self) -> Option<LogId> {
        let news = self.committed.filter(|committed| self.noted != Some(*committed));
        self.noted = self.committed;
        news
    }
}

fn note(tx: &Transaction<'_>, committed: Option<LogId>) -> Result<(), DatabaseError> {
    committed.map_or(Ok(()), |committed| rows::put(tx, Note::Committed, &Position::from(committed)))
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn after(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index() + 1)
}

/// openraft uses `io::Error` and prints only its text, so the text includes all causes.
fn io_error(error: Arc<DatabaseError>) -> io::Error {
    io::Error::other(crate::database::chain(&*error))
}

#[cfg(test)]
mod tests;
