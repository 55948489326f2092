//! The move of a VM to another node, and the emptying of a node.
//!
//! ```text
//!   Copying ──► Stopping (only for a restart) ──► Switched    the target owns the VM
//!      └───────────┴──► Cancelling ─────────────► Undone      the source still does
//! ```
//!
//! The source ends a move, because only it knows whether its guest has left. The last two phases are only in events.

use crate::{
    command::Actor,
    failover::{Failover, FailoverPolicy},
    ids::{Generation, NodeId, TaskId, VmId},
    lease::{Lease, LeaseCommand},
    name::{NodeName, PoolName},
    reboot::RebootCommand,
    replica::{Point, Replica},
    size::ByteSize,
    vm::{Allocation, Desired, Vm, VmSpec},
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a VM's record says about other nodes than its own.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Moves {
    pub current: Option<Box<Migration>>,
    pub home: Option<Home>,
    /// Why it neither leaves a node that is being emptied, nor returns home.
    pub stays: Option<Stay>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<Replica>,
    /// How often another node has taken the VM over without its owner. Of two nodes that both claim it, the one with the
    /// higher number is right.
    #[serde(default)]
    pub epoch: u32,
    /// The last ones, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failovers: Vec<Failover>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub way_back: Option<WayBack>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Lease>,
    /// The replica that replaces the present one when it is complete. Nothing fails over to it. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_replica: Option<Replica>,
    /// Whether the owner has chosen the next replica, because the present one was lost. Since feature level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_healing: bool,
    /// Why it cannot get all that is [wanted](crate::safety::Wanted). Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmet: Option<String>,
}

impl Moves {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// Also the id of its task.
    pub id: TaskId,
    pub to: NodeId,
    pub to_name: NodeName,
    pub phase: MigrationPhase,
    pub mode: Mode,
    /// The pool for all disks and snapshots. Without it, they go to the pools of the same names.
    pub pool: Option<PoolName>,
    pub without_snapshots: bool,
    /// The most bytes per second.
    pub rate: Option<ByteSize>,
    /// None if a node began it by itself.
    pub by: Option<Actor>,
}

impl Migration {
    /// The target's pool for what the source has in this one.
    pub fn pool_for(&self, pool: &PoolName) -> PoolName {
        self.pool.clone().unwrap_or_else(|| if pool.is_outside() { PoolName::default() } else { pool.clone() })
    }

    /// A VM's specification on the target.
    pub fn applied(&self, spec: &VmSpec) -> VmSpec {
        let mut moved = spec.clone();
        let hardware = &spec.hardware;
        let pools = hardware.disks.iter().map(|disk| (disk.name.clone(), self.pool_for(hardware.pool_of(&disk.name))));
        moved.hardware.pool = self.pool_for(&hardware.pool);
        moved.hardware.disk_pools = pools.filter(|(_, pool)| !pool.is_default()).collect();
        moved
    }

    /// What the target holds for the VM meanwhile. No command may change this during the move.
    pub fn allocation(&self, spec: &VmSpec) -> Allocation {
        let desired = if self.mode == Mode::Stopped { Desired::Stopped } else { Desired::Running };
        self.applied(spec).allocation(desired)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationPhase {
    Copying,
    /// The guest is shut down, and what it wrote since the first copy follows.
    Stopping,
    Cancelling,
    Switched,
    Undone,
}

impl fmt::Display for MigrationPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Copying => "copying",
            Self::Stopping => "stopping",
            Self::Cancelling => "cancelling",
            Self::Switched => "switched",
            Self::Undone => "undone",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The guest moves with its memory.
    Live,
    /// The guest is off, and is not started before the move has ended.
    Stopped,
    /// The guest is shut down, and started on the target.
    Restart,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Live => "live",
            Self::Stopped => "stopped",
            Self::Restart => "restart",
        })
    }
}

/// The emptied node that a VM has left. It returns when that node is restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    pub node: NodeId,
    pub name: NodeName,
    /// It left by a restart, and so may return by one.
    pub restart: bool,
}

/// Where a guest ran before a move with a restart. It returns there if it does not start on its new node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayBack {
    pub node: NodeId,
    /// The pool of its root disk there, if the move has put all disks into another one.
    pub pool: Option<PoolName>,
    /// The generation with which it arrived. After a later change, the move need not be the cause.
    pub generation: Generation,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stay {
    pub why: String,
    /// Its node tries no more until a user asks again.
    pub is_final: bool,
}

/// The state of a node that moves its VMs away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Evacuation {
    /// Whether guests that cannot move live are restarted.
    pub restart: bool,
    /// Its host asked for it while it shut down, so it ends at the next boot.
    pub at_shutdown: bool,
    /// Only the VMs with automatic failover leave.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_automatic: bool,
    /// The target for all VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeId>,
    /// The most bytes per second of each move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<ByteSize>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaves_stopped: bool,
    /// How many VMs move at once. None is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
}

