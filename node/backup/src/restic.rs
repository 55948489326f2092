//! restic's repository format, as its manual describes it under "References".
//!
//! [`rustic`] is the only module that uses `rustic_core`: for keys, the config, snapshots, trees and pruning. Locks,
//! packs and the index are written here. `rustic_core` has no locks, its archiver hashes every hole and saves a snapshot
//! without a file that it could not read, and its restore panics when the storage fails.

pub(crate) mod cipher;
pub(crate) mod index;
pub(crate) mod lock;
pub(crate) mod pack;
pub(crate) mod rustic;

use std::{collections::BTreeSet, fmt, ops::Range, sync::LazyLock};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The size of the chunks that disks are cut into. Blocks of a disk never shift, so fixed chunks deduplicate well.
pub(crate) const CHUNK: u64 = 4 << 20;

/// The unit in which zeros are recognised.
pub(crate) static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// The SHA-256 that names a file or a blob.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id(pub(crate) [u8; 32]);

impl Id {
    pub(crate) fn of(content: &[u8]) -> Self {
        Self::of_parts([content])
    }

    pub(crate) fn of_zeros(length: u64) -> Self {
        static WHOLE_CHUNK: LazyLock<Id> = LazyLock::new(|| hash(CHUNK as usize));
        fn hash(length: usize) -> Id {
            Id::of_parts((0..length).step_by(ZEROS.len()).map(|start| &ZEROS[..ZEROS.len().min(length - start)]))
        }
        if length == CHUNK { *WHOLE_CHUNK } else { hash(length as usize) }
    }

    fn of_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut context = Context::new(&SHA256);
        parts.into_iter().for_each(|part| context.update(part));
        let mut id = [0; 32];
        id.copy_from_slice(context.finish().as_ref());
        Self(id)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut id = [0; 32];
        hex::decode_to_slice(text, &mut id).ok().map(|()| Self(id))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).ok_or_else(|| serde::de::Error::custom("not an id"))
    }
}

/// The numbers of the chunks that these ranges touch.
pub(crate) fn chunk_numbers(ranges: &[Range<u64>]) -> BTreeSet<u64> {
    ranges.iter().flat_map(|range| range.start / CHUNK..range.end.div_ceil(CHUNK)).collect()
}

pub(crate) fn is_zero(data: &[u8]) -> bool {
    data.chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()])
}
