//! Replicas of VMs on other nodes, and the failover to them.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::name::{NodeName, VmName};

/// The seconds between two rounds, unless a request names others.
pub const DEFAULT_EVERY: u32 = 60;

/// The copy of a VM's disks on another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    /// The node that has it.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// The seconds between two rounds.
    pub every: u32,
    /// The moment of the disks that it has. Absent before its first round is complete, and if its node was not heard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// From when it is too old, unless another round is complete by then. Absent with `at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_at: Option<Time>,
    /// Why the last round has failed. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The node that it moves to. It stays on `node` until the copy there is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub next_node: Option<NodeName>,
}

/// Whether a VM would fail over to its replica by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Protection {
    /// Whether it holds a lease, and so would fail over if its node was lost now.
    pub protected: bool,
    /// Since when that has been so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Why it would not fail over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The most seconds of writes that such a failover loses. Absent without a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_loss: Option<u64>,
    /// If its guest is cut off the network: why, and what to do. Only the nodes that reach its node know this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silenced: Option<String>,
}

/// The query of `PUT /vms/{name}/replica`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReplicateQuery {
    /// The node for the replica. A replica on another node is deleted when the new one is complete. Without it, the replica
    /// stays where it is, or placement chooses a node.
    #[param(value_type = Option<String>)]
    pub to: Option<NodeName>,
    /// The seconds between two rounds: from 10 to 86,400. Without it, they stay as they are, or are 60.
    pub every: Option<u32>,
    /// Compare the whole replica with the VM's disks in the next round. The VM's history gets the result.
    pub compare: bool,
    /// Only check the request, and show the VM as it would be.
    pub dry_run: bool,
}

/// The query of `POST /vms/{name}/failover`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct FailoverQuery {
    /// The node for a VM on Ceph or NFS. Without it, placement chooses one.
    #[param(value_type = Option<String>)]
    pub to: Option<NodeName>,
    /// Take over even if the VM's node answers, or its guest still reaches its pool.
    pub force: bool,
    /// Only make the plan. It needs no quorum.
    pub dry_run: bool,
}

/// What a failover does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverPlan {
    /// The VM.
    #[schema(value_type = String)]
    pub vm: VmName,
    /// Its node.
    #[schema(value_type = String)]
    pub from: NodeName,
    /// The node that takes it over.
    #[schema(value_type = String)]
    pub to: NodeName,
    /// Whether its node answers. A move with `restart` to the other node then loses nothing.
    pub owner_answers: bool,
    /// The moment of the disks that it starts with. What its guest wrote later is lost until its old node returns.
    /// Absent if the replica has no complete copy; only a move is possible then. Absent for a VM on Ceph or NFS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// When its node was last heard, if that is known and the node is silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<Time>,
    /// The changes of its disks that are newer than that moment and are undone, and hardware that it gives up, as text for people.
    pub undone: Vec<String>,
    /// Whether its disks are on Ceph or NFS. No completed write is lost then, and its old guest can never write again.
    #[serde(default)]
    pub on_ceph: bool,
    /// Whether a guest still has those disks open, or had within the last half minute.
    #[serde(default)]
    pub still_runs: bool,
    /// Only in a dry run: why the move is impossible, if its node answers and `force` is not given. Otherwise, what may
    /// keep its guest from starting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obstacles: Vec<crate::migration::Obstacle>,
}
