//! Opens `state.db`, creates its tables and configures its connections.

use super::migrate;
use rusqlite::{Connection, OpenFlags, TransactionBehavior, config::DbConfig};
use std::{path::Path, time::Duration};
use waifud_model::level;

/// The newest table layout that this build supports; stored in SQLite's `user_version`. The layout of a file is the
/// cluster's feature level: the tables of a cluster change when that is raised, never when the file is opened. Older
/// builds then refuse the file.
const LAYOUT: u32 = level::NEWEST;

/// Keeps all statements of apply and of [`View`](super::View) prepared. With SQLite's default of 16 they would keep
/// evicting each other.
const STATEMENTS: usize = 128;

/// Enough for the pages that a burst changes between two commits. A larger cache spreads other allocations over a larger
/// heap, where they keep pages from going back to the system.
const WRITER_CACHE_KIB: i64 = 4 << 10;

/// SQLite moves the write-ahead log into the file when it has this many pages (32 MiB), eight times the default.
/// Meanwhile apply waits for two syncs and for one write of each changed page. With the default this takes a quarter
/// of its time under load.
const CHECKPOINT_PAGES: i64 = 8192;

/// How long a reader waits while SQLite recovers or restarts the write-ahead log. Otherwise writers and readers never
/// block each other.
const BUSY: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("the state database cannot be opened")]
    Sqlite(#[from] rusqlite::Error),
    #[error("the state database has layout {found}, this build knows {known}: a newer waifud wrote it")]
    Newer {
        found: u32,
        /// The newest layout that this build supports.
        known: u32,
    },
}

/// Opens `state.db` for writing, and creates it and its tables if they are missing. There must be only one writer.
///
/// `synchronous` is `NORMAL`. Transactions that are lost in a power cut are applied again from the log, because the
/// index of the last applied entry is lost with them.
///
/// A file that a newer build has written is refused.
pub fn open(path: &Path) -> Result<Connection, OpenError> {
    let mut db = Connection::open(path)?;
    db.busy_timeout(BUSY)?;
    db.pragma_update(None, "journal_mode", "WAL")?;
    db.pragma_update(None, "synchronous", "NORMAL")?;
    db.pragma_update(None, "foreign_keys", true)?;
    // A command's savepoint stores the pages that it changes. Beyond 64 KiB that would need a temporary file, for
    // every new VM.
    db.pragma_update(None, "temp_store", "MEMORY")?;
    db.pragma_update(None, "cache_size", -WRITER_CACHE_KIB)?;
    db.pragma_update(None, "wal_autocheckpoint", CHECKPOINT_PAGES)?;
    configure(&db)?;
    create(&mut db)?;
    Ok(db)
}

/// Opens `state.db` for reading only.
pub fn open_reader(path: &Path) -> Result<Connection, OpenError> {
    // A reader is used by one thread at a time, so SQLite's own mutex would only cost time.
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags(path, flags)?;
    db.busy_timeout(BUSY)?;
    configure(&db)?;
    Ok(db)
}

/// Compiles each statement only once, regardless of its bound values. Otherwise SQLite would look for a better plan
/// for each new value, which takes a third of a command's time. Here each statement has only one possible plan.
fn configure(db: &Connection) -> Result<(), OpenError> {
    db.set_prepared_statement_cache_capacity(STATEMENTS);
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    Ok(())
}

fn create(db: &mut Connection) -> Result<(), OpenError> {
    let tx = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
    known(layout(&tx)?)?;
    if migrate::older_level(&tx)?.is_none() {
        migrate::add_tables(&tx)?;
    }
    tx.commit()?;
    Ok(())
}

/// Refuses tables that a newer build has created.
pub(crate) fn known(found: u32) -> Result<(), OpenError> {
    if found > LAYOUT { Err(OpenError::Newer { found, known: LAYOUT }) } else { Ok(()) }
}

/// The feature level whose tables the file has; zero for a new file.
pub(crate) fn layout(db: &Connection) -> rusqlite::Result<u32> {
    db.pragma_query_value(None, "user_version", |row| row.get(0))
}

/// Records that the tables have the layout of this feature level.
pub(super) fn set_layout(db: &Connection, level: u32) -> rusqlite::Result<()> {
    db.pragma_update(None, "user_version", level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_database_layout_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        drop(open(&path).unwrap());
        let db = open(&path).unwrap();
        db.pragma_update(None, "user_version", LAYOUT + 1).unwrap();
        drop(db);
        assert!(matches!(open(&path), Err(OpenError::Newer { found, known: LAYOUT }) if found == LAYOUT + 1));
    }

    #[test]
    fn a_reader_cannot_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        assert!(open_reader(&path).is_err(), "a reader must not make the file");
        drop(open(&path).unwrap());
        assert!(open_reader(&path).unwrap().execute("DELETE FROM raft", []).is_err());
    }
}
