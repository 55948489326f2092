//! The pools that an administrator gives to the whole cluster. Each host opens its own part of one, and records that as a
//! [`PoolRecord`](super::PoolRecord), like a pool of its configuration.

use super::PoolKind;
use crate::{ids::NodeId, name::PoolName, size::ByteSize};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, path::Path};
use waifud_common::nfs::{MOUNTS, Share};

/// The readings of all pools of a node must fit into one value of gossip.
pub const POOLS_MAX: usize = 32;
const PLACE_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPool {
    pub name: PoolName,
    pub source: PoolSource,
    /// The space that must stay free, if it is not the default.
    pub reserve: Option<ByteSize>,
    /// None stands for all hosts, also later ones.
    pub nodes: Option<BTreeSet<NodeId>>,
}

/// What a person has named as the place of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSource {
    pub kind: SourceKind,
    pub place: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceKind {
    Nfs,
    Dir,
    Zfs,
    Ceph,
}

impl ClusterPool {
    pub fn is_on(&self, node: NodeId) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }
}

impl PoolSource {
    /// Checks a place, and gives it its one spelling.
    pub fn new(kind: SourceKind, place: &str) -> Result<Self, String> {
        if place.len() > PLACE_MAX {
            return Err(format!("it has more than {PLACE_MAX} bytes"));
        }
        let short = place.trim_end_matches('/');
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.:/".contains(c);
        let place = match kind {
            SourceKind::Nfs => place.parse::<Share>().map_err(|error| error.0)?.to_string(),
            SourceKind::Dir if !short.starts_with('/') => return Err(format!("{place:?} is not an absolute path")),
            SourceKind::Dir if short.contains(char::is_control) || short.split('/').any(|part| part == "..") => {
                return Err(format!("{place:?} has .. or a control character"));
            }
            SourceKind::Dir if Path::new(short).starts_with(MOUNTS) => {
                return Err(format!("waifud mounts its shares below {MOUNTS}; name the share instead, with nfs"));
            }
            SourceKind::Dir => Path::new(short).components().as_path().display().to_string(),
            SourceKind::Zfs if !short.starts_with(char::is_alphabetic) || !short.chars().all(is_plain) => {
                return Err(format!("{short:?} is not a name such as tank or tank/data, without spaces"));
            }
            SourceKind::Ceph if !is_ceph_word(short) => {
                return Err(format!("{short:?} is not the name of a pool, such as vms"));
            }
            SourceKind::Zfs | SourceKind::Ceph => short.to_owned(),
        };
        Ok(Self { kind, place })
    }

    pub fn share(&self) -> Option<Share> {
        if self.kind == SourceKind::Nfs { self.place.parse().ok() } else { None }
    }
}

/// QEMU takes the names and paths for Ceph in one text, in which other characters have meanings.
pub fn is_ceph_word(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric) && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}

impl SourceKind {
    /// The name of its field and its option.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Nfs => "nfs",
            Self::Dir => "dir",
            Self::Zfs => "zfs",
            Self::Ceph => "ceph",
        }
    }

    pub const fn pool_kind(self) -> PoolKind {
        match self {
            Self::Nfs => PoolKind::Nfs,
            Self::Dir => PoolKind::Dir,
            Self::Zfs => PoolKind::Zfs,
            Self::Ceph => PoolKind::Rbd,
        }
    }
}

impl fmt::Display for PoolSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.word(), self.place)
    }
}
