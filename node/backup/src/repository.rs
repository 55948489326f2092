//! An open repository: its identity, its list of backups, and its small encrypted files.

use parking_lot::Mutex;
use std::{collections::BTreeMap, fmt, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Access, BackupError, Control, Result,
    parallel::in_order,
    restic::{
        Id,
        cipher::Cipher,
        rustic::{Snapshot, Unlocked},
    },
    storage::{Kind, Storage, Timing},
};

/// The tag of all snapshots that waifud makes. Other snapshots in a repository are neither listed nor deleted.
pub const TAG: &str = "waifud";

/// The first byte of a compressed JSON file.
const COMPRESSED: u8 = 2;

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The id of restic's snapshot: 64 hexadecimal digits.
    pub id: String,
    pub host: String,
    /// Milliseconds since 1970.
    pub time_ms: u64,
    /// Sorted, and including [`TAG`].
    pub tags: Vec<String>,
    /// The size of all files, with their holes.
    pub size: u64,
    /// The bytes that this backup added to the repository.
    pub added: u64,
}

/// An open repository. It holds the master key, so keep it: opening takes 128 MiB and about a second of CPU.
#[derive(Clone)]
pub struct Repository(Arc<Inner>);

struct Inner {
    storage: Storage,
    unlocked: Unlocked,
    /// The snapshots of the last list, which never change. None stands for one of another program.
    listed: Mutex<BTreeMap<Id, Option<Stored>>>,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository").field("location", &self.storage().location).field("id", &self.id()).finish()
    }
}

impl Repository {
    /// Opens the repository, or creates one if there is none. Also returns whether it was created. Fails if the location holds
    /// other data.
    pub fn open_or_create(access: &Access) -> Result<(Self, bool)> {
        match Self::open(access, None) {
            Err(BackupError::Missing(_)) => Ok((Self::create(access)?, true)),
            opened => Ok((opened?, false)),
        }
    }

    /// Opens an existing repository, which must have the id `id` if one is given. Never writes anything.
    pub fn open(access: &Access, id: Option<&str>) -> Result<Self> {
        Self::open_with(access, id, Timing::default())
    }

    pub(crate) fn open_with(access: &Access, id: Option<&str>, timing: Timing) -> Result<Self> {
        let storage = Storage::new(access, timing)?;
        config(&storage, &Control::default())?;
        let unlocked = Unlocked::open(&storage, &access.password)?;
        match id {
            Some(expected) if expected != unlocked.id => Err(replaced(&storage, expected)),
            _ => Ok(Self(Arc::new(Inner { storage, unlocked, listed: Mutex::default() }))),
        }
    }

    fn create(access: &Access) -> Result<Self> {
        if access.password.is_empty() {
            return Err(BackupError::Location("a new repository needs a password".to_owned()));
        }
        let storage = Storage::new(access, Timing::default())?;
        let control = Control::default();
        storage.create(&control)?;
        for kind in [Kind::Snapshot, Kind::Index, Kind::Pack] {
            if !storage.list(kind, &control)?.is_empty() {
                return Err(BackupError::Location(format!(
                    "{} has files in {}/ but no config; if a repository lost its config, copy it back, otherwise use an \
                     empty location",
                    access.location,
                    kind.directory()
                )));
            }
        }
        // The key of an interrupted creation protects no data, and restic would try it instead of the new one.
        let leftovers = storage.list(Kind::Key, &control)?;
        if storage.read(Kind::Config, "", None, &control)?.is_some() {
            return Err(BackupError::Locked(format!(
                "{} was just created by another program; try again",
                access.location
            )));
        }
        for (name, _) in leftovers.iter().filter(|(name, _)| Id::parse(name).is_some()) {
            storage.remove(Kind::Key, name, &control)?;
        }
        let unlocked = Unlocked::create(&storage, &access.password)?;
        let repository = Self(Arc::new(Inner { storage, unlocked, listed: Mutex::default() }));
        repository.check_identity(&control)?;
        Ok(repository)
    }

    /// The id in the repository's config: 64 hexadecimal digits.
    pub fn id(&self) -> String {
        self.0.unlocked.id.clone()
    }

    /// Checks with one request that the repository is still there. A replaced repository is an error too.
    pub fn check(&self) -> Result<()> {
        self.check_identity(&Control::default())
    }

    /// All backups, oldest first. A snapshot file that is damaged is logged and left out, so that it hides no other. Fails if
    /// the repository is gone or replaced.
    pub fn list(&self) -> Result<Vec<Stored>> {
        let control = Control::default();
        self.check_identity(&control)?;
        let ids = self.ids(Kind::Snapshot, &control)?;
        let mut listed = self.0.listed.lock().clone();
        listed.retain(|id, _| ids.binary_search(id).is_ok());
        let new: Vec<Id> = ids.into_iter().filter(|id| !listed.contains_key(id)).collect();
        self.load_each(Kind::Snapshot, &new, &control, |id, snapshot: Option<Snapshot>| {
            listed.extend(snapshot.map(|snapshot| (id, snapshot.describe(id))));
            Ok(())
        })?;
        let mut backups: Vec<Stored> = listed.values().flatten().cloned().collect();
        backups.sort_by_key(|backup| backup.time_ms);
        *self.0.listed.lock() = listed;
        Ok(backups)
    }

