//! A node in the replicated state.

use crate::{
    digest::Fingerprint,
    hardware::{CpuFeatures, CpuModel, MachineType},
    host::Host,
    ids::NodeId,
    labels::Labels,
    mesh::MeshEnd,
    migration::Evacuation,
    name::{BridgeName, NodeName},
    size::ByteSize,
    storage::NodePools,
    time::Timestamp,
};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{fmt, net::SocketAddr};

/// A member of the cluster. Other nodes accept only certificates of members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    /// Its name; unique.
    pub name: NodeName,
    /// The UDP address where peers reach it.
    pub advertise: SocketAddr,
    /// The key its certificate must carry.
    pub fingerprint: Fingerprint,
    /// For filters and placement.
    pub labels: Labels,
    /// No new VMs are placed here; existing VMs keep running.
    pub cordoned: bool,
    pub capacity: Capacity,
    /// The subnet from which its new VMs get their addresses; unique, inside the cluster's CIDR.
    pub subnet: Ipv4Net,
    /// Its endpoint in the mesh; none until the node has reported it.
    pub mesh: Option<MeshEnd>,
    /// When it joined, in log time.
    pub joined_at: Timestamp,
    /// What its guests can be given; none until the node has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    /// Its pools, as it last reported them.
    #[serde(default, skip_serializing_if = "NodePools::is_empty")]
    pub pools: NodePools,
    /// Set while it moves its VMs away, and afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuation: Option<Evacuation>,
    #[serde(default, skip_serializing_if = "Host::is_empty")]
    pub host: Host,
}

impl Node {
    pub const fn is_witness(&self) -> bool {
        self.capacity.is_witness()
    }

    /// The same node with all the disk space that it may promise, as if it had that.
    #[must_use]
    pub fn inflated(mut self) -> Self {
        let overcommit = self.host.overcommit;
        self.capacity.disk = overcommit.of_disk(self.capacity.disk);
        self.pools.values_mut().for_each(|pool| pool.capacity = overcommit.of_disk(pool.capacity));
        self.host.overcommit.disk = 1;
        self
    }
}

/// The CPU model and machine type that a node can give to guests. VMs get what all nodes have, so that they can move.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Platform {
    /// The highest baseline that its CPU has, with its mitigations, or `host` if it has none. None if guests are
    /// emulated, because that does not depend on the CPU.
    pub cpu_model: Option<CpuModel>,
    pub machine: MachineType,
    /// What its CPU can add to that baseline.
    #[serde(default, skip_serializing_if = "crate::settings::is_blank")]
    pub cpu_features: CpuFeatures,
}

impl Platform {
    /// What all nodes have in common that have reported it.
    pub fn common(nodes: &[Node]) -> Self {
        let reported = || nodes.iter().filter_map(|node| node.platform.as_ref());
        let mut cpus = reported().filter_map(|platform| platform.cpu_model.as_ref());
        let cpu_model = cpus.next().and_then(|first| cpus.try_fold(first.clone(), |common, cpu| common.common(cpu)));
        let features =
            reported().filter(|platform| platform.cpu_model.is_some()).map(|platform| platform.cpu_features.clone());
        Self {
            cpu_model,
            machine: MachineType(reported().filter_map(|platform| platform.machine.0).min()),
            cpu_features: features.reduce(|all, one| all.intersection(&one).cloned().collect()).unwrap_or_default(),
        }
    }

    /// The parts of a baseline and its additions that this node's CPU lacks.
    pub fn lacks<'a>(&self, model: &CpuModel, features: &'a CpuFeatures) -> Vec<&'a str> {
        let Some((has, baseline)) = self.cpu_model.as_ref().zip(model.baseline()) else { return Vec::new() };
        let mut missing = Vec::from_iter((has.baseline() < Some(baseline)).then(|| baseline.name()));
        missing.extend(model.mitigations().filter(|wanted| has.mitigations().all(|name| name != *wanted)));
        let features = features.iter().filter(|wanted| !self.cpu_features.contains(*wanted)).map(String::as_str);
        [missing, features.collect()].concat()
    }
}

/// A node's capacity, which placement uses.
///
/// These are totals for all VMs, not what is free at the moment. They already leave out the node's own share and
/// include over-commitment: memory less 1 GiB for the host, and CPU threads times four, unless the node's
/// configuration sets lower limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// Virtual CPUs that can be allocated in total.
    pub cpus: u32,
    /// Hardware threads: no single VM can have more CPUs than this.
    pub threads: u32,
    /// Memory that can be allocated in total.
    pub memory: ByteSize,
    /// Space in the default pool that can be allocated in total.
    pub disk: ByteSize,
    pub arch: Arch,
    /// True if guests run with hardware virtualization, false if they are emulated.
    pub kvm: bool,
    /// Host bridges that VMs may use, as configured on the node.
    pub bridges: Vec<BridgeName>,
}

impl Capacity {
    pub const fn of_witness(arch: Arch) -> Self {
        Self {
            cpus: 0,
            threads: 0,
            memory: ByteSize::ZERO,
            disk: ByteSize::ZERO,
            arch,
            kvm: false,
            bridges: Vec::new(),
        }
    }

    /// A *witness* only votes, and is always cordoned. All other nodes are *hosts*.
    pub const fn is_witness(&self) -> bool {
        self.threads == 0
    }
}

/// An instruction set, in QEMU's and libvirt's spelling.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Arch {
    #[serde(rename = "x86_64")]
    X86_64,
    Aarch64,
}

impl fmt::Display for Arch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        })
    }
}
