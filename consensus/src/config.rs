//! The configuration of a node's consensus: file locations, time limits, and a clock.
//!
//! Holds plain values from the composition root or a test. Nothing here opens a file or reads a clock.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};
use waifud_model::{ids::NodeId, time::Timestamp};

/// Returns the wall-clock time. The leader stamps commands with it; tests and the simulation pass their own.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// The configuration for [`Handle::start`](crate::Handle::start).
#[derive(Clone)]
pub struct Config {
    /// Contains `log.db`, `state.db` and `snapshots/`; created if absent. Only one process can use it at a time.
    pub dir: PathBuf,
    pub node: NodeId,
    pub timing: Timing,
    /// Which threads do the database work, and whether it is durable.
    pub storage: Storage,
    pub snapshot: SnapshotRule,
    pub voters: VoterRule,
    /// The clock for stamping commands while this node leads.
    pub clock: Clock,
}

impl Config {
    pub fn new(dir: impl Into<PathBuf>, node: NodeId, clock: Clock) -> Self {
        Self {
            dir: dir.into(),
            node,
            timing: Timing::default(),
            storage: Storage::Threads,
            snapshot: SnapshotRule::default(),
            voters: VoterRule::default(),
            clock,
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("dir", &self.dir)
            .field("node", &self.node)
            .field("timing", &self.timing)
            .field("storage", &self.storage)
            .field("snapshot", &self.snapshot)
            .field("voters", &self.voters)
            .finish_non_exhaustive()
    }
}

/// Time limits and intervals.
///
/// After the last heartbeat, a follower waits for `election_max` (the leader's lease) and then for a random time
/// between `election_min` and `election_max` before it asks for votes. With the defaults that is 750-1000 ms in total,
/// and the first of two followers asks after about 0.8 s. A heartbeat without an answer is sent again, so two in a row
/// can be lost before a lease ends. Even then, voters that still hear the leader refuse the pre-vote, so packet loss
/// alone does not depose a leader. Heartbeats are most of what an idle voter does, so there are only two in a lease.
///
/// A leader accepts writes only during its lease, which starts when it sent the message that a majority has answered.
/// So `election_max` must be longer than the round trip to the voters that are needed for a majority. The default
/// works with round trips of up to 400 ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat: Duration,
    /// The shortest random wait before an election.
    pub election_min: Duration,
    /// The longest random wait, and the duration of the leader's lease.
    pub election_max: Duration,
    /// How long a proposal may search for a leader, and how long a leader may be silent, before the proposal fails.
    pub answer_within: Duration,
    /// How long a responsive leader may take to commit a proposal, because disks may be slow. Clients wait for ten
    /// seconds.
    pub commit_within: Duration,
    /// How long a committed proposal waits for the local replica, so that clients read their own writes.
    pub local_apply: Duration,
    /// How long it may take to send and install one snapshot.
    pub snapshot_transfer: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            answer_within: Duration::from_secs(1),
            commit_within: Duration::from_secs(8),
            local_apply: Duration::from_secs(1),
            snapshot_transfer: Duration::from_secs(120),
        }
    }
}

/// Which threads do the database work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// A writer thread for each database, with group commit; reads use the runtime's blocking threads. Durable.
    Threads,
    /// Everything runs on the calling thread, so that a simulation always makes the same calls in the same order.
    Inline {
        /// False: no fsync at all, because a simulation never really loses power.
        durable: bool,
    },
}

/// When a snapshot is built and the log purged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotRule {
    /// Build a snapshot when this many entries were committed since the last one.
    pub every: u64,
    /// Keep this many entries before the snapshot in the log. A follower that was briefly offline can then catch up
    /// from the log instead of fetching the whole state.
    pub keep: u64,
}

impl Default for SnapshotRule {
    fn default() -> Self {
        Self { every: 10_000, keep: 2_000 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoterRule {
    /// A voter that has been dead this long is replaced by a live learner. The time is long enough for a reboot.
    pub replace_dead_after: Duration,
}

impl Default for VoterRule {
    fn default() -> Self {
        Self { replace_dead_after: Duration::from_secs(600) }
    }
}