    /// Deletes backups; those that are already gone are skipped. Their space is freed by [`Self::prune`]. Fails with
    /// [`BackupError::Forbidden`] if the target is append-only, or if one of the snapshots is not from waifud.
    pub fn forget(&self, ids: &[String]) -> Result<()> {
        let control = Control::default();
        self.check_identity(&control)?;
        for text in ids {
            let id = Id::parse(text).ok_or_else(|| BackupError::NoBackup(text.clone()))?;
            match self.load::<Snapshot>(Kind::Snapshot, id, &control) {
                Ok(None) => {}
                Ok(Some(snapshot)) if snapshot.describe(id).is_none() => {
                    return Err(BackupError::Forbidden(format!(
                        "waifud did not make the snapshot {id}; use `restic forget`"
                    )));
                }
                Ok(Some(_)) | Err(BackupError::Damaged(_)) => {
                    self.storage().remove(Kind::Snapshot, &id.to_string(), &control)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.0.storage
    }

    pub(crate) fn unlocked(&self) -> &Unlocked {
        &self.0.unlocked
    }

    pub(crate) fn cipher(&self) -> &Cipher {
        &self.0.unlocked.cipher
    }

    pub(crate) fn compression(&self) -> Option<i32> {
        self.0.unlocked.compression
    }

    /// Fails if the repository is gone or was replaced since it was opened.
    pub(crate) fn check_identity(&self, control: &Control) -> Result<()> {
        if self.0.unlocked.owns_config(&config(self.storage(), control)?) {
            return Ok(());
        }
        Err(replaced(self.storage(), &self.0.unlocked.id))
    }

    pub(crate) fn snapshot(&self, id: &str, control: &Control) -> Result<Snapshot> {
        let unknown = || BackupError::NoBackup(id.to_owned());
        self.load(Kind::Snapshot, Id::parse(id).ok_or_else(unknown)?, control)?.ok_or_else(unknown)
    }

    /// The sorted ids of all files of a kind.
    pub(crate) fn ids(&self, kind: Kind, control: &Control) -> Result<Vec<Id>> {
        let mut ids: Vec<Id> =
            self.storage().list(kind, control)?.iter().filter_map(|(name, _)| Id::parse(name)).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Reads an encrypted JSON file. Returns none if it does not exist.
    pub(crate) fn load<T: DeserializeOwned>(&self, kind: Kind, id: Id, control: &Control) -> Result<Option<T>> {
        let name = id.to_string();
        let Some(sealed) = self.storage().read(kind, &name, None, control)? else { return Ok(None) };
        let text = self.cipher().open(&sealed).filter(|_| Id::of(&sealed) == id);
        let json = text.and_then(|text| match text.split_first() {
            Some((&COMPRESSED, packed)) => zstd::decode_all(packed).ok(),
            _ => Some(text),
        });
        let damaged =
            || BackupError::Damaged(format!("{} is damaged; examine it with `restic check`", kind.path(&name)));
        json.and_then(|json| serde_json::from_slice(&json).ok()).map(Some).ok_or_else(damaged)
    }

    /// Reads many files. `take` gets none for a damaged file, and is not called for one that no longer exists.
    pub(crate) fn load_each<T: DeserializeOwned + Send>(
        &self,
        kind: Kind,
        ids: &[Id],
        control: &Control,
        mut take: impl FnMut(Id, Option<T>) -> Result<()>,
    ) -> Result<()> {
        let load = |(): &mut (), id: &Id, control: &Control| match self.load(kind, *id, control) {
            Err(error @ BackupError::Damaged(_)) => {
                tracing::warn!(location = self.storage().location, %error, "a file of a backup repository is skipped");
                Ok(Some(None))
            }
            loaded => Ok(loaded?.map(Some)),
        };
        in_order(ids, 1, control, load, |id, file| file.map_or(Ok(()), |file| take(*id, file)))
    }

    /// The name and the content of an encrypted JSON file. Every version of restic's format allows it uncompressed.
    pub(crate) fn seal(&self, content: &impl Serialize) -> Result<(Id, Vec<u8>)> {
        let json = serde_json::to_vec(content).map_err(|error| BackupError::Other(error.to_string()))?;
        let sealed = self.cipher().seal(&json)?;
        Ok((Id::of(&sealed), sealed))
    }

    pub(crate) fn save(&self, kind: Kind, content: &impl Serialize, control: &Control) -> Result<Id> {
        let (id, sealed) = self.seal(content)?;
        self.storage().write(kind, &id.to_string(), sealed.into(), control)?;
        Ok(id)
    }
}

fn config(storage: &Storage, control: &Control) -> Result<bytes::Bytes> {
    storage.read(Kind::Config, "", None, control)?.ok_or_else(|| BackupError::Missing(storage.location.clone()))
}

fn replaced(storage: &Storage, expected: &str) -> BackupError {
    BackupError::OtherRepository { location: storage.location.clone(), expected: expected.to_owned() }
}
