//! The settings of the cluster and of its nodes.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{hardware::TimeZone, labels::Labels, name::NodeName};

/// The settings of the cluster. Nodes follow its `count_memory` and `overcommit_disk`, unless they have other values.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterSpec {
    /// The zone of schedules with a time of day, such as `Europe/Berlin`. At first it is that of the first node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub time_zone: Option<TimeZone>,
    /// With `running`, stopped VMs take no memory, and a start that does not fit is refused. The default is `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count_memory: Option<CountMemory>,
    /// The disks in a pool may add up to so many times its capacity: 1 (the default) to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overcommit_disk: Option<u32>,
    /// How long a replica's node must be lost before another node gets the replica: `30s` to `30d`. The default is `10m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heal_after: Option<String>,
    /// Whether VMs have IPv6. At first they do if the first host had a global address and a default route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<bool>,
}

impl Kind for ClusterSpec {
    const INFO: Info =
        Info { kept: &["time_zone", "ipv6"], is_swept: false, is_given: true, ..Info::new("cluster", "Cluster", &[]) };
}

/// The settings of a node that has joined the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeSpec {
    /// Its name.
    #[schema(value_type = String)]
    pub name: NodeName,
    /// All its labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// Whose memory counts on it. The default is the cluster's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count_memory: Option<CountMemory>,
    /// The disks in its pools may add up to so many times their capacity. The default is the cluster's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overcommit_disk: Option<u32>,
    /// Whether it gets no new VMs. An evacuation does not count here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordoned: Option<bool>,
}

impl Kind for NodeSpec {
    const INFO: Info = Info {
        kept: &["cordoned"],
        refers: &[("cluster", "")],
        is_swept: false,
        is_given: true,
        ..Info::new("node", "Nodes", &["name"])
    };

    fn name(&self) -> String {
        self.name.to_string()
    }
}

/// The VMs whose memory counts as allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CountMemory {
    All,
    Running,
}
