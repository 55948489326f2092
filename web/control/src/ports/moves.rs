//! The port that asks whether a VM could run on another node, and what its move would send.

use super::StorageError;
use async_trait::async_trait;
use std::{collections::BTreeMap, fmt};
use waifud_api::migration::Obstacle;
use waifud_model::{
    ids::NodeId,
    migration::Migration,
    name::{PoolName, SnapshotName},
    size::ByteSize,
    vm::{Vm, VmSpec},
};

#[async_trait]
pub trait Moves: Send + Sync + fmt::Debug {
    /// What this move would send, and what the two nodes know against it. With `measure`, also the speed.
    /// The target gets the `earlier` bytes of other VMs first.
    async fn survey(
        &self,
        vm: &Vm,
        migration: &Migration,
        measure: bool,
        earlier: &BTreeMap<PoolName, ByteSize>,
    ) -> Result<Survey, StorageError>;

    /// Asks a node's libvirt whether it could start a guest with this CPU, machine type and firmware.
    async fn judge(&self, node: NodeId, spec: &VmSpec) -> Judgement;

    /// Whether a VM of this node has a move that this node has not given up. Its record shows that only with a quorum.
    fn is_moving(&self, vm: &Vm) -> bool {
        vm.moves.current.is_some()
    }
}

#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// Whether the guest is on.
    pub is_on: bool,
    /// About how many bytes of disks and snapshots are sent.
    pub bytes: ByteSize,
    /// The same for each pool of the target.
    pub needed: BTreeMap<PoolName, ByteSize>,
    /// See [`MigrationPlan::erases`](waifud_api::migration::MigrationPlan::erases).
    pub erases: Vec<String>,
    pub per_second: Option<ByteSize>,
    pub snapshots: u32,
    pub leaves_snapshots: bool,
    /// The snapshots that cannot move, because they lack a disk.
    pub incomplete: Vec<SnapshotName>,
    /// Whether both nodes share one of the VM's pools. All that it has there goes along.
    pub has_shared: bool,
    /// Reasons and their remedies.
    pub obstacles: Vec<Obstacle>,
    /// Those that a restart avoids.
    pub live_obstacles: Vec<Obstacle>,
    /// What the target says about the running guest, if it was asked.
    pub judgement: Option<Judgement>,
}

/// What a node's libvirt says about a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    Starts,
    Refused(String),
    Unanswered(String),
}
