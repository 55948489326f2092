//! Safety rules, which give VMs with some labels a replica and automatic failover. Since feature level 5.
//!
//! A VM's record has the values that are in force, so nothing else reads the rules. [`Origins`] says which of them a rule has
//! given, and [`Wanted`] what they should be. The VM's node proposes [`SafetyCommand::Follow`] while the two differ.

use crate::{
    failover::FailoverPolicy,
    ids::{Generation, VmId},
    labels::Labels,
    lease::MaxLoss,
    replica::Replica,
    size::ByteSize,
    storage::NodePools,
    time::Timestamp,
    vm::{Vm, VmSpec},
};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive, time::Duration};

/// The seconds for which a replica's node must be lost before another node gets the replica, unless the cluster has a setting.
pub const HEAL_AFTER: u32 = 600;
/// Nodes take half a minute to agree that another one is lost.
pub const HEAL_AFTER_RANGE: RangeInclusive<u32> = 30..=30 * 86_400;
/// How long a replica stays when no rule asks for it any more.
pub const KEPT_FOR: Duration = Duration::from_hours(24);
/// All rules are in one record.
pub const RULES_MAX: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SafetyRule {
    /// It covers the VMs that have all of these. They identify the rule.
    pub labels: Labels,
    /// The seconds between two rounds of a replica.
    pub replica: Option<u32>,
    pub is_automatic: bool,
    pub max_loss: MaxLoss,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SafetyCommand {
    /// Adds a rule, or replaces that with the same labels.
    SetRule(SafetyRule),
    DeleteRule(Labels),
    /// A person leaves the replica of a VM to the rules. If none asks for one, it is deleted.
    ResetReplica {
        vm: VmId,
        expect: Option<Generation>,
    },
    /// By the owner: gives the VM what is [`Wanted`].
    Follow(Box<Follow>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follow {
    pub vm: VmId,
    pub place: Option<Place>,
    /// Why the owner finds no node for a replica, or could not fail over in a shared pool.
    pub obstacle: Option<String>,
}

impl Follow {
    pub const fn of(vm: VmId) -> Self {
        Self { vm, place: None, obstacle: None }
    }
}

/// The node for a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// A new one, or the present one if its node has returned.
    pub replica: Replica,
    /// The memory that was allocated on that node when it was chosen. With more, other owners have chosen it at the same moment.
    pub beside_at_most: ByteSize,
}

impl SafetyCommand {
    pub const fn verb(&self) -> &'static str {
        match self {
            Self::SetRule(_) => "set_safety_rule",
            Self::DeleteRule(_) => "delete_safety_rule",
            Self::ResetReplica { .. } => "replicate_vm",
            Self::Follow(_) => "keep_vm_safe",
        }
    }
}

/// Where the replica, the failover and the `max_loss` of a VM come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Origins {
    pub replica: ReplicaOrigin,
    pub failover: Origin,
    /// It is never [`Origin::Off`].
    pub max_loss: Origin,
    /// `waifuctl run` has created the VM.
    pub is_job: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Origin {
    /// A person has set the value, unless it is the default. Records from before there were rules mean this too.
    #[default]
    Own,
    /// A person has chosen the default, so rules do not change it.
    Off,
    Rule,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ReplicaOrigin {
    /// If the VM has a replica, a person has asked for it.
    #[default]
    Own,
    /// A person has asked for one with this interval, and the VM has lost it since.
    Awaited(u32),
    Off,
    Rule,
    /// No rule has asked for it since then.
    Ended(Timestamp),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Own => "own",
            Self::Off => "off",
            Self::Rule => "rule",
        })
    }
}

impl Origins {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What was switched off for one VM does not hold for its copy.
    #[must_use]
    pub fn of_copy(self) -> Self {
        let failover = if self.failover == Origin::Off { Origin::Own } else { self.failover };
        Self { failover, max_loss: self.max_loss, ..Self::default() }
    }
}

impl ReplicaOrigin {
    pub const fn is_rule(self) -> bool {
        matches!(self, Self::Rule | Self::Ended(_))
    }
}

/// What a person has set for one VM. None leaves it to the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Own {
    /// The seconds between two rounds, or no replica.
    pub replica: Option<Option<u32>>,
    pub is_automatic: Option<bool>,
    pub max_loss: Option<MaxLoss>,
}

impl VmSpec {
    /// Takes the failover that a person has named.
    pub fn set_failover(&mut self, wanted: FailoverPolicy) {
        if wanted != FailoverPolicy::ByRules {
            (self.failover, self.origins.failover) = (wanted, Origin::Own);
        } else if self.origins.failover != Origin::Rule {
            (self.failover, self.origins.failover) = (FailoverPolicy::Manual, Origin::Own);
        }
    }

    /// The same for `max_loss`, whose default leaves it to the rules.
    pub fn set_max_loss(&mut self, wanted: MaxLoss) {
        if wanted.get().is_some() || self.origins.max_loss != Origin::Rule {
            (self.max_loss, self.origins.max_loss) = (wanted, Origin::Own);
        }
    }
}