impl Evacuation {
    /// Whether this VM has to leave.
    pub fn takes(&self, vm: &Vm) -> bool {
        !((self.only_automatic && vm.spec.failover.is_manual())
            || (self.leaves_stopped && vm.desired == Desired::Stopped))
    }
}

/// Makes another node the owner of a VM whose disks are in shared pools.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CephFailover {
    pub vm: VmId,
    pub to: NodeId,
    /// The highest one that its pools know of. An older state has a lower one.
    pub epoch: u32,
    pub by: FailoverPolicy,
    pub expect: Generation,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationCommand {
    Begin {
        vm: VmId,
        migration: Box<Migration>,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    /// The source replaces one phase with another.
    Advance {
        vm: VmId,
        id: TaskId,
        from: MigrationPhase,
        to: MigrationPhase,
        /// Why it is undone.
        why: Option<String>,
    },
    /// A user asks the source to undo a move.
    Cancel(VmId, TaskId),
    /// A VM's node reports why it does not move it.
    Stay(VmId, Stay),
    /// Cordons a node, and has it move its VMs away.
    Evacuate(NodeId, Evacuation),
    /// Uncordons it, and has them return.
    Restore(NodeId),
    /// Gives a VM a replica, changes it, or deletes it.
    Replicate {
        vm: VmId,
        replica: Option<Replica>,
        expect: Option<Generation>,
    },
    /// Makes the replica's node the owner. Only the record that the user has seen may be overruled.
    FailOver {
        vm: VmId,
        point: Box<Point>,
        expect: Generation,
        /// The VM gives up its CPU model and its machine type, which that node lacks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        any_platform: bool,
    },
    #[serde(rename = "TakeOver")]
    CephFailover(CephFailover),
    Lease(LeaseCommand),
    Reboot(RebootCommand),
    /// Names the replica that a VM with a replica is to have. One on another node becomes its [next](Moves::next_replica)
    /// one, and the present one ends that. Since feature level 5.
    RelocateReplica {
        vm: VmId,
        replica: Replica,
        expect: Option<Generation>,
    },
    /// The owner reports that this next replica is complete. Since feature level 5.
    SwitchReplica(VmId, TaskId),
}

impl MigrationCommand {
    /// The VM that the command is about, if a token with a scope may send it.
    pub const fn vm(&self) -> Option<VmId> {
        match self {
            Self::Begin { vm, .. } | Self::Cancel(vm, _) | Self::Replicate { vm, .. } | Self::FailOver { vm, .. } => {
                Some(*vm)
            }
            Self::RelocateReplica { vm, .. } => Some(*vm),
            Self::CephFailover(command) => Some(command.vm),
            Self::Advance { .. }
            | Self::Stay(..)
            | Self::Evacuate(..)
            | Self::Restore(_)
            | Self::Lease(_)
            | Self::SwitchReplica(..)
            | Self::Reboot(_) => None,
        }
    }

    pub const fn verb(&self) -> &'static str {
        match self {
            Self::Begin { .. } => "migrate_vm",
            Self::Advance { .. } | Self::Stay(..) => "report_migration",
            Self::Cancel(..) => "cancel_migration",
            Self::Evacuate(..) => "evacuate_node",
            Self::Restore(_) => "restore_node",
            Self::Replicate { .. } | Self::RelocateReplica { .. } => "replicate_vm",
            Self::SwitchReplica(..) => "switch_replica",
            Self::FailOver { .. } | Self::CephFailover(_) | Self::Lease(LeaseCommand::FailOver { .. }) => {
                "fail_over_vm"
            }
            Self::Lease(_) => "report_lease",
            Self::Reboot(command) => command.verb(),
        }
    }
}

impl Vm {
    pub fn has_replica_on(&self, node: NodeId) -> bool {
        self.moves.replica.as_ref().is_some_and(|replica| replica.node == node)
    }

    /// Its present or its next replica, if this node keeps one of them.
    pub fn any_replica_on(&self, node: NodeId) -> Option<&Replica> {
        self.moves.replica.iter().chain(&self.moves.next_replica).find(|replica| replica.node == node)
    }

    pub fn has_home(&self, node: NodeId) -> bool {
        self.moves.home.as_ref().is_some_and(|home| home.node == node)
    }

    /// Its desired power state, but stopped while a move needs the guest off.
    pub fn power(&self) -> Desired {
        let is_stopping = self.moves.current.as_ref().is_some_and(|current| current.phase == MigrationPhase::Stopping);
        if is_stopping { Desired::Stopped } else { self.desired }
    }
}
