//! The port to what a failover needs: replicas with their leases, and Ceph.

use super::{Diagnosis, StorageError};
use async_trait::async_trait;
use std::{collections::BTreeMap, fmt};
use waifud_model::{
    failover::FenceRights,
    ids::VmId,
    replica::Point,
    time::Timestamp,
    vm::{Vm, VmSpec},
};

#[async_trait]
pub trait Failovers: Send + Sync + fmt::Debug {
    /// The newest moment that this node has of another node's VM. With `claim`, it stays until a failover has used it,
    /// and the VM's lease is neither renewed nor given back.
    async fn replica_point(&self, _vm: &Vm, _claim: bool) -> Result<Option<Point>, StorageError> {
        Ok(None)
    }

    /// The leases that this node has given for its replicas, and may take over.
    fn given_leases(&self) -> BTreeMap<VmId, GivenLease> {
        BTreeMap::new()
    }

    /// Why the last round for the replica of a VM of this node has failed.
    fn replica_problem(&self, _vm: VmId) -> Option<String> {
        None
    }

    /// What Ceph says about the disks of another node's VM.
    async fn ceph_status(&self, _vm: &Vm) -> Result<CephStatus, StorageError> {
        Ok(CephStatus::default())
    }

    /// Which of these rights Ceph denies this node in a pool of the VM, and the remedy.
    async fn missing_right(&self, _spec: &VmSpec, _rights: FenceRights) -> Option<Diagnosis> {
        None
    }
}

#[derive(Debug, Clone, Copy)]
pub struct GivenLease {
    pub number: u64,
    /// Whether its owner has not renewed it for long enough.
    pub is_over: bool,
    /// The end of the writes that a failover loses, by the owner's clock. None if this run of the daemon has not renewed it.
    pub until: Option<Timestamp>,
}

#[derive(Debug, Clone, Default)]
pub struct CephStatus {
    /// See [`CephFailover::epoch`](waifud_model::migration::CephFailover::epoch).
    pub epoch: u32,
    /// The addresses of the clients that have the disks open.
    pub watchers: Vec<String>,
    /// Whether the VM's node had all its disks there.
    pub is_whole: bool,
}
