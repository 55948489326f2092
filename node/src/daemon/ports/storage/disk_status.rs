//! Gives the API and the alerts what this node observes of its pools and its VMs' disks.

use super::{NodeStorage, failed};
use async_trait::async_trait;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;
use waifud_api::{object::PoolTrial, snapshot::VmDisks};
use waifud_common::causes::chain;
use waifud_control::ports::{Diagnosis, DiskStatus, StorageError};
use waifud_model::{name::PoolName, size::ByteSize, storage::PoolSource, vm::Vm};
use waifud_storage::volumes::{Trial, VolumeError};

/// Longer than a mount may take, and than a pool may be silent.
const TRIED_WITHIN: Duration = Duration::from_secs(40);

#[async_trait]
impl DiskStatus for NodeStorage {
    async fn disks(&self, vm: &Vm) -> Result<VmDisks, StorageError> {
        self.jobs().await?.disks_of(vm).await.map_err(failed)
    }

    async fn used(&self, vm: &Vm) -> Result<BTreeMap<PoolName, ByteSize>, StorageError> {
        self.jobs().await?.pools.used_by(vm.id).await.map_err(failed)
    }

    async fn try_pool(&self, name: PoolName, source: PoolSource) -> PoolTrial {
        let tried = async {
            let pools = &self.jobs().await.map_err(|error| error.to_string())?.pools;
            match timeout(TRIED_WITHIN, pools.try_pool(&name, &source)).await {
                Ok(Err(VolumeError::Unavailable { why, .. })) => Err(why),
                Ok(tried) => tried.map_err(|error| chain(&error)),
                Err(_) => Err(format!("{} does not answer; check its disks or its server", source.place)),
            }
        };
        match tried.await {
            Ok(Trial { is_open, free, files }) => PoolTrial {
                obstacle: None,
                is_open,
                free,
                files: files.len() as u32,
                first_file: files.into_iter().next(),
            },
            Err(why) => PoolTrial { obstacle: Some(why), ..PoolTrial::default() },
        }
    }

    fn danger(&self, vm: &Vm) -> Option<Diagnosis> {
        self.0.get()?.jobs.danger(vm.id)
    }

    fn upkeep_has_failed(&self, vm: &Vm) -> bool {
        self.0.get().is_some_and(|migrator| migrator.jobs.problem_of(vm).is_some())
    }
}
