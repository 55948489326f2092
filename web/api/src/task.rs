//! Long jobs that are running in the cluster.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{ids::TaskId, size::ByteSize};

/// A job that has not ended yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Task {
    /// Its id. If another node takes the job over, it gets a new one.
    #[schema(value_type = String)]
    pub id: TaskId,
    /// The kind of task: `download`, `snapshot`, `merge`, `move`, `copy`, `backup`, `restore`, `verify` or `prune`.
    /// Later versions have more kinds.
    pub kind: String,
    /// The object that it is for, such as `template/debian-13`.
    pub object: String,
    /// More about it, such as a URL.
    pub detail: String,
    /// The name of the node that runs it, or the id of a removed node.
    pub node: String,
    /// When that node began.
    pub started_at: Time,
    /// Who asked for it, as text for people. Absent if a node began it by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_by: Option<String>,
    /// The bytes that are done. Absent while the node reports nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub done: Option<ByteSize>,
    /// All bytes, if their number is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub total: Option<ByteSize>,
}
