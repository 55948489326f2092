//! Apps: VMs that run one Compose stack. Its files are only on the VM's data disk; the record has its last update.

use crate::{
    ids::SnapshotId,
    name::TemplateName,
    storage::{ScheduleError, Times},
    time::Timestamp,
    vm::Vm,
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// The template that the cluster builds.
pub const TEMPLATE: &str = "apps";
/// The disk that the guest mounts as `/`.
pub const DATA_DISK: &str = "data";

/// The templates whose VMs are apps. The last two are for a second instruction set.
pub const TEMPLATES: [&str; 3] = [TEMPLATE, "apps-amd64", "apps-arm64"];

pub fn is_template(name: &TemplateName) -> bool {
    TEMPLATES.contains(&name.as_str())
}

/// An update from its snapshot on. Any owner of the VM can finish it from this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    pub at: Timestamp,
    /// It has the old stack and its data. None if a scheduled update has failed before it changed anything.
    pub snapshot: Option<SnapshotId>,
    /// Whether the snapshot is restored without a request if the new stack is not healthy.
    pub rolls_back: bool,
    /// How long the new stack may take to become healthy, in seconds.
    pub within: u32,
    pub phase: UpdatePhase,
    /// Why it has failed, for people.
    pub why: String,
}

impl Vm {
    /// The update of its app that has begun and not ended.
    pub fn open_update(&self) -> Option<&Update> {
        self.history.update.as_deref().filter(|last| last.phase == UpdatePhase::Trying)
    }

    pub fn failed_update(&self) -> Option<&Update> {
        self.history.update.as_deref().filter(|last| last.phase.has_failed())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdatePhase {
    /// The new stack gets no connections yet.
    Trying,
    Done,
    /// It has failed, and nothing was restored.
    Failed,
    /// It has failed, and its snapshot was restored.
    RolledBack,
    /// A person has rolled it back, or has dealt with its failure.
    Undone,
}

impl UpdatePhase {
    /// Whether it needs a person's attention.
    pub const fn has_failed(self) -> bool {
        matches!(self, Self::Failed | Self::RolledBack)
    }
}

impl fmt::Display for UpdatePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Trying => "trying",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::RolledBack => "rolled_back",
            Self::Undone => "undone",
        })
    }
}

/// When an app is updated, as a setting has it: a text such as `sun 04:00`, which is empty for never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UpdateTimes(pub Option<Times>);

impl FromStr for UpdateTimes {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        if matches!(text, "" | "none" | "never" | "off") { Ok(Self(None)) } else { text.parse().map(Some).map(Self) }
    }
}

impl fmt::Display for UpdateTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|times| times.fmt(f))
    }
}

crate::stored_as_text!(UpdateTimes);
