//! Decides which nodes vote, so that Raft's membership follows the node table.
//!
//! The decision uses the node table (the nodes that should be members), Raft's membership (those that are), gossip's
//! liveness and the followers' progress. [`plan`] is pure and returns one membership change at a time. The task
//! executes it, on the leader only, and checks everything again after every step. A node that will be removed first
//! hands over its vote (`removal`).

mod plan;
mod removal;
mod task;

pub use plan::{Obstacle, Situation, Step, obstacle, plan, target};
pub(crate) use removal::{RemovalAnswer, RemovalRequest};
pub(crate) use task::run;

use crate::{
    config::VoterRule,
    liveness::Liveness,
    raft::{Raft, applied::AppliedState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};
use waifud_model::ids::NodeId;

/// The inputs of the decision. Clones share the list of removals.
#[derive(Debug, Clone)]
pub(crate) struct Voters {
    me: NodeId,
    rule: VoterRule,
    raft: Raft,
    state: AppliedState,
    liveness: watch::Receiver<Liveness>,
    /// Nodes that will be removed, and until when they are kept from voting.
    leaving: Arc<watch::Sender<BTreeMap<NodeId, Instant>>>,
    /// Locked while a removal is checked and recorded, so that the next check takes it into account.
    gate: Arc<Mutex<()>>,
}

impl Voters {
    pub(crate) fn new(
        me: NodeId,
        rule: VoterRule,
        raft: Raft,
        state: AppliedState,
        liveness: watch::Receiver<Liveness>,
    ) -> Self {
        Self { me, rule, raft, state, liveness, leaving: Arc::default(), gate: Arc::default() }
    }

    fn leaving(&self) -> BTreeSet<NodeId> {
        let now = Instant::now();
        self.leaving.borrow().iter().filter(|(_, until)| **until > now).map(|(node, _)| *node).collect()
    }
}