impl Vm {
    /// Whether rules and backup schedules by label leave it out. A person keeps the VM of a job by ending its expiry.
    pub const fn is_job(&self) -> bool {
        self.spec.origins.is_job && self.expiry.is_some()
    }

    pub fn own_safety(&self) -> Own {
        let VmSpec { origins, failover, max_loss, .. } = self.spec;
        let present = self.moves.replica.as_ref().map(|replica| replica.every);
        Own {
            replica: match origins.replica {
                ReplicaOrigin::Own => present.map(Some),
                ReplicaOrigin::Awaited(every) => Some(present.or(Some(every))),
                ReplicaOrigin::Off => Some(present),
                ReplicaOrigin::Rule | ReplicaOrigin::Ended(_) => None,
            },
            is_automatic: match origins.failover {
                Origin::Own => (!failover.is_manual()).then_some(true),
                Origin::Off => Some(!failover.is_manual()),
                Origin::Rule => None,
            },
            max_loss: Some(max_loss).filter(|most| origins.max_loss != Origin::Rule && most.get().is_some()),
        }
    }

    /// Its origins for a record without its replica. They remember that a person has asked for one.
    pub fn origins_without_replica(&self) -> Origins {
        let origins = Origins { is_job: self.is_job(), ..self.spec.origins };
        match self.own_safety().replica {
            Some(Some(every)) => Origins { replica: ReplicaOrigin::Awaited(every), ..origins },
            _ => origins,
        }
    }
}

/// What a VM should have: what a person has set for it, or else the strictest that its rules ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// The seconds between two rounds. None if it needs no replica.
    pub replica: Option<u32>,
    pub is_automatic: bool,
    pub max_loss: MaxLoss,
    pub is_all_shared: bool,
}

impl Wanted {
    /// `pools` are those of the VM's node.
    pub fn of(vm: &Vm, rules: &[SafetyRule], pools: &NodePools) -> Self {
        let rules = || rules.iter().filter(|rule| !vm.is_job() && vm.spec.labels.contains_all(&rule.labels));
        let own = vm.own_safety();
        let is_all_shared = vm.spec.is_all_shared(pools);
        let replica = own.replica.unwrap_or_else(|| rules().filter_map(|rule| rule.replica).min());
        // A person who wants no replica wants no failover to one either.
        let can_fail_over = is_all_shared || own.replica != Some(None);
        let least_loss =
            || rules().map(|rule| rule.max_loss).filter(|most| most.get().is_some()).min_by_key(|most| most.get());
        Self {
            replica: replica.filter(|_| !is_all_shared),
            is_automatic: own.is_automatic.unwrap_or_else(|| can_fail_over && rules().any(|rule| rule.is_automatic)),
            max_loss: own.max_loss.or_else(least_loss).unwrap_or_default(),
            is_all_shared,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{expiry::Life, vm::samples};

    fn rule(labels: &str, replica: Option<u32>, is_automatic: bool, max_loss: &str) -> SafetyRule {
        let (labels, max_loss) = (serde_json::from_str(labels).unwrap(), max_loss.parse().unwrap());
        SafetyRule { labels, replica, is_automatic, max_loss }
    }

    fn wanted(change: impl FnOnce(&mut Vm)) -> String {
        let rules = [
            rule("{}", Some(60), true, "5m"),
            rule(r#"{"env":"prod"}"#, Some(10), false, "1m"),
            rule(r#"{"env":"prod","tier":"db"}"#, Some(3600), false, ""),
        ];
        let mut vm = samples::vm();
        change(&mut vm);
        let Wanted { replica, is_automatic, max_loss, .. } = Wanted::of(&vm, &rules, &NodePools::default());
        format!("{replica:?} {is_automatic} {max_loss}")
    }

    #[test]
    fn shorter_interval_and_loss_win_among_rules() {
        assert_eq!(wanted(|_| ()), "Some(60) true 5m");
        let labels = serde_json::from_str(r#"{"env":"prod","tier":"db"}"#).unwrap();
        assert_eq!(wanted(|vm| vm.spec.labels = labels), "Some(10) true 1m");
    }

    #[test]
    fn what_a_person_has_set_wins_over_rules() {
        assert_eq!(wanted(|vm| vm.spec.origins.replica = ReplicaOrigin::Awaited(900)), "Some(900) true 5m");
        assert_eq!(wanted(|vm| vm.spec.origins.replica = ReplicaOrigin::Off), "None false 5m");
        assert_eq!(wanted(|vm| vm.spec.origins.failover = Origin::Off), "Some(60) false 5m");
        assert_eq!(wanted(|vm| vm.spec.set_max_loss("1h".parse().unwrap())), "Some(60) true 1h");
    }

    #[test]
    fn job_is_left_out_while_it_expires() {
        let job = |life: Life| {
            wanted(|vm| {
                vm.spec.origins.is_job = true;
                vm.expiry = life.expiry(Timestamp(0), None);
            })
        };
        assert_eq!([job(Life::Seconds(60)), job(Life::Unlimited)], ["None false ", "Some(60) true 5m"]);
    }
}
