//! The types that the ports to this node's pools share.

use std::collections::BTreeMap;
use waifud_model::{name::PoolName, storage::PoolReading};
use waifud_tasks::Cancelled;

/// What a node observes of its pools.
pub type PoolReadings = BTreeMap<PoolName, PoolReading>;

/// Something that is wrong, and what to do about it, as text for users.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    pub seen: String,
    pub remedy: String,
}

/// Why a job was not done, as text for users.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{0}")]
    Missing(String),
    #[error("{0}")]
    NameTaken(String),
    #[error("{0}")]
    TooMany(String),
    /// A pool has no room.
    #[error("{0}")]
    Full(String),
    /// The present state of the VM or its pools does not allow it.
    #[error("{0}")]
    NotNow(String),
    /// An imported file is damaged, incomplete or unsafe.
    #[error("{0}")]
    BadFile(String),
    /// The storage or the hypervisor failed.
    #[error("{0}")]
    Failed(String),
}

impl From<Cancelled> for StorageError {
    fn from(_: Cancelled) -> Self {
        Self::NotNow("the task was cancelled".to_owned())
    }
}
