//! The reboot of hosts in turn, which an update of their packages may precede or replace.
//!
//! Each host takes its own turn through the phases, so no node has to outlive the reboot. The state has only the last one.

use crate::{
    ids::{NodeId, TaskId},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

/// How long a turn may wait for its begin, and a host may take to return. Its guests alone may take 15 minutes to shut down.
pub const PATIENCE: Duration = Duration::from_mins(20);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reboot {
    pub id: TaskId,
    /// It holds only in this history, so `recover` and `restore` end it.
    pub history: u64,
    /// Whether guests that cannot move live are restarted.
    pub restart: bool,
    /// Whether guests that cannot move shut down with their host.
    pub stop: bool,
    pub turns: Vec<Turn>,
    /// When the present phase began. It is in the future while an update waits for its time.
    pub since: Timestamp,
    /// Whether the present turn has cordoned its node.
    pub has_cordoned: bool,
    /// Why it does not go on.
    pub stopped: Option<String>,
    /// Whether each turn begins with an upgrade of its host's packages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<HostUpdate>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostUpdate {
    /// Whether a host reboots afterwards, if it needs that.
    pub reboots: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    pub node: NodeId,
    /// The id of the one boot that the request ends.
    pub boot: String,
    pub phase: TurnPhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TurnPhase {
    Waiting,
    Updating,
    Emptying,
    Rebooting,
    Refilling,
    Done,
}

impl fmt::Display for TurnPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Waiting => "waiting",
            Self::Updating => "updating",
            Self::Emptying => "emptying",
            Self::Rebooting => "rebooting",
            Self::Refilling => "refilling",
            Self::Done => "done",
        })
    }
}

impl Reboot {
    /// The first turn that is not done, also if the reboot has stopped there.
    pub fn turn(&self) -> Option<&Turn> {
        self.turns.iter().find(|turn| turn.phase != TurnPhase::Done)
    }

    /// The turn whose host has been asked to reboot.
    pub fn going_down(&self) -> Option<&Turn> {
        self.turn().filter(|turn| self.is_running() && turn.phase == TurnPhase::Rebooting)
    }

    /// What users call it.
    pub const fn noun(&self) -> &'static str {
        if self.update.is_some() { "update" } else { "reboot" }
    }

    pub fn is_running(&self) -> bool {
        self.stopped.is_none() && self.turn().is_some()
    }

    /// The node that should have been back by now.
    pub fn overdue(&self, now: Timestamp) -> Option<NodeId> {
        let turn = self.turn().filter(|turn| turn.phase == TurnPhase::Rebooting)?;
        (now.since(self.since) >= PATIENCE).then_some(turn.node)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebootCommand {
    Begin(Box<Reboot>),
    /// By the node whose turn it is. It is cordoned from `Emptying` until a later phase than `Rebooting`.
    Advance(TaskId, NodeId, TurnPhase),
    /// By a node, with the reason. The node whose turn it is gets its VMs back.
    Stop(TaskId, String),
    /// The same by an administrator, but the record is deleted.
    Cancel(TaskId),
    /// Only records who has asked hosts to shut down, and cancels a reboot. That request itself needs no quorum.
    ShutDown,
    /// Enters `Emptying` after an update, with the boot that it ends. The host may have rebooted since the request.
    Updated(TaskId, NodeId, String),
}

impl RebootCommand {
    /// Whether only an update has this command.
    pub const fn is_of_update(&self) -> bool {
        match self {
            Self::Begin(reboot) => reboot.update.is_some(),
            Self::Advance(_, _, TurnPhase::Updating) | Self::Updated(..) => true,
            Self::Advance(..) | Self::Stop(..) | Self::Cancel(_) | Self::ShutDown => false,
        }
    }

    pub const fn verb(&self) -> &'static str {
        match self {
            Self::Begin(_) if self.is_of_update() => "update_cluster",
            Self::Begin(_) => "reboot_cluster",
            Self::Advance(..) | Self::Stop(..) | Self::Updated(..) => "report_reboot",
            Self::Cancel(_) => "cancel_reboot",
            Self::ShutDown => "shut_down_cluster",
        }
    }
}
