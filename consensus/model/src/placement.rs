//! Chooses a node for a new VM and explains why the others were rejected. Pure: the caller passes in what is known of
//! each node.
//!
//! Filters come first (alive, not cordoned, right architecture and labels, enough capacity), then scores (memory and
//! CPUs left after placement, template already present, few VMs of the same group). The order of the candidates does
//! not affect the decision. The decision is a proposal: apply checks the capacity again when it commits.

mod headroom;
mod rejection;

pub use headroom::default_memory_max;
pub use rejection::{NodeRejection, PlacementError, Shortage};

use crate::{
    hardware::{Baseline, CpuModel, MachineType},
    ids::NodeId,
    labels::{Label, Labels, RequiredLabels},
    name::{BridgeName, NodeName, PoolName},
    node::{Arch, Capacity, Platform},
    reject::Resource,
    size::ByteSize,
    vm::VmSpec,
};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// A template that need not be fetched is worth this share (of 1000) of the most unallocated memory on any node. This
/// decides between nodes with similar memory, but does not fill one node while others are idle.
const TEMPLATE_HERE: i64 = 300;

/// Memory runs out before CPUs do, because CPUs are over-committed four times.
const MEMORY_WEIGHT: i64 = 2;

/// The subnet outweighs the template, memory and CPUs together.
const SUBNET_HERE: i64 = 5_000;
/// One VM of the same group outweighs all other scores together, so that groups spread while they can.
const GROUP_MEMBER: i64 = 10_000;

/// The memory that QEMU itself needs for a VM, in addition to the guest's memory: 50 to 100 MiB.
pub const QEMU_MEMORY: ByteSize = ByteSize::mib(80);
/// It follows the name of a node.
pub const NO_LIBVIRT: &str = "cannot reach its libvirt; see waifuctl doctor";
const AT_RISK: &str = "has the VM's pool on a failing drive or a degraded array; see waifuctl node disks";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub cpus: u32,
    pub memory: ByteSize,
    pub disk: ByteSize,
    /// The image's instruction set, if it is known.
    pub arch: Option<Arch>,
    /// The least CPU that the VM needs, if that is known.
    pub cpu: Option<Baseline>,
    pub machine: MachineType,
    /// Use only this node.
    pub pin: Option<NodeName>,
    /// The node whose subnet has the VM's chosen address. Laptops and routers send to that node.
    pub subnet_of: Option<NodeId>,
    /// The node must have all of these.
    pub node_labels: RequiredLabels,
    /// The node must offer all of these host bridges to VMs.
    pub bridges: Vec<BridgeName>,
}

impl Request {
    /// What a VM with this specification needs of any node.
    pub fn of(spec: &VmSpec) -> Self {
        Self {
            cpus: spec.cpus,
            memory: spec.memory_promised(),
            disk: spec.allocated_in(&PoolName::default()),
            arch: None,
            cpu: spec.hardware.cpu_model.baseline(),
            machine: spec.hardware.machine,
            pin: None,
            subnet_of: None,
            node_labels: spec.node_labels.clone(),
            bridges: spec.hardware.bridges.clone(),
        }
    }
}

/// The label of the VMs from which this one is kept apart. They are its group, also if they are not spread themselves.
pub fn group(spec: &VmSpec) -> Option<Label> {
    spec.labels.get(&spec.spread).map(|value| Label { key: spec.spread.clone(), value: value.to_owned() })
}

