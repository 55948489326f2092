//! How safe each VM is, and where its replica and its failover come from.

use crate::{backup::BackupStatus, time::Time, vm::Vm};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    failover::FailoverPolicy,
    ids::VmId,
    lease::MaxLoss,
    name::{NodeName, VmName},
    safety::Own,
};

/// The value of `replica_every` and of `failover` that leaves them to the safety rules.
pub const DEFAULT: &str = "default";

/// What would become of a VM if its node died now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmSafety {
    /// The VM.
    #[schema(value_type = String)]
    pub vm: VmName,
    /// Its id.
    #[schema(value_type = String)]
    pub id: VmId,
    /// Its node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// Whether it has what its rules, its settings and its backup schedules ask for.
    pub state: SafetyState,
    /// The newest copy of its disks that would be left. Absent if there is none, so that all would be lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives_in: Option<Survivor>,
    /// The moment that this copy has; later writes would be lost. Absent on Ceph or NFS, where none are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses_since: Option<Time>,
    /// The node that would start it, from its replica or from a shared pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub starts_on: Option<NodeName>,
    /// Whether that node would do so by itself. Otherwise it waits for `waifuctl failover`.
    pub automatic: bool,
    /// Whether the cluster would have no quorum without its node. Nothing then starts it before `waifud recover`.
    pub loses_quorum: bool,
    /// Its newest backup, and the checks of its backups.
    pub backup: BackupStatus,
    /// What it lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The one thing that a person should do. Absent while the cluster does it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_do: Option<String>,
}

/// Whether a VM has what was asked for: `safe`; `healing` while the cluster mends what it lacks; `short` if that needs a person;
/// `none` if nothing is asked for, and it is not on Ceph or NFS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SafetyState {
    Safe,
    Healing,
    Short,
    None,
}

impl fmt::Display for SafetyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Safe => "safe",
            Self::Healing => "healing",
            Self::Short => "short",
            Self::None => "none",
        })
    }
}

impl FromStr for SafetyState {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let all = [Self::Safe, Self::Healing, Self::Short, Self::None];
        all.into_iter().find(|state| state.to_string() == text).ok_or("give safe, healing, short or none")
    }
}

/// Where the disks of a VM outlive its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Survivor {
    Ceph,
    Nfs,
    Replica,
    Backup,
}

/// Which values of a VM are not simply its own. The names are those of a document: `replica_every`, `failover` and `max_loss`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Origins {
    /// A safety rule has given these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by_rule: Vec<String>,
    /// A person has switched these off, whatever the rules say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub off: Vec<String>,
    /// The seconds between the rounds of a replica that a person has asked for, while the VM waits for a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_replica: Option<u32>,
    /// When its replica is deleted, because no rule asks for it any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_ends_at: Option<Time>,
    /// Why the cluster cannot give it the replica or the failover that was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmet: Option<String>,
}

impl Origins {
    pub const REPLICA: &str = "replica_every";
    pub const FAILOVER: &str = "failover";
    pub const MAX_LOSS: &str = "max_loss";
}

impl Vm {
    /// Whether a safety rule has given it the value of this field.
    pub fn is_by_rule(&self, field: &str) -> bool {
        self.status.origins.iter().flat_map(|origins| &origins.by_rule).any(|name| name == field)
    }

    /// What a person has set for this VM.
    pub fn own_safety(&self) -> Own {
        let origins = self.status.origins.clone().unwrap_or_default();
        let is_own = |field: &str, is_set: bool| {
            origins.off.iter().any(|name| name == field) || (is_set && !self.is_by_rule(field))
        };
        let every = self.status.replica.as_ref().map(|replica| replica.every).or(origins.awaited_replica);
        let is_automatic = self.failover == FailoverPolicy::Automatic;
        Own {
            replica: is_own(Origins::REPLICA, every.is_some()).then_some(every),
            is_automatic: is_own(Origins::FAILOVER, is_automatic).then_some(is_automatic),
            max_loss: is_own(Origins::MAX_LOSS, self.max_loss != MaxLoss::default()).then_some(self.max_loss),
        }
    }

    /// Its `failover` as a request would set it.
    pub fn own_failover(&self) -> FailoverPolicy {
        self.own_safety().is_automatic.map_or(FailoverPolicy::ByRules, |_| self.failover)
    }
}

/// The query of `DELETE /vms/{name}/replica`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EndReplicaQuery {
    /// Leave the replica to the safety rules: it stays if one asks for it. Without this, no rule gives the VM another one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub default: bool,
}
