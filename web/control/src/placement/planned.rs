//! What the VMs of a plan take from each node, so that the later ones count the earlier ones.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use waifud_model::{
    digest::Blake3,
    ids::NodeId,
    name::PoolName,
    node::Node,
    placement::{Candidate, group},
    size::ByteSize,
    vm::{Desired, Vm, VmSpec},
};

/// What each node gains or loses.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Planned(BTreeMap<NodeId, Load>);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Load {
    cpus: i64,
    memory: i64,
    /// The part of it that is for stopped VMs.
    idle: i64,
    /// Each takes an address.
    new_vms: u16,
    /// The space that is allocated, and that which is written.
    pools: BTreeMap<PoolName, (i64, ByteSize)>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    groups: BTreeMap<u32, i32>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    images: BTreeSet<u32>,
}

const fn short(Blake3([a, b, c, d, ..]): Blake3) -> u32 {
    u32::from_be_bytes([a, b, c, d])
}

fn group_of(spec: &VmSpec) -> Option<u32> {
    group(spec).map(|label| short(Blake3::of(label.to_string().as_bytes())))
}

const fn changed(size: ByteSize, by: i64) -> ByteSize {
    ByteSize::bytes(size.as_bytes().saturating_add_signed(by))
}

impl Planned {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn create(&mut self, node: NodeId, spec: &VmSpec, starts: bool) {
        self.allocate(node, spec, starts, 1);
        self.host(node, spec, starts, 1);
        let load = self.0.entry(node).or_default();
        load.new_vms = load.new_vms.saturating_add(1);
    }

    /// The VM has `spec` on its new node.
    pub fn migrate(&mut self, vm: &Vm, to: NodeId, spec: &VmSpec) {
        for (node, spec, sign) in [(vm.node, &vm.spec, -1), (to, spec, 1)] {
            self.host(node, spec, vm.desired != Desired::Stopped, sign);
            // Otherwise it changes places with its replica.
            if !vm.has_replica_on(to) {
                self.allocate(node, spec, vm.desired != Desired::Stopped, sign.into());
            }
        }
    }

    /// Counts what a replica takes too: memory and disks.
    pub fn allocate(&mut self, node: NodeId, spec: &VmSpec, runs: bool, sign: i64) {
        let load = self.0.entry(node).or_default();
        let add = |sum: &mut i64, size: ByteSize| {
            *sum = sum.saturating_add(sign.saturating_mul(size.as_bytes().cast_signed()))
        };
        add(&mut load.memory, spec.memory_taken());
        add(&mut load.idle, if runs { ByteSize::ZERO } else { spec.memory_taken() });
        spec.disks().for_each(|(pool, size)| add(&mut load.pools.entry(pool.clone()).or_default().0, size));
        load.images.insert(short(spec.image.version));
    }

    fn host(&mut self, node: NodeId, spec: &VmSpec, starts: bool, sign: i32) {
        let load = self.0.entry(node).or_default();
        load.cpus = load.cpus.saturating_add(if starts { i64::from(sign) * i64::from(spec.cpus) } else { 0 });
        if let Some(count) = group_of(spec).map(|group| load.groups.entry(group).or_default()) {
            *count = count.saturating_add(sign);
        }
    }

    pub fn write(&mut self, node: NodeId, bytes: &BTreeMap<PoolName, ByteSize>) {
        for (pool, more) in bytes {
            let (_, written) = self.0.entry(node).or_default().pools.entry(pool.clone()).or_default();
            *written = *written + *more;
        }
    }

    pub fn written(&self, node: NodeId) -> BTreeMap<PoolName, ByteSize> {
        self.0.get(&node).iter().flat_map(|load| &load.pools).map(|(pool, (_, bytes))| (pool.clone(), *bytes)).collect()
    }

    pub(crate) fn new_vms(&self, node: NodeId) -> usize {
        self.0.get(&node).map_or(0, |load| load.new_vms.into())
    }

    /// Adds the memory of the stopped VMs that a node gains or loses.
    pub(crate) fn with_idle(&self, node: NodeId, memory: ByteSize) -> ByteSize {
        changed(memory, self.0.get(&node).map_or(0, |load| load.idle))
    }

    /// Gives a candidate for this VM what it would have by then.
    pub fn load(&self, candidate: &mut Candidate, spec: &VmSpec) {
        let Candidate { id, reserved, group_count, has_template, running_only, .. } = candidate;
        let Some(load) = self.0.get(id) else { return };
        reserved.cpus = reserved.cpus.saturating_add_signed(load.cpus);
        reserved.memory =
            changed(reserved.memory, load.memory.saturating_sub(if *running_only { load.idle } else { 0 }));
        reserved.disk = changed(reserved.disk, load.pools.get(&PoolName::default()).map_or(0, |(size, _)| *size));
        *group_count =
            group_count.saturating_add_signed(*group_of(spec).and_then(|of| load.groups.get(&of)).unwrap_or(&0));
        *has_template |= !spec.image.is_none() && load.images.contains(&short(spec.image.version));
    }

    /// The same for a node's named pools. In shared ones, the VMs of all nodes count.
    pub(crate) fn shrink_pools(&self, node: &mut Node) {
        for (name, pool) in node.pools.iter_mut().filter(|(name, _)| !name.is_default()) {
            let loads = self.0.iter().filter(|(id, _)| **id == node.id || pool.kind.is_shareable());
            let sizes = loads.filter_map(|(_, load)| Some(load.pools.get(name)?.0));
            pool.capacity = changed(pool.capacity, sizes.fold(0, i64::saturating_sub));
        }
    }
}
