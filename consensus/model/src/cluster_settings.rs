//! What an administrator sets for the whole cluster, or for one node.

use crate::{
    firewall::StorageAccess,
    forward::Forward,
    hardware::TimeZone,
    ids::ForwardId,
    level,
    safety::{HEAL_AFTER, SafetyRule},
    size::ByteSize,
    storage::ClusterPool,
};
use serde::{Deserialize, Serialize};

pub const DISK_FACTOR_MAX: u32 = 100;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The zone of schedules with a time of day; none until it is set, or the first node has reported its own.
    pub time_zone: TimeZone,
    /// What a node gets when it joins.
    pub overcommit: Overcommit,
    /// The VMs that may use the servers of pools and targets. Since feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storage_access: Vec<StorageAccess>,
    /// The forwards that admitted everyone to a closed VM when the feature level rose to 5. They keep their clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_forwards: Vec<ForwardId>,
    /// Sorted by their labels. Since feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub safety_rules: Vec<SafetyRule>,
    /// Seconds, in place of [`HEAL_AFTER`]. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heal_after: Option<u32>,
    /// Sorted by their names. Since feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<ClusterPool>,
    /// Whether VMs have IPv6. Since feature level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ipv6: bool,
}

impl ClusterSettings {
    /// The seconds for which a replica's node must be lost before another node gets the replica.
    pub fn heal_after(&self) -> u32 {
        self.heal_after.unwrap_or(HEAL_AFTER)
    }

    /// Whether a forward's clients from outside get into a closed VM without a rule.
    pub fn passes_rules(&self, forward: &Forward, level: u32) -> bool {
        !forward.from.is_empty()
            || level < level::FIFTH
            || (!self.open_forwards.is_empty() && self.open_forwards.contains(&forward.id()))
    }
}

/// How a node promises more than it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overcommit {
    /// Memory counts only for the VMs that should run, so a start can be refused.
    pub running_only: bool,
    /// The disks in a pool may add up to so many times its capacity.
    pub disk: u32,
}

impl Default for Overcommit {
    fn default() -> Self {
        Self { running_only: false, disk: 1 }
    }
}

impl Overcommit {
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// What can be allocated in a pool with this capacity.
    pub const fn of_disk(self, capacity: ByteSize) -> ByteSize {
        ByteSize::bytes(capacity.as_bytes().saturating_mul(self.disk as u64))
    }
}

/// What is none stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SettingsChange {
    pub time_zone: Option<TimeZone>,
    pub running_only: Option<bool>,
    pub disk: Option<u32>,
    /// Only for the cluster. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heal_after: Option<u32>,
    /// Only for the cluster. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<bool>,
}

impl SettingsChange {
    pub fn applied(&self, old: Overcommit) -> Overcommit {
        Overcommit { running_only: self.running_only.unwrap_or(old.running_only), disk: self.disk.unwrap_or(old.disk) }
    }
}
