//! Writes new blobs: compresses and encrypts them, collects them in packs, and adds the packs to the index.

use parking_lot::Mutex;
use std::{
    collections::HashSet,
    mem,
    time::{Duration, Instant},
};

use zstd::bulk::Compressor;

use super::{
    CHUNK, Id,
    index::{Blob, BlobKind, Index, IndexFile, Pack},
    lock::Lock,
};
use crate::{BackupError, Control, Repository, Result, storage::Kind};

/// A pack is written when it has this size. It is restic's default, and bounds the memory of a backup.
pub(crate) const PACK_SIZE: usize = 16 << 20;

/// Keeps the header of a pack, and a file of the index, within a few megabytes.
const BLOBS_MAX: usize = 20_000;

/// An interrupted backup loses only the packs that were not yet in the index.
const INDEX_EVERY: Duration = Duration::from_mins(2);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Added {
    pub(crate) data_blobs: u64,
    pub(crate) tree_blobs: u64,
    pub(crate) content: u64,
    pub(crate) packed: u64,
}

#[derive(Default)]
pub(crate) struct Compression {
    compressor: Option<Compressor<'static>>,
    output: Vec<u8>,
}

impl Compression {
    fn compress(&mut self, content: &[u8], level: i32) -> std::io::Result<&[u8]> {
        let compressor = match &mut self.compressor {
            Some(compressor) => compressor,
            none => none.insert(Compressor::new(level)?),
        };
        self.output.clear();
        self.output.reserve(zstd::zstd_safe::compress_bound(content.len()));
        compressor.compress_to_buffer(content, &mut self.output)?;
        Ok(&self.output)
    }
}

/// Several threads may add blobs at once. After any error, blobs of the other threads may be missing too.
pub(crate) struct Packer<'a> {
    repository: &'a Repository,
    index: &'a Index,
    lock: &'a Lock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    seen: HashSet<(BlobKind, Id)>,
    /// Data and trees must not share a pack.
    data: OpenPack,
    trees: OpenPack,
    unindexed: Vec<Pack>,
    unindexed_since: Option<Instant>,
    added: Added,
}

#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<Blob>,
}

impl<'a> Packer<'a> {
    pub(crate) fn new(repository: &'a Repository, index: &'a Index, lock: &'a Lock) -> Self {
        Self { repository, index, lock, state: Mutex::default() }
    }

    /// Stores `content`, whose hash is `id`, unless the repository already has it.
    pub(crate) fn add(
        &self,
        kind: BlobKind,
        id: Id,
        content: &[u8],
        compression: &mut Compression,
        control: &Control,
    ) -> Result<()> {
        if self.index.has(kind, id) || !self.state.lock().seen.insert((kind, id)) {
            return Ok(());
        }
        let level = self.repository.compression();
        let packed = match level {
            Some(level) => compression
                .compress(content, level)
                .map_err(|error| BackupError::Other(format!("the data could not be compressed: {error}")))?,
            None => content,
        };
        let sealed = self.repository.cipher().seal(packed)?;
        let uncompressed_length = level.map(|_| length(content)).transpose()?;
        let full = {
            let state = &mut *self.state.lock();
            let (pack, count) = match kind {
                BlobKind::Data => (&mut state.data, &mut state.added.data_blobs),
                BlobKind::Tree => (&mut state.trees, &mut state.added.tree_blobs),
            };
            *count += 1;
            state.added.content += content.len() as u64;
            if pack.bytes.is_empty() && kind == BlobKind::Data {
                pack.bytes.reserve(PACK_SIZE + 2 * CHUNK as usize);
            }
            pack.blobs.push(Blob {
                id,
                kind,
                offset: length(&pack.bytes)?,
                length: length(&sealed)?,
                uncompressed_length,
            });
            pack.bytes.extend_from_slice(&sealed);
            (pack.bytes.len() >= PACK_SIZE || pack.blobs.len() >= BLOBS_MAX).then(|| mem::take(pack))
        };
        drop(sealed);
        full.map_or(Ok(()), |pack| self.write_pack(pack, control))
    }

    /// Writes all that is left. Only then may a snapshot refer to the blobs.
    pub(crate) fn finish(&self, control: &Control) -> Result<Added> {
        let open = {
            let state = &mut *self.state.lock();
            [mem::take(&mut state.data), mem::take(&mut state.trees)]
        };
        open.into_iter().filter(|pack| !pack.blobs.is_empty()).try_for_each(|pack| self.write_pack(pack, control))?;
        self.write_index(control)?;
        Ok(self.state.lock().added)
    }

    /// Deletes the packs that are in no index, so that a failed backup does not leave the target full.
    pub(crate) fn discard(&self, control: &Control) -> Result<()> {
        let packs = mem::take(&mut self.state.lock().unindexed);
        packs.iter().try_for_each(|pack| self.repository.storage().remove(Kind::Pack, &pack.id.to_string(), control))
    }

    fn write_pack(&self, OpenPack { mut bytes, blobs }: OpenPack, control: &Control) -> Result<()> {
        self.lock.check()?;
        let header = self.repository.cipher().seal(&header(&blobs))?;
        bytes.extend_from_slice(&header);
        bytes.extend_from_slice(&length(&header)?.to_le_bytes());
        let id = Id::of(&bytes);
        let size = bytes.len() as u64;
        self.repository.storage().write(Kind::Pack, &id.to_string(), bytes.into(), control)?;
        let due = {
            let mut state = self.state.lock();
            state.added.packed += size;
            state.unindexed.push(Pack { id, blobs });
            state.unindexed_since.get_or_insert_with(Instant::now).elapsed() >= INDEX_EVERY
                || state.unindexed.iter().map(|pack| pack.blobs.len()).sum::<usize>() >= BLOBS_MAX
        };
        if due { self.write_index(control) } else { Ok(()) }
    }

    fn write_index(&self, control: &Control) -> Result<()> {
        let packs = {
            let mut state = self.state.lock();
            state.unindexed_since = None;
            mem::take(&mut state.unindexed)
        };
        if packs.is_empty() {
            return Ok(());
        }
        // Without the lock, the packs may have been pruned, and later backups would rely on them.
        self.lock.confirm(control)?;
        self.repository.save(Kind::Index, &IndexFile { packs: Some(packs), ..IndexFile::default() }, control).map(drop)
    }
}

fn header(blobs: &[Blob]) -> Vec<u8> {
    let mut header = Vec::new();
    for blob in blobs {
        header.push(u8::from(blob.kind == BlobKind::Tree) | u8::from(blob.uncompressed_length.is_some()) << 1);
        header.extend(blob.length.to_le_bytes());
        header.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
        header.extend(blob.id.0);
    }
    header
}

fn length(bytes: &[u8]) -> Result<u32> {
    u32::try_from(bytes.len()).map_err(|_| BackupError::Other("the disks are too large for one backup".to_owned()))
}
