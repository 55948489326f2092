//! Gives the API and the alerts what this node observes of its VMs' disks.

use super::{NodeStorage, failed};
use async_trait::async_trait;
use std::collections::BTreeMap;
use waifud_api::snapshot::VmDisks;
use waifud_control::ports::{Diagnosis, DiskStatus, StorageError};
use waifud_model::{name::PoolName, size::ByteSize, vm::Vm};

#[async_trait]
impl DiskStatus for NodeStorage {
    async fn disks(&self, vm: &Vm) -> Result<VmDisks, StorageError> {
        self.jobs().await?.disks_of(vm).await.map_err(failed)
    }

    async fn used(&self, vm: &Vm) -> Result<BTreeMap<PoolName, ByteSize>, StorageError> {
        self.jobs().await?.pools.used_by(vm.id).await.map_err(failed)
    }

    fn danger(&self, vm: &Vm) -> Option<Diagnosis> {
        self.0.get()?.jobs.danger(vm.id)
    }

    fn upkeep_has_failed(&self, vm: &Vm) -> bool {
        self.0.get().is_some_and(|migrator| migrator.jobs.problem_of(vm).is_some())
    }
}
