//! Decides which chunks of a new backup are taken from an earlier one without being read.
//!
//! The caller says where a file has changed. If that were wrong, each later backup would inherit the mistake. So the chunks
//! take turns to be read anyway: each has one hour of the week.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use crate::{
    BackupError, Control, NewFile, Repository, Result,
    restic::{
        Id, chunk_numbers,
        index::{BlobKind, Index},
        rustic::{self, File},
    },
};

/// Each chunk is compared within this time, so an older parent saves nothing.
pub const COMPARED_WITHIN: Duration = Duration::from_hours(HOURS);
const HOURS: u64 = 7 * 24;
const HOUR_MS: u64 = 3_600_000;

/// The hours whose chunks are compared: those that have begun since the parent, and at least the present one.
#[derive(Debug, Clone)]
pub(crate) struct Turns(Range<u64>);

impl Turns {
    pub(crate) fn between(parent_ms: u64, now_ms: u64) -> Self {
        let now = now_ms / HOUR_MS;
        Self((parent_ms / HOUR_MS + 1).min(now)..now + 1)
    }

    pub(crate) const fn include(&self, chunk: u64) -> bool {
        (chunk + HOURS - self.0.start % HOURS) % HOURS < self.0.end - self.0.start
    }
}

/// The ids that a parent has for the unchanged chunks of a file, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Unchanged {
    pub(crate) skipped: BTreeMap<u64, Id>,
    pub(crate) compared: BTreeMap<u64, Id>,
}

pub(crate) struct Parent {
    files: Vec<File>,
    turns: Turns,
}

impl Parent {
    /// None if the backup is gone or damaged. The caller has a lock.
    pub(crate) fn load(
        repository: &Repository,
        index: &Index,
        id: &str,
        now_ms: u64,
        control: &Control,
    ) -> Result<Option<Self>> {
        let load = || {
            let snapshot = repository.snapshot(id, control)?;
            let files = rustic::decode_tree(&index.read(repository, BlobKind::Tree, snapshot.tree(), control)?)?;
            Ok(Self { files, turns: Turns::between(snapshot.time_ms(), now_ms) })
        };
        match load() {
            Err(error @ (BackupError::NoBackup(_) | BackupError::Damaged(_))) => {
                tracing::info!(%error, "the previous backup cannot be used, so everything is read");
                Ok(None)
            }
            loaded => loaded.map(Some),
        }
    }

    pub(crate) fn unchanged(&self, new: &NewFile, index: &Index) -> Unchanged {
        let old = self.files.iter().find(|old| old.name == new.name && old.size == new.size);
        let Some((old, changed)) = old.zip(new.changed.as_deref().map(chunk_numbers)) else {
            return Unchanged::default();
        };
        let known = |number: &u64| Some((*number, *old.chunks.get(*number as usize)?));
        // A chunk in a damaged pack is read and stored again, which also heals the earlier backups.
        let (compared, skipped) = chunk_numbers(&new.data)
            .difference(&changed)
            .filter_map(known)
            .filter(|(_, id)| index.has(BlobKind::Data, *id))
            .partition(|(number, _)| self.turns.include(*number));
        Unchanged { skipped, compared }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_of_a_week_compare_each_chunk() {
        for minutes in [15, 60, 7 * 60, 24 * 60, 1000 * 60] {
            let (every, first) = (minutes * 60_000, 1_700_000_000_000);
            let times = (first..first + HOURS * HOUR_MS).step_by(every as usize);
            let all: Vec<_> = times.map(|at| Turns::between(at, at + every)).collect();
            assert!((0..1000).all(|chunk| all.iter().any(|turns| turns.include(chunk))), "every {minutes} minutes");
            let most = all.iter().map(|turns| (0..HOURS).filter(|chunk| turns.include(*chunk)).count()).max();
            assert_eq!(most, Some(minutes.div_ceil(60).min(HOURS) as usize));
        }
    }

    #[test]
    fn clock_that_went_back_compares_one_hour() {
        let turns = Turns::between(900 * HOUR_MS, 5 * HOUR_MS);
        assert_eq!(Vec::from_iter((0..200).filter(|chunk| turns.include(*chunk))), [5, 173]);
    }
}
