//! Which nodes are alive according to gossip. This is the only outside information that consensus uses.
//!
//! It decides when a dead voter is replaced, which candidates get no vote, and whether the error that a client gets
//! names the quorum or only the leader as missing. It never affects what is committed, and apply never sees it.

use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use waifud_model::ids::NodeId;

/// A node's view of its peers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Liveness {
    /// The nodes that are alive. The node itself need not be listed.
    pub alive: BTreeSet<NodeId>,
    /// When each dead node died, by this node's monotonic clock.
    pub dead_since: BTreeMap<NodeId, Instant>,
    /// The offset of this node's wall clock from the median of all clocks, in milliseconds; zero while it is unknown.
    pub clock_offset_ms: i64,
    /// The highest log index that each node is known to have had since this node started.
    pub reached: BTreeMap<NodeId, u64>,
    /// Nodes whose build is too old for the cluster's feature level. They halt at the command that raised it. A
    /// snapshot would take them past that command, and they would drop data that they do not know.
    pub outdated: BTreeSet<NodeId>,
    /// Nodes whose copy belongs to another history: see [`recover`](crate::recover). This node does not communicate
    /// with them.
    pub diverged: BTreeSet<NodeId>,
}

/// A leader whose clock is further off than this does not stamp commands. Log time never goes back, so a single stamp
/// from the future would affect the cluster until that time is reached.
const CLOCK_TOLERANCE_MS: u64 = 5 * 60 * 1000;

impl Liveness {
    /// Whether this node's clock is too far off to stamp commands.
    pub const fn clock_is_wrong(&self) -> bool {
        self.clock_offset_ms.unsigned_abs() > CLOCK_TOLERANCE_MS
    }

    /// Whether a node whose log ends with `last` had more entries before, for example because its data directory was
    /// restored from a copy. It may have acknowledged entries that it now lacks, so a leader elected with its vote
    /// could lack them too.
    pub(crate) fn has_lost_entries(&self, node: NodeId, last: Option<u64>) -> bool {
        self.reached.get(&node).is_some_and(|reached| last.is_none_or(|last| last < *reached))
    }
}
