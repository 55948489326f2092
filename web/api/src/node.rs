//! Nodes in the API.

use crate::{schema, time::Time};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{fmt, net::SocketAddr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    digest::Fingerprint,
    hardware::{CpuFeatures, CpuModel, MachineType},
    ids::NodeId,
    labels::{LabelPatch, Labels},
    name::{BridgeName, NodeName, PoolName},
    node::Arch,
    size::ByteSize,
};

/// A node, with its configuration and observed state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// Its name.
    #[schema(value_type = String)]
    pub name: NodeName,
    /// Its id.
    #[schema(value_type = String)]
    pub id: NodeId,
    /// The UDP address at which the other nodes reach it.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// SHA-256 of its public key, by which the other nodes recognise it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub fingerprint: Option<Fingerprint>,
    /// True while the answering node receives messages from it.
    pub alive: bool,
    /// Since when it has been alive or silent, as known to the answering node.
    pub since: Option<Time>,
    /// True while no new VMs are placed on it.
    pub cordoned: bool,
    /// True from its evacuation until it is restored or uncordoned. It moves its VMs away meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub evacuated: bool,
    /// True if it only votes. It is cordoned, and has no capacity.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Its role in the consensus.
    pub role: NodeRole,
    /// The total capacity that it can allocate to VMs.
    pub capacity: Resources,
    /// The capacity that is allocated to VMs.
    pub reserved: Resources,
    /// How it promises more than its capacity; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overcommit: Option<crate::settings::Overcommit>,
    /// CPU threads of the machine: no VM may have more.
    pub threads: u32,
    /// How many VMs are placed on it.
    pub vms: u32,
    /// How many of them its evacuation was asked to leave there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vms_staying: Option<u32>,
    /// The subnet from which its VMs get their addresses.
    #[schema(value_type = String)]
    pub subnet: Ipv4Net,
    /// True if guests use hardware virtualisation, false if they are emulated.
    pub kvm: bool,
    /// Instruction set.
    #[schema(value_type = schema::Arch)]
    pub arch: Arch,
    /// The highest CPU baseline that its guests can have, with mitigations of CPU flaws, or `host` if it has none.
    /// Absent if guests are emulated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub cpu_model: Option<CpuModel>,
    /// The features that it can add to that baseline, separated by commas.
    #[serde(default, skip_serializing_if = "waifud_model::settings::is_blank")]
    #[schema(value_type = String)]
    pub cpu_features: CpuFeatures,
    /// The newest machine type of its QEMU.
    #[serde(default, skip_serializing_if = "MachineType::is_newest")]
    #[schema(value_type = String)]
    pub machine: MachineType,
    /// Host bridges to which its VMs may be connected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub bridges: Vec<BridgeName>,
    /// What it really used in the last half minute. Absent while it is silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<crate::usage::NodeUsage>,
    /// The updates of its host's packages. Absent while it is silent, without systemd and apt, and for a token with a scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<crate::updates::Updates>,
    /// The URL of its panel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub panel: Option<String>,
    /// Its pools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<Pool>,
    /// Its devices that have names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<crate::device::Device>,
    /// Labels, for filters.
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    pub labels: Labels,
    /// The version of waifud it runs, if known.
    pub version: Option<String>,
    /// The version to which it must be upgraded. Present if the cluster uses features that the node's version does not
    /// support, so it takes no part in changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_version: Option<String>,
    /// When it joined.
    pub joined_at: Time,
}

/// A pool of a node. Sizes are in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pool {
    /// Its name.
    #[schema(value_type = String)]
    pub name: PoolName,
    /// `dir`, `zfs` or `rbd`; `unknown` if its node could never use it. Newer servers may add values.
    pub kind: String,
    /// For a pool of the cluster, its kind and place, such as `nfs 192.168.1.5:/vms`. A token with a scope does not see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// `ok`, `degraded`, `low`, `full` or `unavailable`; `unknown` while its node is silent. Newer servers may add values.
    pub health: String,
    /// What can be allocated to disks.
    #[schema(value_type = u64)]
    pub capacity: ByteSize,
    /// What is allocated.
    #[schema(value_type = u64)]
    pub allocated: ByteSize,
    /// Its size, if it is available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub size: Option<ByteSize>,
    /// What can still be written, if it is available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub free: Option<ByteSize>,
}

/// CPUs, memory and disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Resources {
    /// Virtual CPUs.
    pub cpus: u32,
    /// Memory, in bytes.
    #[schema(value_type = u64)]
    pub memory: ByteSize,
    /// Disk, in bytes.
    #[schema(value_type = u64)]
    pub disk: ByteSize,
}

/// A node's role in the consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// The leader, which is also a voter.
    Leader,
    /// A voter.
    Voter,
    /// A node that replicates the state but has no vote.
    Learner,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Leader => "leader",
            Self::Voter => "voter",
            Self::Learner => "learner",
        })
    }
}

/// The body of `PATCH /nodes/{name}`, a JSON merge patch (RFC 7396): missing fields stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeUpdate {
    /// Labels to add or change. `null` removes a label.
    #[serde(default, skip_serializing_if = "LabelPatch::is_empty")]
    #[schema(value_type = std::collections::BTreeMap<String, Option<String>>)]
    pub labels: LabelPatch,
}

/// The query of `DELETE /nodes/{name}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NodeRemoveQuery {
    /// Remove the node even if VMs are placed on it. They are lost with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Only check whether the node could be removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}
