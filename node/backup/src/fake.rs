//! Two backup targets in memory, for simulations.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Access, AnyRepository, BackupError, CORRECTED, Control, GuestFiles, NewBackup, NewFile, Pruned, Repositories,
    Result, Stored, TAG, WriteAt, any::same_kind, parent::Turns, restic::Id,
};

/// The parts of a file that are no holes, by their offsets.
pub type Parts = BTreeMap<u64, Vec<u8>>;

type Files = BTreeMap<String, Parts>;

/// Every location leads to it, except [`Self::SECOND`]. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct FakeTarget(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// None until the repository is created.
    password: Option<String>,
    backups: BTreeMap<String, (Stored, Files)>,
    made: u64,
    skipped: u64,
    /// What forgotten backups still take.
    unused: u64,
    is_away: bool,
    is_full: bool,
    is_second: bool,
    second: Option<FakeTarget>,
}

impl FakeTarget {
    /// The location of another target.
    pub const SECOND: &str = "/second";

    pub fn second(&self) -> Self {
        let new = || Self(Arc::new(Mutex::new(State { is_second: true, made: 1 << 32, ..State::default() })));
        self.0.lock().second.get_or_insert_with(new).clone()
    }

    fn at(&self, access: &Access) -> Self {
        if access.location == Self::SECOND { self.second() } else { self.clone() }
    }

    pub fn set_away(&self, is_away: bool) {
        self.0.lock().is_away = is_away;
    }

    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// The files of a backup, also while the target is away.
    pub fn contents(&self, id: &str) -> Option<BTreeMap<String, Parts>> {
        self.0.lock().backups.get(id).map(|(_, files)| files.clone())
    }

    /// How many parts were taken from earlier backups.
    pub fn skipped(&self) -> u64 {
        self.0.lock().skipped
    }

    /// Whether a backup has the tag [`CORRECTED`].
    pub fn has_corrected(&self) -> bool {
        self.0.lock().backups.values().any(|(stored, _)| stored.tags.iter().any(|tag| tag == CORRECTED))
    }

    fn reach(&self) -> Result<MutexGuard<'_, State>> {
        Some(self.0.lock()).filter(|state| !state.is_away).ok_or(BackupError::Unreachable("injected: away".to_owned()))
    }

    fn file(&self, id: &str, name: &str) -> Result<Option<Parts>> {
        let state = self.reach()?;
        Ok(state.backups.get(id).ok_or_else(|| BackupError::NoBackup(id.to_owned()))?.1.get(name).cloned())
    }
}

/// Gives the unchanged parts the parent's bytes, and counts those that a real repository would not have read. Each part stands
/// for a chunk. Returns none if one differs whose turn it is.
fn inherit(
    mut contents: Files,
    files: &[NewFile],
    (stored, old): &(Stored, Files),
    now_ms: u64,
) -> Option<(Files, u64)> {
    let (turns, mut skipped) = (Turns::between(stored.time_ms, now_ms), 0);
    for file in files {
        let Some((changed, old)) = file.changed.as_ref().zip(old.get(&file.name)) else { continue };
        for (number, (start, part)) in (0..).zip(contents.get_mut(&file.name)?) {
            if changed.iter().all(|range| range.end <= *start || range.start >= start + part.len() as u64) {
                let known = old.get(start).cloned().unwrap_or_else(|| vec![0; part.len()]);
                if turns.include(number) && *part != known {
                    return None;
                }
                skipped += u64::from(!turns.include(number));
                *part = known;
            }
        }
    }
    Some((contents, skipped))
}

impl Repositories for FakeTarget {
    fn open(&self, access: &Access, id: Option<&str>) -> Result<Arc<dyn AnyRepository>> {
        let location = access.location.clone();
        let target = self.at(access);
        let password = target.reach()?.password.clone();
        match (&password, id) {
            (None, _) => Err(BackupError::Missing(location)),
            (Some(password), _) if *password != access.password => Err(BackupError::WrongPassword),
            (_, Some(id)) if id != target.id() => {
                Err(BackupError::OtherRepository { location, expected: id.to_owned() })
            }
            _ => Ok(Arc::new(target)),
        }
    }

