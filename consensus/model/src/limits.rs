//! The limits of a token with a scope: the bridges, VLANs, devices and forwards that its holder may give to VMs, and a quota for all
//! VMs in the scope. Pure.

use crate::{
    firewall::Outside,
    forward::Grant,
    hardware::{Hardware, VlanSet, Vlans},
    labels::RequiredLabels,
    name::{BridgeName, DeviceName},
    scope::Scope,
    size::ByteSize,
    vm::VmSpec,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    iter::Sum,
};

/// What the holder of a token may use.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenLimits {
    /// The bridges of hosts to which the holder may connect VMs.
    pub bridges: BTreeSet<BridgeName>,
    /// What all VMs in the token's scope may use together.
    pub quota: Quota,
    /// The VLANs that the holder may use on bridges.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub vlans: BTreeMap<BridgeName, VlanSet>,
    /// The devices that the holder may give to VMs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub devices: BTreeSet<DeviceName>,
    /// The ports and floating addresses that the holder may forward.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub forwards: BTreeSet<Grant>,
    /// The most that the holder's new VMs may reach.
    #[serde(skip_serializing_if = "Outside::is_all")]
    pub outside: Outside,
    /// The longest life of those VMs, in seconds from their creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub life: Option<u32>,
    /// With `outside: internet`, those VMs may still reach the others of the scope. Since feature level 5.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reaches_scope: bool,
    /// Whether the holder may back up, browse, restore and undelete the VMs of the scope. Since feature level 5.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backups: bool,
}

impl TokenLimits {
    /// Whether the holder's new VMs may have this as `also_reaches`.
    pub fn lets_reach(&self, scope: &Scope, also: &RequiredLabels) -> bool {
        also.labels().is_empty() || (scope.has(also.labels()) && (self.reaches_scope || self.outside.is_all()))
    }

    /// Limits a new VM that would reach more than the holder's may. Returns whether it did.
    pub fn confine(&self, scope: &Scope, spec: &mut VmSpec) -> bool {
        // Such a VM is refused for its card, which says more.
        if spec.outside >= self.outside || (self.reaches_scope && !spec.hardware.bridges.is_empty()) {
            return false;
        }
        spec.outside = self.outside;
        if self.reaches_scope && spec.also_reaches.labels().is_empty() {
            spec.also_reaches = RequiredLabels::of(scope.labels()).unwrap_or_default();
        }
        true
    }

    /// The same for one that takes its settings from another VM or a backup.
    pub fn confine_copy(&self, scope: &Scope, spec: &mut VmSpec) -> bool {
        if !self.lets_reach(scope, &spec.also_reaches) {
            spec.also_reaches = RequiredLabels::of(scope.labels()).filter(|_| self.reaches_scope).unwrap_or_default();
        }
        self.confine(scope, spec)
    }

    /// The first new network card that a VM would get without permission. Cards that it already has may stay, because
    /// another token was allowed to add them.
    pub fn forbidden_card<'a>(
        &self,
        before: &Hardware,
        after: &'a Hardware,
    ) -> Option<(&'a BridgeName, Option<Vlans>)> {
        let is_allowed = |(bridge, vlans): &(&BridgeName, Option<Vlans>)| match vlans {
            None => self.bridges.contains(*bridge),
            Some(vlans) => self.vlans.get(*bridge).is_some_and(|allowed| vlans.all().first_outside(allowed).is_none()),
        };
        let count =
            |of: &Hardware, card: &(&BridgeName, Option<Vlans>)| of.cards().filter(|other| other == card).count();
        after.cards().find(|card| !is_allowed(card) && count(after, card) > count(before, card))
    }
}

/// What several VMs may use together. A quantity without a value is not limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<ByteSize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<ByteSize>,
}

impl Quota {
    pub fn limits(self) -> impl Iterator<Item = (Quantity, u64)> {
        let limits = [
            (Quantity::Vms, self.vms),
            (Quantity::Cpus, self.cpus),
            (Quantity::Memory, self.memory.map(ByteSize::as_bytes)),
            (Quantity::Disk, self.disk.map(ByteSize::as_bytes)),
        ];
        limits.into_iter().filter_map(|(quantity, limit)| Some((quantity, limit?)))
    }

    /// True if a VM that changes from `before` to `after` uses more of something that is limited.
    pub fn restricts(self, before: Usage, after: Usage) -> bool {
        self.limits().any(|(quantity, _)| after.amount(quantity) > before.amount(quantity))
    }

