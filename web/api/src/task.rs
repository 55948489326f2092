//! Work that takes long, and its results.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{ids::TaskId, name::NodeName, size::ByteSize};

/// Work that takes long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Task {
    /// Its id. If another node takes the job over, it gets a new one.
    #[schema(value_type = String)]
    pub id: TaskId,
    /// The kind of task: `download`, `snapshot`, `merge`, `move`, `migration`, `copy`, `backup`, `restore`, `verify`, `prune`, or
    /// with `all` also `import`. Later versions have more kinds.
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
    /// Its last few messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<TaskLine>,
    /// For about how many milliseconds a live move has paused its guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_ms: Option<u64>,
    /// Absent while it runs. For a task that a crash interrupted, this is when its node started again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// `done`, `failed`, `cancelled` or `interrupted`. Absent while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A line in the log of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskLine {
    /// When it was logged.
    pub at: Time,
    /// The message, for people.
    pub text: String,
}

/// The query of the list of tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TasksQuery {
    /// Also list imports, downloads that no other node would take over, and the tasks that ended in the last day.
    #[serde(default)]
    pub all: bool,
    /// With `all`: leave out the tasks that have ended.
    #[serde(default)]
    pub running: bool,
    /// List only this task.
    #[param(value_type = Option<String>)]
    pub id: Option<TaskId>,
}

impl TasksQuery {
    /// Whether it asks for such a task.
    pub fn selects(self, id: TaskId, has_ended: bool) -> bool {
        self.id.is_none_or(|wanted| wanted == id) && (!has_ended || (self.all && !self.running))
    }
}

/// The body of the list of tasks, with its header [`SILENT`](crate::headers::SILENT).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskList {
    /// Oldest first.
    pub tasks: Vec<Task>,
    /// The nodes whose tasks are missing.
    pub silent: Vec<NodeName>,
}