    fn open_or_create(&self, access: &Access) -> Result<(Arc<dyn AnyRepository>, bool)> {
        let target = self.at(access);
        let is_new = target.reach()?.password.is_none();
        target.reach()?.password.get_or_insert_with(|| access.password.clone());
        Ok((self.open(access, None)?, is_new))
    }
}

impl AnyRepository for FakeTarget {
    fn id(&self) -> String {
        Id::of(if self.0.lock().is_second { b"second" } else { b"fake" }).to_string()
    }

    fn check(&self) -> Result<()> {
        self.reach().map(drop)
    }

    fn list(&self) -> Result<Vec<Stored>> {
        let mut all: Vec<_> = self.reach()?.backups.values().map(|(stored, _)| stored.clone()).collect();
        all.sort_by_key(|stored| stored.time_ms);
        Ok(all)
    }

    fn store(&self, new: NewBackup, control: &Control) -> Result<Stored> {
        let NewBackup { host, time_ms, mut tags, mut files, parent } = new;
        let mut state = self.reach()?;
        if state.is_full {
            return Err(BackupError::Full("injected: the target".to_owned()));
        }
        let mut contents = BTreeMap::new();
        for file in &mut files {
            let mut parts = Parts::new();
            for range in &file.data {
                let mut part = vec![0; (range.end - range.start) as usize];
                let read = file.reader.read_exact_at(&mut part, range.start);
                read.map_err(|error| BackupError::Source(error.to_string()))?;
                parts.insert(range.start, part);
            }
            contents.insert(file.name.clone(), parts);
        }
        if let Some(parent) = parent.and_then(|id| state.backups.get(&id)) {
            match inherit(contents.clone(), &files, parent, time_ms) {
                Some((inherited, skipped)) => (contents, state.skipped) = (inherited, state.skipped + skipped),
                None => tags.push(CORRECTED.to_owned()),
            }
        }
        let size = files.iter().map(|file| file.size).sum();
        let added = contents.values().flat_map(Parts::values).map(|part| part.len() as u64).sum();
        control.check()?;
        tags.push(TAG.to_owned());
        tags.sort();
        state.made += 1;
        let stored = Stored { id: Id::of(&state.made.to_be_bytes()).to_string(), host, time_ms, tags, size, added };
        state.backups.insert(stored.id.clone(), (stored.clone(), contents));
        Ok(stored)
    }

    fn copy(&self, source: &dyn AnyRepository, id: &str, tags: Vec<String>, control: &Control) -> Result<Stored> {
        let original = same_kind::<Self>(source)?.reach()?.backups.get(id).cloned();
        let (Stored { host, time_ms, size, added, .. }, files) =
            original.ok_or_else(|| BackupError::NoBackup(id.to_owned()))?;
        let empty = self.store(NewBackup { host, time_ms, tags, files: Vec::new(), parent: None }, control)?;
        let stored = Stored { size, added, ..empty };
        self.0.lock().backups.insert(stored.id.clone(), (stored.clone(), files));
        Ok(stored)
    }

    fn read(&self, id: &str, file: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.file(id, file)?.map(|parts| parts.into_values().flatten().collect()))
    }

    fn restore(&self, id: &str, file: &str, write: WriteAt<'_>, control: &Control) -> Result<()> {
        for (offset, part) in self.file(id, file)?.ok_or_else(|| BackupError::NoFile(file.to_owned()))? {
            control.check()?;
            write(offset, &part).map_err(|error| BackupError::Source(error.to_string()))?;
        }
        Ok(())
    }

    fn files(&self, _: &str, _: &str) -> Result<GuestFiles> {
        Err(BackupError::Unsupported("a simulated disk has no file system".to_owned()))
    }

    fn verify(&self, id: &str, _: &Control) -> Result<()> {
        self.file(id, "").map(drop)
    }

    fn forget(&self, ids: &[String]) -> Result<()> {
        let mut state = self.reach()?;
        for id in ids {
            state.unused += state.backups.remove(id).map_or(0, |(stored, _)| stored.added);
        }
        Ok(())
    }

    fn prune(&self, _: &Control) -> Result<Pruned> {
        Ok(Pruned { freed: std::mem::take(&mut self.reach()?.unused), is_cramped: false })
    }
}
