//! The problems that people have been notified of. They are in the state, so that no election or restart repeats a message.

use crate::{
    ids::{NodeId, VmId},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// A word, so that a node can pass on kinds that it does not know.
    pub kind: String,
    pub judge: Judge,
    /// What tells it from others of this kind and judge, such as a pool's name.
    pub part: String,
    /// The problem in one line.
    pub subject: String,
    pub since: Timestamp,
}

/// The node that decides whether an alert is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Judge {
    Leader,
    Node(NodeId),
    OwnerOf(VmId),
}

/// A change of the list of open alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertChange {
    /// It counts unless one with the same key is open.
    Open(Alert),
    /// It counts only for the alert that began at the same time.
    Close(Alert),
}

impl Alert {
    /// The kind of the note that a node leaves when it is stopped on purpose. Nobody is notified of it.
    pub const OFF: &str = "off";

    pub fn off(node: NodeId, since: Timestamp) -> Self {
        Self {
            kind: Self::OFF.to_owned(),
            judge: Judge::Node(node),
            part: String::new(),
            subject: String::new(),
            since,
        }
    }

    /// The same for each time that a problem occurs.
    pub fn key(&self) -> String {
        let of = match self.judge {
            Judge::Leader => "cluster".to_owned(),
            Judge::Node(node) => node.to_string(),
            Judge::OwnerOf(vm) => vm.to_string(),
        };
        format!("{}/{of}/{}", self.kind, self.part).trim_end_matches('/').to_owned()
    }
}

impl AlertChange {
    pub const fn alert(&self) -> &Alert {
        match self {
            Self::Open(alert) | Self::Close(alert) => alert,
        }
    }

    /// What is open under its key afterwards.
    pub fn after(&self, before: Option<Alert>) -> Option<Alert> {
        match self {
            Self::Open(alert) => before.or_else(|| Some(alert.clone())),
            Self::Close(alert) => before.filter(|open| open.since != alert.since),
        }
    }
}
