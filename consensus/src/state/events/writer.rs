//! Writes the events of one command, and limits the number of stored events.
//!
//! Values are shortened here, and secrets are replaced by digest and size. No later step removes secrets before
//! events are read.

use super::{
    super::{
        read::ReadError,
        rows::{self, Cells, Word},
        stop::{Halt, Stop},
        view::View,
    },
    SEQ_BITS, SubjectKey, number,
};
use rusqlite::{Connection, params};
use serde::Serialize;
use std::{fmt::Display, time::Duration};
use waifud_model::{
    command::Actor,
    digest::Blake3,
    event::{Authority, Change, EventKind, EventPosition, Subject},
    labels::Labels,
    reject::Reject,
    time::Timestamp,
};

/// How many events of people are kept, and how many of nodes; the oldest are dropped first. Each takes about 30 MB,
/// which covers years of a small cluster and weeks of a large one.
const KEPT: i64 = 100_000;

/// How long an event is kept at most, in log time: a year, plus a month for comparisons with the previous year.
const LIFETIME: Duration = Duration::from_hours(24 * 400);

/// The most events that one command drops because of their age. After a jump of log time, this spreads the work over
/// many commands.
const DROPPED_AT_ONCE: i64 = 256;

/// Longer values appear as digest and size, because an event should fit on one line.
const VALUE_MAX: usize = 256;

#[derive(Debug)]
pub(in crate::state) struct Author<'a> {
    pub(in crate::state) actor: &'a Actor,
    /// The role and token, if the actor is a person.
    pub(in crate::state) authority: Option<Authority>,
    pub(in crate::state) command: &'static str,
}

/// The parts of an event that have no column. Read by [`super::find`].
#[derive(Serialize)]
struct Body<'a> {
    command: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    authority: Option<&'a Authority>,
    changes: Vec<Change>,
}

#[derive(Debug)]
pub(in crate::state) struct EventWriter<'a> {
    db: &'a Connection,
    stored: &'a mut StoredRange,
    index: i64,
    at: Timestamp,
    author: Author<'a>,
    seq: u32,
}

impl<'a> EventWriter<'a> {
    pub(in crate::state) fn new(
        db: &'a Connection,
        stored: &'a mut StoredRange,
        index: i64,
        at: Timestamp,
        author: Author<'a>,
    ) -> Self {
        Self { db, stored, index, at, author, seq: 0 }
    }

    /// Makes the further events those of a person, for whom a node has issued the command.
    pub(in crate::state) fn attribute_to(&mut self, authority: Authority) {
        self.author.authority = Some(authority);
    }

    pub(in crate::state) fn add(&mut self, subject: Subject, kind: EventKind, changes: Changes) -> Result<(), Stop> {
        if self.seq >> SEQ_BITS != 0 {
            return Err(Reject::Constraint("a command changes too many objects".to_owned()).into());
        }
        let index = self.index.unsigned_abs();
        if self.index > i64::MAX >> SEQ_BITS {
            return Err(Halt::Index(index).into());
        }
        let Author { actor, authority, command } = &self.author;
        let body = Body { command, authority: authority.as_ref(), changes: changes.0 };
        let nths = self.stored.range_of(self.author.is_person());
        let nth = nths.map_or(1, |nths| nths.newest + 1);
        self.db
            .prepare_cached(
                "INSERT INTO events (place, at, person, nth, subject, name, actor, kind, body)
                 VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)",
            )?
            .execute(params![
                number(EventPosition { index, seq: self.seq }),
                rows::number("at", self.at.0)?,
                self.author.is_person(),
                nth,
                SubjectKey::from(&subject).to_string(),
                subject.name(),
                actor.to_string(),
                kind.word(),
                rmp_serde::to_vec_named(&body)?,
            ])?;
        *nths = Some(NumberRange { oldest: nths.map_or(nth, |nths| nths.oldest), newest: nth });
        self.stored.first.get_or_insert(self.at);
        self.seq += 1;
        Ok(())
    }

    /// Drops the oldest events that exceed the limits.
    pub(in crate::state) fn trim(&mut self) -> Result<(), Stop> {
        let person = self.author.is_person();
        if let Some(nths) = self.stored.range_of(person)
            && nths.oldest <= nths.newest - KEPT
        {
            let last = nths.newest - KEPT;
            self.db
                .prepare_cached("DELETE FROM events WHERE person = ?1 AND nth <= ?2")?
                .execute(params![person, last])?;
            nths.oldest = last + 1;
        }
        let lifetime = u64::try_from(LIFETIME.as_millis()).unwrap_or(u64::MAX);
        let Some(edge) = self.at.0.checked_sub(lifetime) else { return Ok(()) };
        if self.stored.first.is_some_and(|first| first.0 < edge) {
            // Log time never goes back, so the oldest events come first.
            self.db
                .prepare_cached(
                    "DELETE FROM events WHERE place IN (SELECT place FROM events ORDER BY place LIMIT ?2) AND at < ?1",
                )?
                .execute(params![rows::number("at", edge)?, DROPPED_AT_ONCE])?;
            *self.stored = StoredRange::read(View::new(self.db))?;
        }
        Ok(())
    }
}

