//! The settings of the cluster and of its nodes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{cluster_settings, hardware::TimeZone};

/// The settings of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSettings {
    /// The zone of schedules with a time of day. It is that of the first node, unless it was set.
    #[schema(value_type = String)]
    pub time_zone: TimeZone,
    /// What a node gets when it joins.
    pub overcommit: Overcommit,
    /// The seconds for which a replica's node must be lost before another node gets the replica. Nodes of 0.4 omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heal_after: Option<u32>,
    /// Whether VMs have IPv6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ipv6: bool,
}

/// How a node promises more than it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Overcommit {
    /// Whether memory counts only for the VMs that should run. A start that does not fit is then refused.
    pub running_only: bool,
    /// The disks in a pool may add up to so many times its capacity.
    pub disk: u32,
}

impl From<cluster_settings::Overcommit> for Overcommit {
    fn from(cluster_settings::Overcommit { running_only, disk }: cluster_settings::Overcommit) -> Self {
        Self { running_only, disk }
    }
}

/// A change of settings. What is absent stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingsUpdate {
    /// A name such as `Europe/Berlin`; only for the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub time_zone: Option<TimeZone>,
    /// Whether memory counts only for the VMs that should run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_only: Option<bool>,
    /// The disks in a pool may add up to so many times its capacity: 1 to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overcommit_disk: Option<u32>,
    /// The seconds for which a replica's node must be lost before another node gets the replica; only for the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heal_after: Option<u32>,
    /// Whether VMs have IPv6; only for the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<bool>,
}
