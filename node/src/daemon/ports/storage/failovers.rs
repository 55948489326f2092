//! Gives failovers this node's replicas, their leases, and its shared pools.

use super::NodeStorage;
use async_trait::async_trait;
use std::collections::BTreeMap;
use waifud_common::causes::chain;
use waifud_control::ports::{Diagnosis, Failovers, FenceStatus, GivenLease, StorageError};
use waifud_model::{
    failover::FenceRights,
    ids::VmId,
    replica::Point,
    vm::{Vm, VmSpec},
};
use waifud_storage::volumes::MissingRight;

#[async_trait]
impl Failovers for NodeStorage {
    async fn replica_point(&self, vm: &Vm, claim: bool) -> Result<Option<Point>, StorageError> {
        self.migrator().await?.point(vm, claim).await.map_err(|error| StorageError::NotNow(chain(&error)))
    }

    fn given_leases(&self) -> BTreeMap<VmId, GivenLease> {
        self.0.get().map(|migrator| migrator.given_leases()).unwrap_or_default()
    }

    fn replica_problem(&self, vm: VmId) -> Option<String> {
        self.0.get()?.jobs.replica_problem(vm)
    }

    async fn fence_status(&self, vm: &Vm, is_decided: bool) -> Result<FenceStatus, StorageError> {
        let found = self
            .jobs()
            .await?
            .pools
            .fence_status(vm, is_decided)
            .await
            .map_err(|error| StorageError::NotNow(chain(&error)))?;
        Ok(FenceStatus {
            epoch: found.epoch,
            watchers: found.watchers,
            is_locked: found.is_locked,
            is_whole: found.is_whole,
        })
    }

    async fn ceph_weakness(&self) -> Option<String> {
        self.0.get()?.jobs.pools.ceph_weakness().await
    }

    async fn missing_right(&self, spec: &VmSpec, rights: FenceRights) -> Option<Diagnosis> {
        let pools = &self.0.get()?.jobs.pools;
        let MissingRight { seen, remedy } =
            pools.missing_right(|pool| spec.disks().any(|(used, _)| used == pool), rights).await?;
        Some(Diagnosis { seen, remedy })
    }
}
