//! Connection errors of all members, and what they tell about this node.
//!
//! From the result of each dial, this keeps the last error of each member without a connection, for `status` and
//! `doctor`, and derives the [`Acceptance`].

use super::{admission::Refusal, error::PeerError};
use crate::table::PeerTable;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::sync::watch;
use waifud_model::ids::NodeId;

/// The last connection error of each member that has not been connected since.
pub type Failures = BTreeMap<NodeId, PeerError>;

/// How other members treat this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acceptance {
    Unanswered,
    Connected,
    /// No member is connected, and one that has applied at least as much as this node says that this node was
    /// removed.
    NotAMember,
    /// A member says that another machine with this node's identity is connected. This node has stopped taking part.
    Duplicate,
}

pub(super) struct Errors(watch::Sender<Arc<Failures>>);

impl Default for Errors {
    fn default() -> Self {
        Self(watch::channel(Arc::default()).0)
    }
}

impl Errors {
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Failures>> {
        self.0.subscribe()
    }

    pub(super) fn note(&self, node: NodeId, error: &PeerError) {
        if matches!(error, PeerError::ShuttingDown | PeerError::Unknown(_)) {
            return;
        }
        self.0.send_if_modified(|known| {
            let changed = known.get(&node) != Some(error);
            if changed {
                Arc::make_mut(known).insert(node, error.clone());
            }
            changed
        });
    }

    pub(super) fn clear(&self, node: NodeId) {
        self.0.send_if_modified(|known| known.contains_key(&node) && Arc::make_mut(known).remove(&node).is_some());
    }

    pub(super) fn keep_members(&self, table: &PeerTable) {
        self.0.send_if_modified(|known| {
            let any = known.keys().any(|node| !table.contains_key(node));
            if any {
                Arc::make_mut(known).retain(|node, _| table.contains_key(node));
            }
            any
        });
    }

    /// The address of another machine with this node's identity, if a member is connected to one.
    pub(super) fn duplicate(&self) -> Option<SocketAddr> {
        self.refused(Refusal::duplicate_at)
    }

    /// The first result of `ask` for the reasons why members refuse this node.
    fn refused<T>(&self, ask: impl Fn(&str) -> Option<T>) -> Option<T> {
        self.0.borrow().values().find_map(|error| match error {
            PeerError::Refused { why, .. } => ask(why),
            _ => None,
        })
    }

    /// How members treat `me` while none of them is connected. This node has applied the log up to `applied`.
    pub(super) fn acceptance(&self, me: NodeId, applied: u64) -> Acceptance {
        if self.duplicate().is_some() {
            Acceptance::Duplicate
        } else if self.refused(|why| Refusal::says_removed(why, me, applied).then_some(())).is_some() {
            Acceptance::NotAMember
        } else {
            Acceptance::Unanswered
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    fn refused(node: u64, why: &str) -> PeerError {
        let (name, addr) = (format!("n{node}").parse().unwrap(), ([10, 0, 0, 1], 7443).into());
        PeerError::Refused { node: id(node), name, addr, why: why.to_owned() }
    }

    #[test]
    fn last_error_stays_until_the_member_is_connected() {
        let errors = Errors::default();
        errors.note(id(2), &refused(2, "first"));
        errors.note(id(2), &refused(2, "second"));
        errors.note(id(2), &PeerError::ShuttingDown);
        assert_eq!(*errors.subscribe().borrow().as_ref(), Failures::from([(id(2), refused(2, "second"))]));
        errors.clear(id(2));
        assert!(errors.subscribe().borrow().is_empty());
    }

    #[test]
    fn removal_is_recognised_from_refusal() {
        let errors = Errors::default();
        errors.note(id(2), &refused(2, "a member must show its certificate"));
        assert_eq!(errors.acceptance(id(1), 7), Acceptance::Unanswered);
        errors.note(id(3), &refused(3, &Refusal::NotAMember(id(1)).as_of(7, 0)));
        assert_eq!(errors.acceptance(id(1), 7), Acceptance::NotAMember);
        errors.note(id(4), &refused(4, &Refusal::Duplicate(([10, 0, 0, 9], 7443).into()).to_string()));
        assert_eq!(errors.acceptance(id(1), 7), Acceptance::Duplicate);
    }
}