pub fn is_in_group(labels: &Labels, group: &Label) -> bool {
    labels.get(&group.key) == Some(&group.value)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Reserved {
    pub cpus: u64,
    pub memory: ByteSize,
    pub disk: ByteSize,
    pub vms: u32,
}

impl Reserved {
    /// The sum with one more VM.
    #[must_use]
    pub fn and(self, cpus: u32, memory: ByteSize, disk: ByteSize) -> Self {
        Self {
            cpus: self.cpus.saturating_add(u64::from(cpus)),
            memory: self.memory + memory,
            disk: self.disk + disk,
            vms: self.vms.saturating_add(1),
        }
    }

    /// The same with the memory that QEMU itself needs.
    #[must_use]
    pub fn with_qemu(self) -> Self {
        let qemu = ByteSize::bytes(QEMU_MEMORY.as_bytes().saturating_mul(self.vms.into()));
        Self { memory: self.memory + qemu, ..self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub id: NodeId,
    pub name: NodeName,
    /// Whether its peers receive heartbeats from it.
    pub alive: bool,
    /// Without, it gets only a VM that fits nowhere else.
    pub has_libvirt: bool,
    /// Whether it emulates its guests, unlike another node. It too gets only a VM that fits nowhere else.
    pub lacks_kvm: bool,
    /// Whether one of the VM's pools is on a failing drive or a degraded array there. The same holds.
    pub is_at_risk: bool,
    /// Why its libvirt cannot start the guest, if it was asked.
    pub refusal: Option<String>,
    pub cordoned: bool,
    /// See [`Overcommit::running_only`](crate::cluster_settings::Overcommit::running_only).
    pub running_only: bool,
    pub capacity: Capacity,
    /// The CPU model and the machine type that it can provide, if they are known.
    pub platform: Platform,
    /// How much of its capacity is allocated.
    pub reserved: Reserved,
    /// More memory of its VMs, which only decides between the nodes that fit. So stopped VMs spread where they are not counted.
    pub uncounted: ByteSize,
    pub labels: Labels,
    pub has_template: bool,
    /// Number of its VMs that belong to the request's group.
    pub group_count: u32,
    /// Why it lacks the pools, devices or VLANs of the VM, or an address for it.
    pub misfit: Option<String>,
}

impl Candidate {
    pub fn note(&self) -> Option<String> {
        let why = match self {
            Self { is_at_risk: true, .. } => AT_RISK,
            Self { lacks_kvm: true, .. } => "has no KVM, so the guest is emulated and many times slower",
            _ => return None,
        };
        Some(format!("{} {why}", self.name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub node: NodeId,
    pub name: NodeName,
    /// Why it was chosen, for display: "most free memory of 3 nodes".
    pub reason: String,
    /// What the user should know about that node.
    pub notes: Vec<String>,
    /// Whether another node is just as good.
    pub is_tie: bool,
    /// The nodes that could not take the VM, by name.
    pub rejected: Vec<(NodeName, NodeRejection)>,
}

/// The resources that a node lacks for one more VM; empty if it fits. Apply uses the same function.
pub fn shortages(
    capacity: &Capacity,
    reserved: &Reserved,
    cpus: u32,
    memory: ByteSize,
    disk: ByteSize,
) -> Vec<Shortage> {
    let checks = [
        (Resource::Cpus, u64::from(capacity.cpus), reserved.cpus, u64::from(cpus)),
        (Resource::Memory, capacity.memory.as_bytes(), reserved.memory.as_bytes(), memory.as_bytes()),
        (Resource::Disk, capacity.disk.as_bytes(), reserved.disk.as_bytes(), disk.as_bytes()),
    ];
    let short = |(resource, has, taken, wanted): (Resource, u64, u64, u64)| {
        let free = has.saturating_sub(taken);
        (wanted > free).then_some(Shortage { resource, wanted, free, running_only: false })
    };
    checks.into_iter().filter_map(short).collect()
}

/// Chooses a node. If none can take the VM, the error has the reason for each.
pub fn place(request: &Request, candidates: &[Candidate]) -> Result<Decision, PlacementError> {
    if candidates.is_empty() {
        return Err(PlacementError::NoNodes);
    }
    if let Some(pin) = &request.pin
        && !candidates.iter().any(|c| c.name == *pin)
    {
        return Err(PlacementError::NoSuchNode(pin.clone()));
    }
    let (mut fit, mut rejected) = (Vec::new(), Vec::new());
    for candidate in candidates {
        match obstacles(request, candidate).into_iter().next() {
            None => fit.push(candidate),
            Some(why) => rejected.push((candidate.name.clone(), why)),
        }
    }
    let mut avoid = |is_worse: fn(&Candidate) -> bool, why: &str| {
        let has_better = fit.iter().any(|candidate| !is_worse(candidate));
        let avoided = fit.extract_if(.., |candidate| has_better && is_worse(candidate));
        rejected.extend(avoided.map(|candidate| (candidate.name.clone(), NodeRejection::Pool(why.to_owned()))));
        has_better
    };
    let has_libvirt = avoid(|candidate| !candidate.has_libvirt, NO_LIBVIRT);
    avoid(|candidate| candidate.is_at_risk, AT_RISK);
    avoid(|candidate| candidate.lacks_kvm, "has no KVM");
    rejected.sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut scored: Vec<(Score, &Candidate)> = scores(request, &fit).into_iter().zip(fit).collect();
    scored.sort_by_key(|(score, candidate)| (Reverse(score.sum()), candidate.name.clone(), candidate.id));
    let Some((score, winner)) = scored.first() else {
        return Err(PlacementError::NoneFits(rejected));
    };
    let reason = match scored.get(1) {
        None if request.pin.is_some() => "the node that was asked for".to_owned(),
        _ if score.subnet > 0 => "its subnet has the address".to_owned(),
        None if rejected.is_empty() => "the only node".to_owned(),
        None => format!("the only one of {} nodes that fits", candidates.len()),
        Some(_) if scored.iter().any(|(other, _)| other.group < score.group) => {
            format!("fewest VMs of its group, best of {} nodes", scored.len())
        }
        Some((next, _)) => format!("{} of {} nodes", score.advantage(next), scored.len()),
    };
    let reason = if has_libvirt { reason } else { format!("{reason}; the VM waits until libvirt is back there") };
    let is_tie = scored.get(1).is_some_and(|(next, _)| next == score);
    Ok(Decision {
        node: winner.id,
        name: winner.name.clone(),
        reason,
        notes: Vec::from_iter(winner.note()),
        is_tie,
        rejected,
    })
}

/// All reasons why a node cannot take a VM, the most general first.
pub fn obstacles(request: &Request, candidate: &Candidate) -> Vec<NodeRejection> {
    let capacity = &candidate.capacity;
    let not_asked = request.pin.as_ref().filter(|pin| **pin != candidate.name).map(|_| NodeRejection::NotAsked);
    if capacity.is_witness() {
        return vec![not_asked.unwrap_or(NodeRejection::Witness)];
    }
    let bridge = request.bridges.iter().find(|wanted| !capacity.bridges.contains(wanted));
    let mut short = shortages(capacity, &candidate.reserved, request.cpus, request.memory, request.disk);
    short.iter_mut().for_each(|one| one.running_only = candidate.running_only && one.resource == Resource::Memory);
    let all = [
        not_asked,
        (!candidate.alive).then_some(NodeRejection::Dead),
        candidate.cordoned.then_some(NodeRejection::Cordoned),
        request
            .arch
            .filter(|arch| *arch != capacity.arch)
            .map(|wanted| NodeRejection::Arch { has: capacity.arch, wanted }),
        lacking_hardware(capacity.arch, &candidate.platform, request.cpu, request.machine),
        request
            .node_labels
            .missing_in(&candidate.labels)
            .map(|Label { key, value }| NodeRejection::Label { key, value }),
        bridge.map(|wanted| NodeRejection::Bridge { wanted: wanted.clone(), has: capacity.bridges.clone() }),
        (request.cpus > capacity.threads)
            .then_some(NodeRejection::Threads { has: capacity.threads, wanted: request.cpus }),
        (!short.is_empty()).then_some(NodeRejection::Short(short)),
        candidate.misfit.clone().map(NodeRejection::Pool),
        candidate.refusal.clone().map(NodeRejection::CannotStart),
    ];
    all.into_iter().flatten().collect()
}

/// The scores of one node, comparable with those of other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Score {
    group: i64,
    subnet: i64,
    template: i64,
    memory: i64,
    cpus: i64,
}

impl Score {
    fn sum(self) -> i64 {
        self.group + self.subnet + self.template + self.memory + self.cpus
    }

    /// The score with the largest lead over the next best node.
    fn advantage(self, next: &Self) -> &'static str {
        let margins = [
            (self.memory - next.memory, "most free memory"),
            (self.cpus - next.cpus, "most free CPUs"),
            (self.template - next.template, "the template is there already, best"),
        ];
        // For equal margins, the first in the order above wins.
        let best = margins.into_iter().reduce(|best, other| if other.0 > best.0 { other } else { best });
        best.filter(|(margin, _)| *margin > 0).map_or("first by name", |(_, text)| text)
    }
}

/// Unallocated amounts are in thousandths of the largest amount that any fitting node has left.
fn scores(request: &Request, fit: &[&Candidate]) -> Vec<Score> {
    let after = |c: &Candidate| c.reserved.and(request.cpus, request.memory, request.disk);
    let unallocated = |c: &Candidate| c.capacity.memory - after(c).memory;
    // Stopped VMs may have more memory than their node. All nodes get the largest such lack added, so that they still differ.
    let lack = fit.iter().map(|c| c.uncounted.saturating_sub(unallocated(c))).max().unwrap_or_default();
    let left = |c: &Candidate| {
        let after = after(c);
        let memory = (unallocated(c) + lack).saturating_sub(c.uncounted).as_bytes();
        (memory, u64::from(c.capacity.cpus).saturating_sub(after.cpus))
    };
    let most_memory = fit.iter().map(|c| left(c).0).max().unwrap_or(0);
    let most_cpus = fit.iter().map(|c| left(c).1).max().unwrap_or(0);
    let share = |part: u64, most: u64| (u128::from(part) * 1000).checked_div(u128::from(most)).unwrap_or(0) as i64;
    let score = |c: &&Candidate| {
        let (memory, cpus) = left(c);
        Score {
            group: -GROUP_MEMBER.saturating_mul(i64::from(c.group_count)),
            subnet: if request.subnet_of == Some(c.id) { SUBNET_HERE } else { 0 },
            template: if c.has_template { TEMPLATE_HERE } else { 0 },
            memory: MEMORY_WEIGHT * share(memory, most_memory),
            cpus: share(cpus, most_cpus),
        }
    };
    fit.iter().map(score).collect()
}

/// Why a node cannot provide this CPU or this machine type. What it has not reported is no reason.
pub fn lacking_hardware(
    arch: Arch,
    node: &Platform,
    cpu: Option<Baseline>,
    machine: MachineType,
) -> Option<NodeRejection> {
    if arch != Arch::X86_64 && (cpu.is_some() || !machine.is_newest()) {
        return Some(NodeRejection::NotX86);
    }
    if let Some(wanted) = cpu
        && node.cpu_model.as_ref().is_some_and(|has| has.baseline() < cpu)
    {
        return Some(NodeRejection::Cpu { wanted: CpuModel::of(wanted, |_| false) });
    }
    machine.0.zip(node.machine.0).filter(|(wanted, has)| wanted > has).map(|_| NodeRejection::Machine(machine))
}

#[cfg(test)]
mod tests;
