//! What to tell people about a node that promises more than it has.

use crate::{Control, error::ControlError};
use std::collections::BTreeSet;
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    ids::NodeId,
    name::PoolName,
    node::Node,
    placement::shortages,
    scope::Scope,
    size::ByteSize,
    storage::PoolHealth,
    vm::{Desired, Vm},
};

const NAMED: usize = 5;

/// What to stop, and where to move a VM for whose start a node `lacks` so many bytes.
pub(crate) fn remedy(
    view: &View<'_>,
    scope: &Scope,
    alive: &BTreeSet<NodeId>,
    vm: &Vm,
    node: NodeId,
    lacks: u64,
) -> Result<String, ReadError> {
    let mut others = Vec::from_iter(view.vms_brief()?.into_iter().map(|brief| brief.vm));
    others.retain(|other| {
        other.desired != Desired::Stopped && scope.has(&other.spec.labels) && other.holders().any(|id| id == node)
    });
    // The smallest that is enough comes first, and then the largest of the others.
    others.sort_by_key(|other| {
        let taken = other.spec.memory_taken().as_bytes();
        (taken < lacks, taken.abs_diff(lacks))
    });
    let named = others.iter().take(NAMED).map(|other| {
        let why = if other.node == node { "" } else { " for its replica or its move" };
        format!("{} ({}{why})", other.name, other.spec.memory_promised())
    });
    let mut ways =
        Vec::from_iter((!others.is_empty()).then(|| format!("stop some of {}", Vec::from_iter(named).join(", "))));
    let reserved = view.reserved_by_node()?;
    let wanted = vm.spec.allocation(Desired::Running);
    let has_room = |host: &Node| {
        let taken = reserved.get(&host.id).copied().unwrap_or_default();
        shortages(&host.capacity, &taken, wanted.cpus, wanted.memory, wanted.disk).is_empty()
    };
    let mut hosts = view.hosts()?.into_iter().map(Node::inflated).filter(|host| {
        alive.contains(&host.id)
            && !host.cordoned
            && vm.holders().all(|id| id != host.id)
            && vm.spec.node_labels.missing_in(&host.labels).is_none()
    });
    let verb = if node == vm.node { "migrate" } else { "replicate" };
    ways.extend(
        hosts.find(has_room).map(|Node { name, .. }| format!("use {name}: waifuctl {verb} {} --to {name}", vm.name)),
    );
    ways.push(format!("give it less: waifuctl resize {} -m SIZE --memory-max none", vm.name));
    let why = if node == vm.node { "" } else { "its replica or its move needs room there too: " };
    Ok(format!("{why}{}", ways.join("; or ")))
}

/// The pools of this node that have promised more than their capacity, each with a warning if less than a fifth is free.
pub(crate) async fn overpromised(control: &Control) -> Result<Vec<(PoolName, Option<String>)>, ControlError> {
    let me = control.node;
    let Some(node) = control.consensus.read(move |view| view.node(me)).await? else { return Ok(Vec::new()) };
    if node.host.overcommit.disk == 1 {
        return Ok(Vec::new());
    }
    let (mut allocated, reserved) =
        control.consensus.read(move |view| Ok((view.allocated_by_pool(me)?, view.reserved(me)?))).await?;
    allocated.insert(PoolName::default(), reserved.disk);
    let readings = control.observer.pools(me);
    let one = |(name, allocated): (PoolName, ByteSize)| {
        let capacity = if name.is_default() { node.capacity.disk } else { node.pools.get(&name)?.capacity };
        let pool = readings.get(&name).filter(|pool| allocated > capacity && pool.health != PoolHealth::Unavailable)?;
        let warning =
            format!("pool {name} has {} of {} free, and its disks may grow to {allocated}", pool.free, pool.size);
        let is_tight = pool.free < allocated && pool.free.as_bytes() < pool.size.as_bytes() / 5;
        Some((name, is_tight.then_some(warning)))
    };
    Ok(allocated.into_iter().filter_map(one).collect())
}
