//! The adapter of the ports that need this node's pools. Each module implements one of them.

mod disk_copier;
mod disk_status;
mod failovers;
mod moves;
mod snapshots;

use std::{sync::Arc, time::Duration};
use tokio::sync::SetOnce;
use waifud_common::causes::chain;
use waifud_control::ports::StorageError;
use waifud_storage::volumes::VolumeError;
use waifud_vms::{
    jobs::{JobError, Jobs},
    moves::Migrator,
};

/// How long a request waits for a node that has just started or joined.
const READY_WITHIN: Duration = Duration::from_secs(3);

/// Empty until the pools are open: a machine that has just joined serves its API before it knows its record.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeStorage(Arc<SetOnce<Arc<Migrator>>>);

impl NodeStorage {
    pub(crate) fn attach(&self, migrator: Arc<Migrator>) {
        if self.0.set(migrator).is_err() {
            tracing::error!("the pools were opened twice");
        }
    }

    pub(crate) async fn jobs(&self) -> Result<&Arc<Jobs>, StorageError> {
        Ok(&self.migrator().await?.jobs)
    }

    pub(crate) async fn migrator(&self) -> Result<&Arc<Migrator>, StorageError> {
        let attached = tokio::time::timeout(READY_WITHIN, self.0.wait()).await;
        attached.map_err(|_| StorageError::NotNow("this node has not opened its pools yet".to_owned()))
    }
}

pub(crate) fn failed(error: impl Into<JobError>) -> StorageError {
    let error = error.into();
    let kind = match error {
        JobError::Volume(VolumeError::Choose { .. }) => StorageError::Missing,
        JobError::NameTaken(_) => StorageError::NameTaken,
        JobError::TooMany
        | JobError::TooManyForReplica
        | JobError::Unmerged(_)
        | JobError::Volume(VolumeError::LongChain(_)) => StorageError::TooMany,
        JobError::Volume(
            VolumeError::Reserve { .. } | VolumeError::NoSpace { .. } | VolumeError::NoRoomToHandOver { .. },
        ) => StorageError::Full,
        JobError::Cancelled
        | JobError::Deleted
        | JobError::NotReady
        | JobError::NameUnsure(..)
        | JobError::BeingRestored
        | JobError::DomainInTheWay(_)
        | JobError::Volume(VolumeError::Outside | VolumeError::InUse { .. } | VolumeError::Shared(_))
        | JobError::Volume(VolumeError::Unavailable { .. } | VolumeError::NoSnapshot(_) | VolumeError::NoDisk(_)) => {
            StorageError::NotNow
        }
        _ => StorageError::Failed,
    };
    kind(chain(&error))
}
