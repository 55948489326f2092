//! The failover of a VM whose disks are in shared pools, and the record of a VM's last failovers.

use crate::{
    name::{NodeName, PoolName},
    storage::NodePools,
    time::Timestamp,
    vm::{Vm, VmSpec},
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, time::Duration};

/// A VM fails over by itself at most so often within [`TRIES_WITHIN`], because it may be what kills its nodes.
pub const TRIES: usize = 3;
pub const TRIES_WITHIN: Duration = Duration::from_hours(1);

/// With fewer nodes, only one votes, and its loss ends the quorum.
pub const NODES_MIN: usize = 3;

/// What a failover needs of Ceph's blocklist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceRights {
    /// Each one adds entries.
    Block,
    /// Some must also replace one.
    All,
}

/// Who begins the failover of a VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum FailoverPolicy {
    #[default]
    Manual,
    Automatic,
    /// Only in requests: the VM has no setting of its own, and follows the [safety rules](crate::safety). Since feature level 5.
    ByRules,
}

impl FailoverPolicy {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
    pub const fn is_manual(&self) -> bool {
        !matches!(self, Self::Automatic)
    }
}

impl fmt::Display for FailoverPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Manual => "manual",
            Self::Automatic => "automatic",
            Self::ByRules => "default",
        })
    }
}

impl FromStr for FailoverPolicy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [Self::Manual, Self::Automatic, Self::ByRules]
            .into_iter()
            .find(|one| one.to_string() == text)
            .ok_or("give manual, automatic or default")
    }
}

crate::stored_as_text!(FailoverPolicy);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub at: Timestamp,
    pub from: NodeName,
    pub by: FailoverPolicy,
    /// The most seconds of writes that an automatic one to a replica has lost.
    /// For a manual one, the age of the replica, since level 5: the old guest may go on writing after that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u32>,
}

/// Whether this pool of a node is on Ceph or NFS.
pub fn is_shareable(pools: &NodePools, pool: &PoolName) -> bool {
    pools.get(pool).is_some_and(|pool| pool.kind.is_shareable())
}

/// Whether two nodes have the same such pool under this name.
pub fn is_shared([one, other]: [&NodePools; 2], pool: &PoolName) -> bool {
    is_shareable(one, pool) && one.get(pool).map(|pool| &pool.id) == other.get(pool).map(|pool| &pool.id)
}

pub fn unproven(pool: &PoolName) -> String {
    format!("no two hosts have proven that the server of pool {pool} enforces locks")
}

impl VmSpec {
    /// Whether all its disks are on Ceph or NFS, on a node with these pools.
    pub fn is_all_shared(&self, pools: &NodePools) -> bool {
        self.disks().all(|(pool, _)| is_shareable(pools, pool))
    }

    /// One of its pools in which nothing would stop its old guest after a failover.
    pub fn unproven_pool(&self, pools: &NodePools) -> Option<&PoolName> {
        self.disks().map(|(name, _)| name).find(|name| pools.get(*name).is_some_and(|pool| pool.is_unproven))
    }

    /// Why it cannot have its automatic failover with these pools, as the continuation of a sentence that begins with the node's
    /// name. `by_replica` is whether it may do without shared pools.
    pub fn failover_misfit(&self, pools: &NodePools, by_replica: bool) -> Option<String> {
        let is_local = |(name, _): &(&PoolName, _)| {
            !is_shareable(pools, name) && (name.is_default() || name.is_outside() || pools.contains_key(*name))
        };
        if self.failover.is_manual() {
            return None;
        }
        let Some((name, _)) = self.disks().find(is_local) else {
            return self
                .unproven_pool(pools)
                .map(|name| format!("cannot give it automatic failover: {}", unproven(name)));
        };
        let could_replicate = self.disks().all(|(pool, _)| !is_shareable(pools, pool) && !pool.is_outside());
        let off = "waifuctl set --failover manual turns that off";
        if could_replicate && by_replica {
            let what = if self.hardware.any_mac { "cards with any_mac" } else { "devices" };
            let why = format!(
                "cannot cut the VM's {what} off the network, so it can have no automatic failover to a replica"
            );
            return (self.hardware.any_mac || !self.hardware.devices.is_empty()).then(|| format!("{why}; {off}"));
        }
        let other_way = if could_replicate { ", or first a replica (waifuctl replicate)" } else { "" };
        Some(format!(
            "has pool {name} on its own disks, and automatic failover needs all disks of the VM on Ceph or NFS (--pool, or waifuctl \
             disk move){other_way}; {off}"
        ))
    }
}

impl Vm {
    /// Its last failovers after one more.
    pub fn failovers_with(&self, next: Failover) -> Vec<Failover> {
        let last = &self.moves.failovers;
        [&last[last.len().saturating_sub(TRIES - 1)..], &[next]].concat()
    }

    /// Whether only a person may begin its next failover.
    pub fn has_used_its_tries(&self, now: Timestamp) -> bool {
        let is_try = |one: &&Failover| !one.by.is_manual() && now.since(one.at) < TRIES_WITHIN;
        self.moves.failovers.iter().filter(is_try).count() >= TRIES
    }
}
