//! The port to what this node observes of its VMs' disks.

use super::{Diagnosis, StorageError};
use async_trait::async_trait;
use std::fmt;
use waifud_api::snapshot::VmDisks;
use waifud_model::vm::Vm;

#[async_trait]
pub trait DiskStatus: Send + Sync + fmt::Debug {
    /// Where the disks of a VM are now.
    async fn disks(&self, vm: &Vm) -> Result<VmDisks, StorageError>;

    /// What has happened to a disk of a VM on Ceph behind this node's back, and the remedy.
    fn danger(&self, vm: &Vm) -> Option<Diagnosis>;

    /// Whether the last scheduled snapshot, merge or move of a VM has failed.
    fn upkeep_has_failed(&self, vm: &Vm) -> bool;
}
