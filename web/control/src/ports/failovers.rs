//! The port to what a failover needs: replicas with their leases, and shared pools.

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

    /// What the shared pools say about another node's VM. Only when its failover `is_decided` are its locks on NFS tried, because that
    /// takes all locks from a host that is only cut off.
    async fn fence_status(&self, _vm: &Vm, _is_decided: bool) -> Result<FenceStatus, StorageError> {
        Ok(FenceStatus::default())
    }

    /// Why a Ceph of this node could not spare a host now.
    async fn ceph_weakness(&self) -> Option<String> {
        None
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
pub struct FenceStatus {
    /// See [`CephFailover::epoch`](waifud_model::migration::CephFailover::epoch).
    pub epoch: u32,
    /// The addresses of the clients of Ceph that have the disks open.
    pub watchers: Vec<String>,
    /// Whether an NFS server still has the locks of its guest, or could not tell.
    pub is_locked: bool,
    /// Whether the VM's node had all its disks there.
    pub is_whole: bool,
}

impl FenceStatus {
    /// Whether the old guest may still run.
    pub const fn is_in_use(&self) -> bool {
        self.is_locked || !self.watchers.is_empty()
    }
}
