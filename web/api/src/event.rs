//! Events: the audit trail as a list, and live as server-sent events.
//!
//! ```text
//! GET /events, Accept: text/event-stream          StreamItem
//!   id: 812.0                                       an event of the log; a stream can resume after it
//!   event: event
//!   data: {"id":"812.0","kind":"started",…}
//!
//!   id: 812                                         only an id, to resume after when no event came yet
//!
//!   event: forgotten                                events before this one are no longer kept
//!   data: {"before":"640.0"}
//!
//!   event: observed                                 an observation; it has no id, may be missed and is never repeated
//!   data: {"kind":"vm","name":"web-1","status":{…}}
//!
//!   event: heartbeat                                every 10 s, so that a page notices a silent connection
//!   data: {"at":"2026-03-01T12:00:00.000Z"}
//!
//!   : keep-alive                                    a comment, at least every 15 s
//! ```
//!
//! Clients must ignore events with other names, which newer servers may send.

use crate::{
    schema,
    select::{ActorSelector, Kinds, SubjectSelector},
    text::serde_by_text,
    time::Time,
    vm::VmStatus,
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    event::{EventKind, EventPosition},
    ids::{NodeId, TokenId, VmId},
    name::{NodeName, PeerName, TemplateName, VmName},
};

pub const STREAM_EVENT: &str = "event";
pub const STREAM_OBSERVED: &str = "observed";

pub const STREAM_FORGOTTEN: &str = "forgotten";

pub const STREAM_HEARTBEAT: &str = "heartbeat";

/// One thing that happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Its place in the order of all events; also the id in the stream.
    #[schema(value_type = String)]
    pub id: EventId,
    /// When it happened.
    pub at: Time,
    /// Who caused it.
    pub actor: Actor,
    /// The name of the person, if they signed in by single sign-on or created the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// The command that caused it, for example `create_vm`.
    #[serde(default)]
    pub command: String,
    /// The object that it is about.
    pub subject: Subject,
    /// What happened.
    #[schema(value_type = schema::EventKind)]
    pub kind: EventKind,
    /// The changed fields. Secrets appear only as digest and size.
    pub changes: Vec<Change>,
    /// The same in words, as the end of a sentence that begins with the subject. A Rust client calls `sentence::predicate`.
    #[serde(default, deserialize_with = "crate::sentence::unread", skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    pub text: String,
}

/// An event's place: the log index of the command that caused it, and its number among that command's events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId {
    pub index: u64,
    /// The number among the command's events, from zero.
    pub seq: u32,
}

impl EventId {
    /// The place before all events.
    pub const START: Self = Self { index: 0, seq: 0 };
}

impl fmt::Display for EventId {
    /// The place after all events of an index is written as the index alone.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.seq {
            u32::MAX => self.index.fmt(f),
            seq => write!(f, "{}.{seq}", self.index),
        }
    }
}

impl From<EventPosition> for EventId {
    fn from(EventPosition { index, seq }: EventPosition) -> Self {
        Self { index, seq }
    }
}

impl From<EventId> for EventPosition {
    fn from(EventId { index, seq }: EventId) -> Self {
        Self { index, seq }
    }
}

/// Who did something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Actor {
    /// A process on a node's local socket.
    Local {
        /// The node's name, or its id if the node no longer exists.
        node: String,
        /// The process's user id.
        uid: u32,
    },
    /// The bearer of an API token.
    Token {
        /// The token's id.
        #[schema(value_type = String)]
        id: TokenId,
    },
    /// A node itself, not a person.
    Node {
        /// The node's name, or its id if the node no longer exists.
        node: String,
    },
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local { node, uid } => write!(f, "uid {uid} on {node}"),
            Self::Token { id } => write!(f, "token {id}"),
            Self::Node { node } => write!(f, "node {node}"),
        }
    }
}

/// What an event is about, with the name it had at the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// A node.
    Node {
        /// Its id.
        #[schema(value_type = String)]
        id: NodeId,
        /// Its name.
        #[schema(value_type = String)]
        name: NodeName,
    },
    /// A VM.
    Vm {
        /// Its id.
        #[schema(value_type = String)]
        id: VmId,
        /// Its name.
        #[schema(value_type = String)]
        name: VmName,
    },
    /// A template.
    Template {
        /// Its name.
        #[schema(value_type = String)]
        name: TemplateName,
    },
    /// A token.
    Token {
        /// Its id.
        #[schema(value_type = String)]
        id: TokenId,
    },
    /// A peer: a machine that is not a node but may reach the guests.
    Peer {
        /// Its name.
        #[schema(value_type = String)]
        name: PeerName,
    },
}

impl fmt::Display for Subject {
    /// `kind/name`, as on the command line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Node { name, .. } => write!(f, "node/{name}"),
            Self::Vm { name, .. } => write!(f, "vm/{name}"),
            Self::Template { name } => write!(f, "template/{name}"),
            Self::Token { id } => write!(f, "token/{id}"),
            Self::Peer { name } => write!(f, "peer/{name}"),
        }
    }
}

