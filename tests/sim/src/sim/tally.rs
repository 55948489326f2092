//! Statistics of a run, which show whether a seed covers enough.

use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// Counts of one run, or of many.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    /// Client requests and faults. All invariants are checked after each.
    pub steps: u64,
    /// Writes that were acknowledged to the client.
    pub writes: u64,
    /// Writes that the rules rejected.
    pub refused: u64,
    /// Writes that failed or have an unknown result.
    pub unanswered: u64,
    /// The unanswered writes that a node carried out without the cluster.
    pub alone: u64,
    /// VMs that existed.
    pub vms: u64,
    pub terms: u64,
    /// Crashes and shutdowns of nodes.
    pub crashes: u64,
    /// Snapshots sent to a node.
    pub snapshots: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Crashes inside a snapshot, a merge, a move and a backup.
    pub interrupted: [u64; 4],
    /// Promises of the ledger that were redeemed at the end.
    pub redeemed: u64,
    /// Milliseconds of simulated time.
    pub millis: u64,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.steps += other.steps;
        self.writes += other.writes;
        self.refused += other.refused;
        self.unanswered += other.unanswered;
        self.alone += other.alone;
        self.vms += other.vms;
        self.terms += other.terms;
        self.crashes += other.crashes;
        self.snapshots += other.snapshots;
        self.messages += other.messages;
        self.interrupted = std::array::from_fn(|kind| self.interrupted[kind] + other.interrupted[kind]);
        self.redeemed += other.redeemed;
        self.millis += other.millis;
    }
}
