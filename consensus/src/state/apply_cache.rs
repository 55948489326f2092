//! Caches the values that every command reads from the state. Reading them was half of a command's SQL statements.
//!
//! ```text
//!   unknown ──read──> known ──accepted──> known, updated           a reject changes neither this nor the tables
//!      ^                └──────── after another writer or a lost transaction, the caller drops it
//! ```
//!
//! The values are read from the tables once and then updated by apply. The cache must not contain anything that the
//! tables do not: with or without it, the same log gives the same rows.

use super::{
    events,
    read::ReadError,
    requests,
    rows::{Cells, number},
    stop::Stop,
    view::View,
};
use rusqlite::Connection;
use waifud_model::time::Timestamp;

/// Belongs to one connection, and is valid only while nothing but [`apply`](super::apply) writes through it. The
/// default is empty, and valid for every state.
#[derive(Debug, Default)]
pub struct ApplyCache(Option<Cached>);

#[derive(Debug, Clone, Copy)]
pub(super) struct Cached {
    /// The cluster's feature level; zero before the cluster exists.
    pub(super) level: u32,
    /// Log time; none before the first command.
    log_time: Option<Timestamp>,
    pub(super) requests: requests::StoredRange,
    pub(super) events: events::StoredRange,
}

impl ApplyCache {
    /// The time of the last accepted command, as [`View::log_time`] returns it.
    pub fn log_time(&mut self, db: &Connection) -> Result<Timestamp, ReadError> {
        Ok(self.known(View::new(db))?.log_time.unwrap_or_default())
    }

    /// The log time and the cluster's feature level, which is zero before the cluster exists.
    pub fn time_and_level(&mut self, db: &Connection) -> Result<(Timestamp, u32), ReadError> {
        let known = self.known(View::new(db))?;
        Ok((known.log_time.unwrap_or_default(), known.level))
    }

    /// A copy to work on. The caller returns it to [`ApplyCache::accept`] if the command is accepted.
    pub(super) fn known(&mut self, view: View<'_>) -> Result<Cached, ReadError> {
        let known = match self.0 {
            Some(known) => known,
            None => Cached::read(view)?,
        };
        self.0 = Some(known);
        Ok(known)
    }

    pub(super) const fn accept(&mut self, known: Cached) {
        self.0 = Some(known);
    }
}

impl Cached {
    fn read(view: View<'_>) -> Result<Self, ReadError> {
        Ok(Self {
            level: view.level()?,
            log_time: view.one("SELECT log_time FROM clock", [], |row| Cells::of("clock", row).time())?,
            requests: requests::StoredRange::read(view)?,
            events: events::StoredRange::read(view)?,
        })
    }

    /// Advances log time. It never goes back, and never exceeds what SQLite can store.
    pub(super) fn tick(&mut self, db: &Connection, at: Timestamp) -> Result<Timestamp, Stop> {
        let now = self.log_time.unwrap_or_default().max(at);
        if self.log_time != Some(now) {
            db.prepare_cached(
                "INSERT INTO clock (one, log_time) VALUES (1, ?1) ON CONFLICT (one) DO UPDATE SET log_time = ?1",
            )?
            .execute([number("at", now.0)?])?;
            self.log_time = Some(now);
        }
        Ok(now)
    }
}
