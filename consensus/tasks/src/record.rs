//! What is known of a task. The daemon stores these records, so new fields need a default.

use serde::{Deserialize, Serialize};
use waifud_model::{
    command::Actor,
    digest::Sha256,
    ids::{TaskId, VmId},
    name::{TargetName, TemplateName, VmName},
    template::Progress,
    time::Timestamp,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub id: TaskId,
    pub kind: Kind,
    pub object: Object,
    pub detail: String,
    /// None if the node began it by itself.
    pub by: Option<Actor>,
    pub started_at: Timestamp,
    pub progress: Option<Progress>,
    pub log: Vec<(Timestamp, String)>,
    pub end: Option<End>,
    /// How long a live move has paused its guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Snapshot,
    Merge,
    Move,
    Copy,
    Backup,
    Restore,
    Verify,
    Prune,
    Download,
    Import,
    Migration,
    Replication,
    App,
    Build,
}

impl Kind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Merge => "merge",
            Self::Move => "move",
            Self::Copy => "copy",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Verify => "verify",
            Self::Prune => "prune",
            Self::Download => "download",
            Self::Import => "import",
            Self::Migration => "migration",
            Self::Replication => "replication",
            Self::App => "app",
            Self::Build => "build",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Object {
    /// By its id, because another VM may get its name.
    Vm(VmId),
    NewVm(VmName),
    Template(TemplateName),
    Backup(Sha256),
    Target(TargetName),
    Cluster,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub at: Timestamp,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    Failed(String),
    Cancelled,
    /// It has no result: the daemon ended, or other work took its place.
    Interrupted,
}

impl Outcome {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed(_) => "failed",
            Self::Cancelled => "cancelled",
            Self::Interrupted => "interrupted",
        }
    }
}
