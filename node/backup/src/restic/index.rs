//! The index, which says where in which pack each blob is, and the reading of blobs through it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Id, cipher::OVERHEAD};
use crate::{BackupError, Control, Repository, Result, storage::Kind};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    /// restic writes `null` for none.
    pub(crate) packs: Option<Vec<Pack>>,
    /// What the program `rustic` has marked for deletion. It is only passed on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) packs_to_delete: Vec<serde_json::Value>,
    /// Our addition, which restic ignores: packs that new backups must not rely on.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) damaged_packs: BTreeSet<Id>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    pub(crate) kind: BlobKind,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// Present if the blob is compressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) uncompressed_length: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BlobKind {
    Data,
    Tree,
}

/// One place where a blob is stored. A blob may have several.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub(crate) pack: Id,
    pub(crate) blob: Blob,
}

/// All files of the index, in about 100 bytes for each blob.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Sorted by blob; places in damaged packs come last.
    places: Vec<Place>,
    pub(crate) damaged_packs: BTreeSet<Id>,
    /// Files of the index that could not be decrypted or parsed. Their blobs count as missing.
    unreadable: Vec<Id>,
}

impl Index {
    pub(crate) fn load(repository: &Repository, control: &Control) -> Result<Self> {
        let mut index = Self::default();
        repository.load_each(Kind::Index, &repository.ids(Kind::Index, control)?, control, |id, file| {
            let Some(IndexFile { packs, damaged_packs, .. }) = file else {
                index.unreadable.push(id);
                return Ok(());
            };
            index.damaged_packs.extend(damaged_packs);
            for pack in packs.into_iter().flatten() {
                index.places.extend(pack.blobs.iter().map(|blob| Place { pack: pack.id, blob: *blob }));
            }
            Ok(())
        })?;
        let damaged = &index.damaged_packs;
        index.places.sort_unstable_by_key(|place| (place.blob.id, place.blob.kind, damaged.contains(&place.pack)));
        Ok(index)
    }

    pub(crate) fn places(&self, kind: BlobKind, id: Id) -> &[Place] {
        let start = self.places.partition_point(|place| (place.blob.id, place.blob.kind) < (id, kind));
        let rest = &self.places[start..];
        &rest[..rest.iter().take_while(|place| (place.blob.id, place.blob.kind) == (id, kind)).count()]
    }

    /// Whether a new backup can rely on this blob.
    pub(crate) fn has(&self, kind: BlobKind, id: Id) -> bool {
        self.places(kind, id).first().is_some_and(|place| !self.damaged_packs.contains(&place.pack))
    }

    /// The pack of each blob.
    pub(crate) fn packs(&self) -> impl Iterator<Item = Id> {
        self.places.iter().map(|place| place.pack)
    }

    pub(crate) fn in_damaged_packs(&self) -> impl Iterator<Item = &Place> {
        self.places.iter().filter(|place| self.damaged_packs.contains(&place.pack))
    }

    pub(crate) fn length(&self, id: Id) -> Result<u64> {
        let blob = self.places(BlobKind::Data, id).first().ok_or_else(|| self.missing(id))?.blob;
        Ok(blob.uncompressed_length.unwrap_or(blob.length.saturating_sub(OVERHEAD as u32)).into())
    }

    /// The content of a blob, from the first place where it is intact.
    pub(crate) fn read(&self, repository: &Repository, kind: BlobKind, id: Id, control: &Control) -> Result<Vec<u8>> {
        let places = self.places(kind, id);
        for place in places {
            if let Some(content) = place.read(repository, control)? {
                return Ok(content);
            }
        }
        Err(places.first().map_or_else(
            || self.missing(id),
            |place| BackupError::Damaged(format!("pack {} is damaged or missing; use another backup", place.pack)),
        ))
    }

    pub(crate) fn missing(&self, id: Id) -> BackupError {
        BackupError::Damaged(match self.unreadable.first() {
            Some(file) => format!(
                "chunk {id} was not found, and the index file {file} is damaged; run `restic repair index` \
                 (`restic rebuild-index` before restic 0.16)"
            ),
            None => format!("chunk {id} is missing from the repository; use another backup, and make a new one"),
        })
    }
}

impl Place {
    /// The blob's content, checked against its id. Returns none if it is damaged or its pack is missing.
    pub(crate) fn read(&self, repository: &Repository, control: &Control) -> Result<Option<Vec<u8>>> {
        let Blob { id, offset, length, uncompressed_length, .. } = self.blob;
        control.throttle(length.into())?;
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        let sealed = repository.storage().read(Kind::Pack, &self.pack.to_string(), Some(range), control)?;
        let content = sealed.and_then(|sealed| repository.cipher().open(&sealed));
        let content = match uncompressed_length {
            Some(length) => content.and_then(|packed| zstd::bulk::decompress(&packed, length as usize).ok()),
            None => content,
        };
        Ok(content.filter(|content| Id::of(content) == id))
    }
}