    /// The first limit that a VM would exceed by changing from `before` to `after`, if the other VMs use `others`.
    /// Using less is always possible, also above the limit.
    pub fn excess(self, others: Usage, before: Usage, after: Usage) -> Option<Excess> {
        self.limits().find_map(|(quantity, limit)| {
            let [others, before, after] = [others, before, after].map(|usage| usage.amount(quantity));
            let used = others.saturating_add(before);
            let wanted = after.checked_sub(before).filter(|more| *more > 0)?;
            (used.saturating_add(wanted) > limit).then_some(Excess { quantity, limit, used, wanted })
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Quantity {
    Vms,
    Cpus,
    /// Bytes of memory.
    Memory,
    Disk,
}

impl Quantity {
    pub fn text(self, amount: u64) -> String {
        match self {
            Self::Vms | Self::Cpus => amount.to_string(),
            Self::Memory | Self::Disk => ByteSize::bytes(amount).to_string(),
        }
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Vms => "vms",
            Self::Cpus => "cpus",
            Self::Memory => "memory",
            Self::Disk => "disk",
        })
    }
}

/// What some VMs use of a quota, whether they run or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    vms: u64,
    cpus: u64,
    memory: ByteSize,
    disk: ByteSize,
}

impl Usage {
    pub fn of(spec: &VmSpec) -> Self {
        Self { vms: 1, cpus: spec.cpus.into(), memory: spec.memory_promised(), disk: spec.disk_promised() }
    }

    /// The same with disks that were detached.
    #[must_use]
    pub fn and_disks(self, size: ByteSize) -> Self {
        Self { disk: self.disk + size, ..self }
    }

    /// The same with the memory and the disks that a replica is allocated on its node.
    #[must_use]
    pub fn and_replica(self, has_one: bool) -> Self {
        if has_one { Self { memory: self.memory + self.memory, disk: self.disk + self.disk, ..self } } else { self }
    }

    const fn amount(self, quantity: Quantity) -> u64 {
        match quantity {
            Quantity::Vms => self.vms,
            Quantity::Cpus => self.cpus,
            Quantity::Memory => self.memory.as_bytes(),
            Quantity::Disk => self.disk.as_bytes(),
        }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(iter: I) -> Self {
        iter.fold(Self::default(), |sum, one| Self {
            vms: sum.vms.saturating_add(one.vms),
            cpus: sum.cpus.saturating_add(one.cpus),
            memory: sum.memory + one.memory,
            disk: sum.disk + one.disk,
        })
    }
}

/// A limit that a command would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excess {
    pub quantity: Quantity,
    pub limit: u64,
    /// How much all VMs use now.
    pub used: u64,
    /// How much more the command needs.
    pub wanted: u64,
}

impl fmt::Display for Excess {
    /// `8 CPUs (6 in use), and this needs 4 more`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [limit, used, wanted] = [self.limit, self.used, self.wanted].map(|amount| self.quantity.text(amount));
        let unit = match self.quantity {
            Quantity::Vms => "VMs",
            Quantity::Cpus => "CPUs",
            Quantity::Memory => "of memory",
            Quantity::Disk => "of disk space",
        };
        write!(f, "{limit} {unit} ({used} in use), and this needs {wanted} more")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cards(words: &[&str]) -> Hardware {
        let split = |word: &&str| {
            word.split_once(':').map_or((word.to_string(), None), |(at, ids)| (at.into(), ids.parse().ok()))
        };
        let (bridges, vlans): (Vec<String>, Vec<_>) = words.iter().map(split).unzip();
        let bridges = bridges.iter().map(|name| name.parse().unwrap()).collect();
        Hardware { bridges, vlans: vlans.into_iter().collect(), ..Hardware::default() }
    }

    #[test]
    fn only_new_cards_need_a_permitted_bridge_and_vlan() {
        let limits: TokenLimits = serde_json::from_str(r#"{"bridges": ["lan"], "vlans": {"dmz": "20-29"}}"#).unwrap();
        let forbidden = |before: &[&str], after: &[&str]| {
            limits.forbidden_card(&cards(before), &cards(after)).map(|(bridge, _)| bridge.to_string())
        };
        assert_eq!(forbidden(&[], &["lan", "lan", "dmz:20+21-29"]), None);
        assert_eq!(forbidden(&["dmz"], &["lan", "dmz"]), None);
        assert_eq!(forbidden(&["dmz"], &["dmz", "dmz"]).as_deref(), Some("dmz"));
        assert_eq!(forbidden(&["dmz"], &["wan"]).as_deref(), Some("wan"));
        for (before, after) in [("lan", "lan:20"), ("dmz:20", "dmz"), ("dmz:20", "dmz:20+30")] {
            assert!(forbidden(&[before], &[after]).is_some(), "{after}");
        }
    }

    #[test]
    fn quota_refuses_growth_only() {
        let quota = Quota { cpus: Some(8), memory: Some(ByteSize::gib(4)), ..Quota::default() };
        let usage = |cpus, gib| Usage { vms: 1, cpus, memory: ByteSize::gib(gib), disk: ByteSize::ZERO };
        let none = Usage::default();
        assert_eq!(quota.excess(usage(6, 1), none, usage(2, 3)), None);
        let excess = quota.excess(usage(6, 1), none, usage(4, 1)).unwrap();
        assert_eq!(excess.to_string(), "8 CPUs (6 in use), and this needs 4 more");
        let excess = quota.excess(usage(1, 3), usage(1, 1), usage(1, 2)).unwrap();
        assert_eq!(excess.to_string(), "4 GiB of memory (4 GiB in use), and this needs 1 GiB more");
        assert_eq!(quota.excess(usage(20, 20), usage(4, 4), usage(3, 4)), None);
        assert!(!quota.restricts(usage(4, 4), usage(3, 4)) && quota.restricts(usage(3, 4), usage(4, 4)));
    }
}
