//! All use of `rustic_core`: creating and opening a repository, the formats of snapshots and trees, and pruning.
//!
//! Its types stay inside this module, because its API changes with every release.

use parking_lot::Mutex;
use std::{
    ffi::OsStr,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
pub(crate) use rustic_core::jiff::Timestamp;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::{
    BytesList, ConfigOptions, Credentials, ErrorKind, FileType, KeyOptions, LimitOption, OpenStatus, PruneOptions,
    ReadBackend, RepositoryBackends, RepositoryOptions, RusticError, RusticResult, WriteBackend,
    repofile::{Chunker, ConfigFile, MasterKey, Metadata, Node, NodeType, SnapshotFile, SnapshotSummary, Tree},
};
use serde::{Deserialize, Serialize};

use super::{
    CHUNK, Id,
    cipher::Cipher,
    lock::Holder,
    pack::{Added, PACK_SIZE},
};
use crate::{
    BackupError, Control, NewBackup, Result, Stored, TAG,
    storage::{Kind, Storage},
};

/// Level 1 stores an eighth more, and level 9 takes almost three times the CPU for 7 % less.
const ZSTD_LEVEL: i32 = 3;

/// The share of unused data that pruning leaves, so that it need not rewrite packs for a few bytes.
const UNUSED_PERCENT: u64 = 5;

/// What the password unlocks.
pub(crate) struct Unlocked {
    pub(crate) id: String,
    pub(crate) cipher: Cipher,
    /// The level of zstd; none if the repository is not compressed.
    pub(crate) compression: Option<i32>,
    key: MasterKey,
}

impl Unlocked {
    pub(crate) fn create(storage: &Storage, password: &str) -> Result<Self> {
        let mut config = ConfigOptions::default().set_compression(ZSTD_LEVEL).set_chunker(Chunker::FixedSize);
        config.set_chunk_size = CHUNK.to_string().parse().ok();
        config.set_datapack_size = PACK_SIZE.to_string().parse().ok();
        config.set_datapack_growfactor = Some(0);
        let password = Credentials::password(password);
        let adapter = Adapter::new(storage, &Control::default(), None);
        Self::of(&adapter.run(|new| new.init(&password, &KeyOptions::default(), &config))?)
    }

    pub(crate) fn open(storage: &Storage, password: &str) -> Result<Self> {
        let adapter = Adapter::new(storage, &Control::default(), None);
        Self::of(&adapter.run(|closed| closed.open(&Credentials::password(password)))?)
    }

    fn of(open: &rustic_core::Repository<OpenStatus>) -> Result<Self> {
        let key = open.key();
        let bytes = [&key.encrypt[..], &key.mac.k, &key.mac.r].concat().try_into();
        Ok(Self {
            id: open.config().id.to_hex().to_string(),
            cipher: Cipher(bytes.map_err(|_| BackupError::Damaged("the repository's key is invalid".to_owned()))?),
            compression: open.config().zstd().map_err(|error| translate(&error))?,
            key,
        })
    }

    pub(crate) fn owns_config(&self, sealed: &[u8]) -> bool {
        let config = self.cipher.open(sealed).and_then(|text| serde_json::from_slice::<ConfigFile>(&text).ok());
        config.is_some_and(|config| config.id.to_hex().as_str() == self.id)
    }

    /// Deletes the packs that no snapshot uses. With `repack`, also rewrites those that are partly used, which needs
    /// free space. Returns whether more unused data remains than is tolerated.
    pub(crate) fn prune(&self, storage: &Storage, lock: Arc<Holder>, repack: bool, control: &Control) -> Result<bool> {
        let options = PruneOptions::default()
            // rustic would wait a day instead of taking a lock.
            .instant_delete(true)
            .no_resize(true)
            .max_unused(LimitOption::Percentage(UNUSED_PERCENT))
            .max_repack(if repack { LimitOption::Unlimited } else { LimitOption::Percentage(0) });
        Adapter::new(storage, control, Some(lock)).run(|closed| {
            let open = closed.open(&Credentials::Masterkey(self.key.clone()))?;
            let plan = open.prune_plan(&options)?;
            let sizes = plan.stats.size_sum();
            open.prune(&options, plan)?;
            Ok(sizes.unused_after_prune() * 100 > sizes.total_after_prune() * UNUSED_PERCENT)
        })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Snapshot(SnapshotFile);

impl Snapshot {
    pub(crate) fn new(new: &NewBackup, time: Timestamp, tree: Id, files: &[File], added: Added) -> Self {
        let mut summary = SnapshotSummary::default();
        summary.total_files_processed = files.len() as u64;
        summary.total_bytes_processed = files.iter().map(|file| file.size).sum();
        summary.data_blobs = added.data_blobs;
        summary.tree_blobs = added.tree_blobs;
        summary.data_added = added.content;
        summary.data_added_packed = added.packed;
        let mut snapshot = SnapshotFile {
            time: time.to_zoned(TimeZone::UTC),
            program_version: concat!("waifud ", env!("CARGO_PKG_VERSION")).to_owned(),
            tree: rustic_core::Id::new(tree.0).into(),
            hostname: new.host.clone(),
            username: "waifud".to_owned(),
            summary: Some(summary),
            ..SnapshotFile::default()
        };
        snapshot.paths.add("/".to_owned());
        new.tags.iter().map(String::as_str).chain([TAG]).for_each(|tag| snapshot.tags.add(tag.to_owned()));
        Self(snapshot)
    }

    pub(crate) fn tree(&self) -> Id {
        ours(*self.0.tree)
    }

    pub(crate) fn host(&self) -> String {
        self.0.hostname.clone()
    }

    pub(crate) fn time_ms(&self) -> u64 {
        self.0.time.timestamp().as_millisecond().try_into().unwrap_or(0)
    }

    /// Returns none for a snapshot that another program made.
    pub(crate) fn describe(&self, id: Id) -> Option<Stored> {
        let summary = self.0.summary.as_ref();
        self.0.tags.contains(TAG).then(|| Stored {
            id: id.to_string(),
            host: self.0.hostname.clone(),
            time_ms: self.time_ms(),
            tags: self.0.tags.iter().cloned().collect(),
            size: summary.map_or(0, |summary| summary.total_bytes_processed),
            added: summary.map_or(0, |summary| summary.data_added_packed),
        })
    }
}

/// A file at the root of a snapshot.
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) chunks: Vec<Id>,
}

pub(crate) fn encode_tree(files: &[File], time: Timestamp) -> Result<Vec<u8>> {
    let node = |file: &File| {
        let time = Some(time);
        let metadata = Metadata {
            size: file.size,
            mode: Some(0o600),
            mtime: time,
            atime: time,
            ctime: time,
            ..Metadata::default()
        };
        let mut node = Node::new_node(OsStr::new(&file.name), NodeType::File, metadata);
        node.content = Some(file.chunks.iter().map(|id| rustic_core::Id::new(id.0).into()).collect());
        node
    };
    let mut nodes: Vec<Node> = files.iter().map(node).collect();
    nodes.sort_by(|a, b| a.name().cmp(&b.name()));
    let encoded = Tree { nodes }.serialize();
    encoded.map(|(bytes, _)| bytes).map_err(|error| BackupError::Other(format!("could not list the files: {error}")))
}

pub(crate) fn decode_tree(bytes: &[u8]) -> Result<Vec<File>> {
    let tree: Tree = serde_json::from_slice(bytes)
        .map_err(|error| BackupError::Damaged(format!("the backup's list of files could not be parsed: {error}")))?;
    let file = |node: &Node| File {
        name: node.name().to_string_lossy().into_owned(),
        size: node.meta.size,
        chunks: node.content.iter().flatten().map(|id| ours(**id)).collect(),
    };
    Ok(tree.nodes.iter().filter(|node| node.is_file()).map(file).collect())
}

/// `rustic_core` gives an id's bytes only as text, which always parses.
fn ours(id: rustic_core::Id) -> Id {
    Id::parse(id.to_hex().as_str()).unwrap_or(Id([0; 32]))
}

fn translate(error: &RusticError) -> BackupError {
    if error.is_incorrect_password() {
        return BackupError::WrongPassword;
    }
    let text = error.display_log();
    let text = text.trim_start_matches("Error: ");
    let cause = text.split(" (kind: ").next().unwrap_or(text).trim().trim_end_matches('.');
    BackupError::Damaged(format!("the repository could not be used: {cause}; examine it with `restic check`"))
}

/// Our storage as a backend of `rustic_core`. After the first error it refuses every request, so that no further step
/// can act on an incomplete result.
struct Adapter {
    storage: Storage,
    control: Control,
    lock: Option<Arc<Holder>>,
    /// `rustic_core` wraps errors or replaces them with those of its channels.
    first_error: Mutex<Option<BackupError>>,
}

impl Adapter {
    fn new(storage: &Storage, control: &Control, lock: Option<Arc<Holder>>) -> Arc<Self> {
        Arc::new(Self { storage: storage.clone(), control: control.clone(), lock, first_error: Mutex::default() })
    }

    fn run<T>(self: Arc<Self>, work: impl FnOnce(rustic_core::Repository<()>) -> RusticResult<T>) -> Result<T> {
        let backends = RepositoryBackends::new(self.clone(), None);
        let options = RepositoryOptions::default().no_cache(true);
        let result = catch_unwind(AssertUnwindSafe(|| work(rustic_core::Repository::new(&options, &backends)?)));
        // Also stops the threads that `rustic_core` leaves running after an error.
        match (self.first_error.lock().replace(BackupError::Cancelled), result) {
            (Some(error), _) => Err(error),
            (None, Ok(result)) => result.map_err(|error| translate(&error)),
            (None, Err(_)) => Err(BackupError::Damaged(
                "the repository contains a file that could not be processed; examine it with `restic check`".to_owned(),
            )),
        }
    }

    fn request<T>(&self, file: FileType, request: impl FnOnce(Kind) -> Result<T>) -> RusticResult<T> {
        let kind = match file {
            FileType::Config => Kind::Config,
            FileType::Index => Kind::Index,
            FileType::Key => Kind::Key,
            FileType::Snapshot => Kind::Snapshot,
            FileType::Pack => Kind::Pack,
        };
        let earlier = self.first_error.lock().clone();
        let locked = || self.lock.as_ref().map_or(Ok(()), |holder| holder.current().map(drop));
        earlier.map_or_else(locked, Err).and_then(|()| request(kind)).map_err(|error| {
            self.first_error.lock().get_or_insert(error);
            RusticError::new(ErrorKind::Backend, "the storage failed")
        })
    }

    fn read(&self, file: FileType, id: &rustic_core::Id, range: Option<Range<u64>>) -> RusticResult<Bytes> {
        self.request(file, |kind| {
            let name = id.to_hex();
            let length = range.as_ref().map(|range| range.end - range.start);
            self.control.throttle(length.unwrap_or(0))?;
            let content = self.storage.read(kind, &name, range, &self.control)?;
            content.filter(|content| length.is_none_or(|length| length == content.len() as u64)).ok_or_else(|| {
                let path = kind.path(&name);
                BackupError::Damaged(format!("{path} is missing or too short; verify the backups in this repository"))
            })
        })
    }
}

impl ReadBackend for Adapter {
    fn location(&self) -> String {
        self.storage.location.clone()
    }

    fn list_with_size(&self, file: FileType) -> RusticResult<Vec<(rustic_core::Id, u32)>> {
        self.request(file, |kind| {
            if kind == Kind::Config {
                let config = self.storage.read(kind, "", None, &self.control)?;
                return Ok(config
                    .map(|config| (rustic_core::Id::default(), config.len() as u32))
                    .into_iter()
                    .collect());
            }
            let files = self.storage.list(kind, &self.control)?.into_iter();
            Ok(files
                .filter_map(|(name, size)| Some((name.parse().ok()?, size.try_into().unwrap_or(u32::MAX))))
                .collect())
        })
    }

    fn read_full(&self, file: FileType, id: &rustic_core::Id) -> RusticResult<Bytes> {
        self.read(file, id, None)
    }

    fn read_partial(
        &self,
        file: FileType,
        id: &rustic_core::Id,
        _: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        self.read(file, id, Some(offset.into()..u64::from(offset) + u64::from(length)))
    }

    fn warmup_path(&self, _: FileType, id: &rustic_core::Id) -> String {
        id.to_hex().to_string()
    }
}

impl WriteBackend for Adapter {
    fn write_bytes(&self, file: FileType, id: &rustic_core::Id, _: bool, content: BytesList) -> RusticResult<()> {
        self.request(file, |kind| {
            self.storage.write(kind, &id.to_hex(), content.into_vec().concat().into(), &self.control)
        })
    }

    fn remove(&self, file: FileType, id: &rustic_core::Id, _: bool) -> RusticResult<()> {
        self.request(file, |kind| self.storage.remove(kind, &id.to_hex(), &self.control))
    }
}

#[cfg(test)]
pub(crate) use cheap::cheap_repository;

#[cfg(test)]
mod cheap {
    use rustic_core::repofile::KeyFile;

    use super::*;

    /// The key file and the config of a new repository, with parameters of scrypt that take no time.
    pub(crate) fn cheap_repository(password: &str) -> [(Kind, Vec<u8>); 2] {
        let cipher = |parts: [&[u8]; 3]| Cipher(parts.concat().try_into().unwrap());
        let master = MasterKey::new();
        let mut key = KeyFile {
            hostname: None,
            username: None,
            created: None,
            kdf: "scrypt".to_owned(),
            n: 16,
            r: 1,
            p: 1,
            data: Vec::new(),
            salt: vec![1; 64],
        };
        let (encrypt, k, r) = key.kdf_key(&password).unwrap().to_keys();
        key.data = cipher([&encrypt, &k, &r]).seal(&serde_json::to_vec(&master).unwrap()).unwrap();
        let config = ConfigFile::new(2, rustic_core::Id::random().into(), 0x3d_a335_8b4d_c173);
        let config =
            cipher([&master.encrypt, &master.mac.k, &master.mac.r]).seal(&serde_json::to_vec(&config).unwrap());
        [(Kind::Key, serde_json::to_vec(&key).unwrap()), (Kind::Config, config.unwrap())]
    }
}