impl From<waifud_model::event::Subject> for Subject {
    fn from(subject: waifud_model::event::Subject) -> Self {
        use waifud_model::event::Subject as Model;
        match subject {
            Model::Cluster => Self::Cluster,
            Model::Node(id, name) => Self::Node { id, name },
            Model::Vm(id, name) => Self::Vm { id, name },
            Model::Template(name) => Self::Template { name },
            Model::Token(id) => Self::Token { id },
            Model::Peer(name) => Self::Peer { name },
        }
    }
}

/// The change of one field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Change {
    /// The field.
    pub field: String,
    /// The old value, if it had one.
    pub old: Option<String>,
    /// The new value, if it has one.
    pub new: Option<String>,
}

impl From<waifud_model::event::Change> for Change {
    fn from(change: waifud_model::event::Change) -> Self {
        Self { field: change.field, old: change.old, new: change.new }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamItem {
    /// An event of the log.
    Event(Event),
    /// An observation, which is not in the log.
    Observed(Observed),
    /// Some of the requested events are no longer kept.
    Forgotten(Forgotten),
}

/// The stream was requested to begin before the oldest kept event. Some events are missing, and the rest follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Forgotten {
    /// The missing events came before this one.
    #[schema(value_type = String)]
    pub before: EventId,
}

/// The sign that the connection works. A page does not see the stream's comments, so it can only notice by missing
/// heartbeats that a connection is silent. Three missing ones are enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Heartbeat {
    /// The time on the answering node.
    pub at: Time,
}

/// A change in the observed state, for live displays. Anything that must be kept is an [`Event`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Observed {
    /// A VM's observed state has changed.
    Vm {
        /// Its id.
        #[schema(value_type = String)]
        id: VmId,
        /// Its name.
        #[schema(value_type = String)]
        name: VmName,
        /// Its observed state.
        status: Box<VmStatus>,
    },
    /// A node fell silent, or is alive again.
    Node {
        /// Its id.
        #[schema(value_type = String)]
        id: NodeId,
        /// Its name.
        #[schema(value_type = String)]
        name: NodeName,
        /// True while the node is alive.
        alive: bool,
    },
    /// The answering node skipped observations, because the reader was too slow. The reader should fetch the lists
    /// again.
    Skipped,
}

/// Where a list or stream of events begins: after an event (`812.0`), after all events of an index (`812`), or at a
/// time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// After this event.
    Event(EventId),
    /// At or after this moment.
    Time(Time),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither an event (812.0, or 812 for all of that index) nor a time (2026-03-01T12:00:00Z)")]
pub struct SinceError(String);

impl FromStr for EventId {
    type Err = SinceError;

    fn from_str(text: &str) -> Result<Self, SinceError> {
        let refuse = || SinceError(text.chars().take(80).collect());
        let plain = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        let (index, seq) = match text.split_once('.') {
            Some((index, seq)) if plain(seq) => (index, seq.parse().map_err(|_| refuse())?),
            Some(_) => return Err(refuse()),
            None => (text, u32::MAX),
        };
        if !plain(index) {
            return Err(refuse());
        }
        Ok(Self { index: index.parse().map_err(|_| refuse())?, seq })
    }
}

impl FromStr for Since {
    type Err = SinceError;

    fn from_str(text: &str) -> Result<Self, SinceError> {
        match text.parse() {
            Ok(time) => Ok(Self::Time(time)),
            Err(_) => text.parse().map(Self::Event),
        }
    }
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event(id) => id.fmt(f),
            Self::Time(time) => time.fmt(f),
        }
    }
}

serde_by_text!(EventId, Since);

/// The query of `GET /events`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Only events after this event (`812.0`), after all events of this index (`812`), or from this time on. A list
    /// then begins there. Without `since`, a list ends with the newest event, and a stream begins now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub since: Option<Since>,
    /// Only events before this event or time. For lists only. To page backwards, give the first event of the last
    /// page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub before: Option<Since>,
    /// The maximum length of a list: 1 to 1000, 100 by default. A stream has no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub limit: Option<u32>,
    /// Only events of these kinds, separated by commas: `created,deleted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub kind: Option<Kinds>,
    /// Only events about these objects: `vm`, `vm/web-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub subject: Option<SubjectSelector>,
    /// Only events caused by: `people`, `nodes`, `uid:1000`, `uid:1000@n1`, `token:ID`, `person:NAME`, `node:n1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub actor: Option<ActorSelector>,
}

impl EventsQuery {
    pub const DEFAULT_LIMIT: u32 = 100;
    /// The highest maximum length of a list, which is about half a megabyte of JSON.
    pub const MAX_LIMIT: u32 = 1000;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_positions_round_trip() {
        assert_eq!("812.3".parse(), Ok(Since::Event(EventId { index: 812, seq: 3 })));
        assert_eq!("812".parse(), Ok(Since::Event(EventId { index: 812, seq: u32::MAX })));
        for text in ["812.3", "812"] {
            assert_eq!(text.parse::<EventId>().unwrap().to_string(), text);
        }
        let time = "2026-03-01T12:00:00.000Z";
        assert_eq!(time.parse::<Since>().unwrap().to_string(), time);
        for bad in ["", ".", "1.", ".1", "+1", "1.2.3", "-1", "99999999999999999999", "1.99999999999", "x"] {
            assert!(bad.parse::<Since>().is_err(), "{bad}");
        }
    }
}
