//! A copy of a VM's disks on another node, which can take the VM over.

use crate::{
    ids::{NodeId, SnapshotId, TaskId, VmId},
    name::NodeName,
    storage::DiskSet,
    time::Timestamp,
    vm::Vm,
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

    /// The same place, with the interval and the comparisons of another replica.
    #[must_use]
    pub fn with_settings_of(self, other: &Self) -> Self {
        Self { every: other.every, comparisons: other.comparisons, ..self }
    }

    /// The present and the next replica of a VM that has `present`, and is to have this one.
    pub fn beside(&self, present: Option<&Self>) -> [Option<Self>; 2] {
        match present.filter(|present| present.node != self.node) {
            Some(present) => [Some(present.clone().with_settings_of(self)), Some(self.clone())],
            None => [Some(self.clone()), None],
        }
    }

    /// The age from which a copy counts as stale: one round is missing, and the next one is a minute late.
    pub fn stale_after(&self) -> Duration {
        2 * self.interval() + Duration::from_mins(1)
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

impl Point {
    /// The changes of a VM's disks that it lacks, as text for people.
    pub fn undone_in(&self, vm: &Vm) -> Vec<String> {
        let (now, then, mut found) = (DiskSet::of(vm), &self.disks, Vec::new());
        let old = |name| then.data.iter().find(|disk| disk.name == name);
        if now.root != then.root {
            found.push(format!("the root disk has {} again", then.root));
        }
        for disk in &now.data {
            match old(disk.name.clone()) {
                None => found.push(format!("the new disk {} is missing", disk.name)),
                Some(old) if old.size != disk.size => found.push(format!("disk {} has {} again", old.name, old.size)),
                Some(_) => {}
            }
        }
        let removed = then.data.iter().filter(|old| now.data.iter().all(|disk| disk.name != old.name));
        found.extend(removed.map(|disk| format!("disk {} comes back", disk.name)));
        let is_its_origin = vm
            .history
            .restore
            .is_some_and(|restore| (restore.snapshot, restore.disk_life) == (self.snapshot, now.disk_life));
        let is_replaced = now.disk_life > then.disk_life && !is_its_origin;
        found
            .extend(is_replaced.then(|| "the disks are those from before the VM was recreated or restored".to_owned()));
        found
    }
}
