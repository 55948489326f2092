//! A copy of a VM's disks on another node, which can take the VM over. It needs feature level 3.

use crate::{
    ids::{NodeId, SnapshotId, TaskId, VmId},
    name::NodeName,
    storage::DiskSet,
    time::Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{ops::RangeInclusive, time::Duration};

/// The possible times between two rounds, in seconds.
pub const EVERY: RangeInclusive<u32> = 10..=86_400;

/// What a VM's record says about its replica. Only the replica's node knows what it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// It stays the same when the two nodes change places.
    pub id: TaskId,
    pub node: NodeId,
    pub name: NodeName,
    /// The seconds between two rounds.
    pub every: u32,
    /// How often users have asked to compare all of it at once.
    pub comparisons: u32,
}

impl Replica {
    pub fn interval(&self) -> Duration {
        Duration::from_secs(self.every.into())
    }

    /// From when a copy of this moment counts as stale: one round is missing, and the next one is a minute late.
    pub fn stale_at(&self, point: Timestamp) -> Timestamp {
        point.plus(2 * self.interval() + Duration::from_mins(1))
    }

    /// The prefix of the gossip keys under which a node publishes the moments of its replicas.
    pub const KEYS: &str = "replica/";

    pub fn key(vm: VmId) -> String {
        format!("{}{vm}", Self::KEYS)
    }
}

/// The moment of all disks that a replica has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub snapshot: SnapshotId,
    /// By the clock of the node that ran the guest.
    pub at: Timestamp,
    pub disks: DiskSet,
}
