//! The port to what this node observes of its pools and its VMs' disks.

use super::{Diagnosis, StorageError};
use async_trait::async_trait;
use std::{collections::BTreeMap, fmt};
use waifud_api::{object::PoolTrial, snapshot::VmDisks};
use waifud_model::{name::PoolName, size::ByteSize, storage::PoolSource, vm::Vm};

#[async_trait]
pub trait DiskStatus: Send + Sync + fmt::Debug {
    /// Where the disks of a VM are now.
    async fn disks(&self, vm: &Vm) -> Result<VmDisks, StorageError>;

    /// The space that the disks and snapshots of a VM take in each pool.
    async fn used(&self, vm: &Vm) -> Result<BTreeMap<PoolName, ByteSize>, StorageError>;

    /// What this node finds at the place of a pool of the cluster.
    async fn try_pool(&self, name: PoolName, source: PoolSource) -> PoolTrial;

    /// What has happened to a disk of a VM on Ceph behind this node's back, and the remedy.
    fn danger(&self, vm: &Vm) -> Option<Diagnosis>;

    /// Whether the last scheduled snapshot, merge or move of a VM has failed.
    fn upkeep_has_failed(&self, vm: &Vm) -> bool;
}