impl Author<'_> {
    /// Whether the limit for people or the one for nodes applies.
    const fn is_person(&self) -> bool {
        self.authority.is_some()
    }
}

#[derive(Debug, Clone, Copy)]
pub(in crate::state) struct StoredRange {
    people: Option<NumberRange>,
    nodes: Option<NumberRange>,
    /// The time of the first event, or of an earlier one that was dropped since.
    first: Option<Timestamp>,
}

/// The range of event numbers of people or of nodes.
#[derive(Debug, Clone, Copy)]
struct NumberRange {
    /// There is no lower number.
    oldest: i64,
    newest: i64,
}

impl StoredRange {
    pub(in crate::state) fn read(view: View<'_>) -> Result<Self, ReadError> {
        let nths = |person: bool| {
            let sql = "SELECT (SELECT min(nth) FROM events WHERE person = ?1), (SELECT max(nth) FROM events WHERE person = ?1)";
            let found = view.one(sql, [person], |row| {
                let mut cells = Cells::of("events", row);
                Ok(cells.plain::<Option<i64>>()?.zip(cells.plain()?))
            })?;
            Ok::<_, ReadError>(found.flatten().map(|(oldest, newest)| NumberRange { oldest, newest }))
        };
        let first = "SELECT at FROM events ORDER BY place LIMIT 1";
        let first = view.one(first, [], |row| Cells::of("events", row).time())?;
        Ok(Self { people: nths(true)?, nodes: nths(false)?, first })
    }

    const fn range_of(&mut self, person: bool) -> &mut Option<NumberRange> {
        if person { &mut self.people } else { &mut self.nodes }
    }
}

/// A list of changed fields with their old and new values.
#[derive(Debug, Default)]
pub(in crate::state) struct Changes(Vec<Change>);

impl Changes {
    pub(in crate::state) fn none() -> Self {
        Self::default()
    }

    pub(in crate::state) fn set(self, field: &str, new: impl Display) -> Self {
        self.push(field, None, Some(brief(&new)))
    }

    /// Adds a new field without shortening its value, because the caller has limited its length.
    pub(in crate::state) fn text(self, field: &str, new: &str) -> Self {
        self.push(field, None, Some(new.to_owned()))
    }

    pub(in crate::state) fn unset(self, field: &str, old: impl Display) -> Self {
        self.push(field, Some(brief(&old)), None)
    }

    pub(in crate::state) fn diff<T: Display + PartialEq>(self, field: &str, old: &T, new: &T) -> Self {
        if old == new { self } else { self.push(field, Some(brief(old)), Some(brief(new))) }
    }

    /// Adds a new secret field: only digest and size are shown.
    pub(in crate::state) fn secret(self, field: &str, bytes: &[u8]) -> Self {
        self.push(field, None, Some(sealed(bytes)))
    }

    /// Adds a secret field if it has changed: only digest and size are shown.
    pub(in crate::state) fn secret_diff(self, field: &str, old: Option<&[u8]>, new: Option<&[u8]>) -> Self {
        if old == new { self } else { self.push(field, old.map(sealed), new.map(sealed)) }
    }

    pub(in crate::state) fn and(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self
    }

    pub(in crate::state) fn labels(self, old: &Labels, new: &Labels) -> Self {
        let old: Vec<_> = old.iter().collect();
        let new: Vec<_> = new.iter().collect();
        self.named("labels", &old, &new)
    }

    /// Adds a field for each value of a group that has changed, such as `disks.data`.
    pub(in crate::state) fn named<K: AsRef<str>, V: Display + PartialEq>(
        mut self,
        group: &str,
        old: &[(K, V)],
        new: &[(K, V)],
    ) -> Self {
        for (name, value) in old.iter().filter(|(name, _)| value_of(new, name.as_ref()).is_none()) {
            self = self.unset(&format!("{group}.{}", name.as_ref()), value);
        }
        for (name, value) in new {
            let field = format!("{group}.{}", name.as_ref());
            self = match value_of(old, name.as_ref()) {
                None => self.set(&field, value),
                Some(before) => self.diff(&field, before, value),
            };
        }
        self
    }

    pub(in crate::state) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::state) fn into_inner(self) -> Vec<Change> {
        self.0
    }

    fn push(mut self, field: &str, old: Option<String>, new: Option<String>) -> Self {
        self.0.push(Change { field: field.to_owned(), old, new });
        self
    }
}

fn value_of<'a, K: AsRef<str>, V>(list: &'a [(K, V)], name: &str) -> Option<&'a V> {
    list.iter().find(|(key, _)| key.as_ref() == name).map(|(_, value)| value)
}

/// The replacement for values that are secret or too long.
fn sealed(bytes: &[u8]) -> String {
    format!("blake3:{} {} bytes", Blake3::of(bytes).short(), bytes.len())
}

fn brief(value: &impl Display) -> String {
    let text = value.to_string();
    if text.len() > VALUE_MAX { sealed(text.as_bytes()) } else { text }
}
