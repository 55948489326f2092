//! Events: what happened, in the order of the Raft log. The audit trail and the live stream use the same list.

use crate::{
    command::Actor,
    ids::{NodeId, TokenId, VmId},
    name::{NodeName, PeerName, TemplateName, VmName},
    time::Timestamp,
    token::{ApiToken, Role},
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// One thing that happened to one object.
///
/// Every accepted command creates at least one. Events of one command share `index` and differ in `seq`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The Raft index of the command that caused it.
    pub index: u64,
    /// Its position among the events of that command, from zero.
    pub seq: u32,
    /// When, in log time.
    pub at: Timestamp,
    pub actor: Actor,
    /// The role and token of a person or their program; none for a node acting on its own.
    pub authority: Option<Authority>,
    /// The command that caused it: [`Command::verb`](crate::command::Command::verb).
    pub command: String,
    pub subject: Subject,
    pub kind: EventKind,
    /// Which fields changed, and how; secrets appear only as digest and size.
    pub changes: Vec<Change>,
}

impl Event {
    pub const fn position(&self) -> EventPosition {
        EventPosition { index: self.index, seq: self.seq }
    }
}

/// A position in the order of all events, which is the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventPosition {
    pub index: u64,
    /// A position among the events of that command.
    pub seq: u32,
}

impl EventPosition {
    pub const fn after_index(index: u64) -> Self {
        Self { index, seq: u32::MAX }
    }
}

/// The actor's role and token at the time; the token may have been deleted since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    pub role: Role,
    /// The description that the token's creator gave it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The name of the person behind the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
}

impl From<&ApiToken> for Authority {
    fn from(token: &ApiToken) -> Self {
        let person = token.person.as_ref().map(|person| person.name.clone());
        Self { role: token.role, token: Some(token.description.clone()), person }
    }
}

/// The object an event is about, with the name it had at the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Cluster,
    Node(NodeId, NodeName),
    Vm(VmId, VmName),
    Template(TemplateName),
    Token(TokenId),
    /// A machine outside the cluster that may reach the guests.
    Peer(PeerName),
}

impl Subject {
    pub const fn kind(&self) -> SubjectKind {
        match self {
            Self::Cluster => SubjectKind::Cluster,
            Self::Node(..) => SubjectKind::Node,
            Self::Vm(..) => SubjectKind::Vm,
            Self::Template(_) => SubjectKind::Template,
            Self::Token(_) => SubjectKind::Token,
            Self::Peer(_) => SubjectKind::Peer,
        }
    }

    /// The object's name. A token's name is its id, the cluster's is its kind.
    pub fn name(&self) -> String {
        match self {
            Self::Cluster => SubjectKind::Cluster.to_string(),
            Self::Node(_, name) => name.to_string(),
            Self::Vm(_, name) => name.to_string(),
            Self::Template(name) => name.to_string(),
            Self::Token(id) => id.to_string(),
            Self::Peer(name) => name.to_string(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubjectKind {
    Cluster,
    Node,
    Vm,
    Template,
    Token,
    /// Machines outside the cluster that may reach the guests.
    Peer,
}

impl SubjectKind {
    pub const ALL: [Self; 6] = [Self::Cluster, Self::Node, Self::Vm, Self::Template, Self::Token, Self::Peer];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Vm => "vm",
            Self::Template => "template",
            Self::Token => "token",
            Self::Peer => "peer",
        }
    }
}

impl fmt::Display for SubjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The text is not a kind of object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it must be cluster, node, vm, template, token or peer")]
pub struct SubjectKindError;

impl FromStr for SubjectKind {
    type Err = SubjectKindError;

    fn from_str(text: &str) -> Result<Self, SubjectKindError> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text).ok_or(SubjectKindError)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Created,
    Changed,
    /// Deletion was requested; the owner is working on it.
    Deleting,
    Deleted,
    /// Observed by the owner: the guest started.
    Started,
    /// Observed by the owner: the guest was shut down.
    Stopped,
    /// Observed by the owner: the guest crashed.
    Crashed,
    /// Observed by the owner: the desired state could not be reached; `changes` holds the error.
    Failed,
    /// A user opened a console; `changes` says which kind.
    Opened,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The field's name in the API.
    pub field: String,
    pub old: Option<String>,
    pub new: Option<String>,
}
