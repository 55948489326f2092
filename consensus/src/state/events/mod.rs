//! Events: a record of what commands did, in the order of the log. Only apply writes them, and they never contain
//! secrets.
//!
//! ```text
//!   apply ──> writer.rs  writes, limits ──> table events ──> find.rs  reads: pages, filters, objects by name ──> View
//!                                                            ├─ visibility.rs  the events that a scope may see
//!                                                            └─ disks.rs       which disks were deleted on request
//! ```

mod disks;
mod find;
mod images;
mod visibility;
mod writer;

pub(super) use disks::{was_deleted, was_deleted_for_good, was_removed, was_used};
pub use find::{ByActor, BySubject, EventQuery};
pub(super) use find::{before, commands, find, forgotten, named, newest};
pub(super) use images::deleted_versions;
pub(super) use visibility::sees;
pub(super) use writer::{Author, Changes, EventWriter, StoredRange};

use std::{
    fmt::{self, Display},
    str::FromStr,
};
use waifud_model::{
    event::{EventPosition, Subject, SubjectKind},
    ids::{NodeId, TokenId, VmId},
    name::{NodeName, PeerName, TemplateName, VmName},
};

/// Bits for an event's number within its command. This is many times the number of VMs that a node can lose at once.
/// The other bits are enough for 2^43 commands, which is 10,000 a second for 27 years.
const SEQ_BITS: u32 = 20;

/// The stored number of a place. Impossible places get a number after all events.
fn number(position: EventPosition) -> i64 {
    let most = (1 << SEQ_BITS) - 1;
    let index = i64::try_from(position.index).unwrap_or(i64::MAX).min(i64::MAX >> SEQ_BITS);
    index << SEQ_BITS | i64::from(position.seq).min(most)
}

fn position(number: i64) -> EventPosition {
    let seq = number & ((1 << SEQ_BITS) - 1);
    EventPosition { index: (number >> SEQ_BITS).unsigned_abs(), seq: u32::try_from(seq).unwrap_or(u32::MAX) }
}

/// Identifies an object in events by a property that never changes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SubjectKey {
    Cluster,
    Node(NodeId),
    Vm(VmId),
    Template(TemplateName),
    Token(TokenId),
    /// A machine outside the cluster that may reach the guests.
    Peer(PeerName),
}

impl Display for SubjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster:"),
            Self::Node(id) => write!(f, "node:{id}"),
            Self::Vm(id) => write!(f, "vm:{id}"),
            Self::Template(name) => write!(f, "template:{name}"),
            Self::Token(id) => write!(f, "token:{id}"),
            Self::Peer(name) => write!(f, "peer:{name}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("it names no object")]
pub struct SubjectKeyError;

impl FromStr for SubjectKey {
    type Err = SubjectKeyError;

    fn from_str(text: &str) -> Result<Self, SubjectKeyError> {
        let (kind, id) = text.split_once(':').ok_or(SubjectKeyError)?;
        let known = match kind.parse().map_err(|_| SubjectKeyError)? {
            SubjectKind::Cluster => Some(Self::Cluster),
            SubjectKind::Node => id.parse().ok().map(Self::Node),
            SubjectKind::Vm => id.parse().ok().map(Self::Vm),
            SubjectKind::Template => id.parse().ok().map(Self::Template),
            SubjectKind::Token => id.parse().ok().map(Self::Token),
            SubjectKind::Peer => id.parse().ok().map(Self::Peer),
        };
        known.ok_or(SubjectKeyError)
    }
}

impl SubjectKey {
    /// The object with the name that it had; none if the name is not valid for its kind.
    fn named(self, name: &str) -> Option<Subject> {
        Some(match self {
            Self::Cluster => Subject::Cluster,
            Self::Node(id) => Subject::Node(id, NodeName::new(name).ok()?),
            Self::Vm(id) => Subject::Vm(id, VmName::new(name).ok()?),
            Self::Template(name) => Subject::Template(name),
            Self::Token(id) => Subject::Token(id),
            Self::Peer(name) => Subject::Peer(name),
        })
    }
}

impl From<&Subject> for SubjectKey {
    fn from(subject: &Subject) -> Self {
        match subject {
            Subject::Cluster => Self::Cluster,
            Subject::Node(id, _) => Self::Node(*id),
            Subject::Vm(id, _) => Self::Vm(*id),
            Subject::Template(name) => Self::Template(name.clone()),
            Subject::Token(id) => Self::Token(*id),
            Subject::Peer(name) => Self::Peer(name.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn place_numbers_keep_their_order() {
        let places = [(0, 0), (0, 7), (1, 0), (812, 3), (1 << 42, 0)].map(|(index, seq)| EventPosition { index, seq });
        assert!(places.windows(2).all(|pair| number(pair[0]) < number(pair[1])));
        assert_eq!(places.map(number).map(position), places);
        assert!(number(EventPosition::after_index(812)) < number(EventPosition { index: 813, seq: 0 }));
        assert!(number(EventPosition::after_index(u64::MAX)) > 0);
    }
}
