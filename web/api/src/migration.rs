//! Moves of VMs to other nodes, and the emptying of nodes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    ids::TaskId,
    name::{NodeName, PoolName, VmName},
    size::ByteSize,
};

/// The query of `POST /vms/{name}/migrate`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct MigrateQuery {
    /// The target. Without it, placement chooses one.
    #[param(value_type = Option<String>)]
    pub to: Option<NodeName>,
    /// The target's pool for all disks and snapshots. Without it, they go to the pools of the same names.
    #[param(value_type = Option<String>)]
    pub pool: Option<PoolName>,
    /// Shut a running guest down, and start it on the target.
    pub restart: bool,
    /// The same, but only if no node can take it live.
    pub restart_if_needed: bool,
    /// Leave the snapshots on the source, where they stay until they are deleted.
    pub without_snapshots: bool,
    /// The most bytes per second; at least 1 MiB.
    pub rate: Option<u64>,
    /// Only make the plan. Its obstacles are then no error.
    pub dry_run: bool,
}

/// What a move does, or why it is impossible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationPlan {
    /// The VM.
    #[schema(value_type = String)]
    pub vm: VmName,
    /// Its node.
    #[schema(value_type = String)]
    pub from: NodeName,
    /// The target. Absent if no node can take it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub to: Option<NodeName>,
    /// Why that node was chosen.
    pub reason: String,
    /// `live`, `stopped` or `restart`. Newer servers may add values.
    pub mode: String,
    /// About how many bytes of disks, snapshots and memory are sent.
    #[schema(value_type = u64)]
    pub bytes: ByteSize,
    /// About how long that takes. Only a dry run measures it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// How many snapshots come along.
    pub snapshots: u32,
    /// What stays on the source until it is deleted, as text for people.
    pub left_behind: Vec<String>,
    /// The copies from earlier moves that the target erases to make room, as text for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erases: Vec<String>,
    /// What else the user should know about the target, as text for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Every reason why it is impossible. Empty if there is a target.
    pub obstacles: Vec<Obstacle>,
    /// The id of the move and of its task, if it has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub task: Option<TaskId>,
}

/// A reason why a VM cannot move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Obstacle {
    /// The reason, for people.
    pub why: String,
    /// What to do about it.
    pub remedy: String,
}

/// A move that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Migration {
    /// Also the id of its task.
    #[schema(value_type = String)]
    pub id: TaskId,
    /// The target.
    #[schema(value_type = String)]
    pub to: NodeName,
    /// `live`, `stopped` or `restart`. Newer servers may add values.
    pub mode: String,
    /// `copying`, `stopping`, `switching` or `cancelling`. While it is `switching`, the guest is paused until the cluster
    /// has recorded its new node. Newer servers may add values.
    pub phase: String,
    /// The bytes that were sent. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub done: Option<ByteSize>,
    /// All bytes. Their number grows while the guest writes. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub total: Option<ByteSize>,
}

/// The query of `POST /nodes/{name}/evacuate`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EvacuateQuery {
    /// Restart the guests that cannot move live.
    pub restart: bool,
    /// The node restores itself when its daemon starts again, unless it was cordoned before.
    pub at_shutdown: bool,
    /// Move only the VMs with automatic failover.
    pub only_automatic: bool,
    /// The target for all VMs. Without it, placement chooses for each.
    #[param(value_type = Option<String>)]
    pub to: Option<NodeName>,
    /// The most bytes per second of each move.
    pub rate: Option<u64>,
    /// Stopped VMs stay on the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leave_stopped: bool,
    /// How many VMs move at once, from 1 to 8. The default is 1.
    pub parallel: Option<u32>,
}
