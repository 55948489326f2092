//! Rules for the settings of a node, and for naming its devices. The node itself has checked that it can give them away.

use super::{super::view::View, RuleError, bad, nodes};
use waifud_model::{
    cluster_settings::{DISK_FACTOR_MAX, SettingsChange},
    host::{DeviceSource, NODE_DEVICES_MAX},
    ids::NodeId,
    name::{DeviceName, Names, PoolName},
    node::Node,
    safety::HEAL_AFTER_RANGE,
};

/// A name that VMs have may get another source of the same kind, for a card or a stick that was replaced.
pub(in crate::state) fn may_add(
    view: View<'_>,
    id: NodeId,
    name: &DeviceName,
    source: &DeviceSource,
) -> Result<Node, RuleError> {
    let node = nodes::find(view, id)?;
    let others = || node.host.devices.iter().filter(|(other, _)| *other != name);
    if let Some((other, _)) = others().find(|(_, known)| *known == source) {
        bad("device", format!("{} has named it {other} already", node.name))?;
    }
    if others().count() >= NODE_DEVICES_MAX {
        bad("device", format!("a node has at most {NODE_DEVICES_MAX}"))?;
    }
    if node.host.devices.get(name).is_some_and(|old| old.kind() != source.kind()) {
        is_unused(view, &node, name)?;
    }
    Ok(node)
}

pub(in crate::state) fn may_remove(view: View<'_>, id: NodeId, name: &DeviceName) -> Result<Node, RuleError> {
    let node = nodes::find(view, id)?;
    if !node.host.devices.contains_key(name) {
        bad("device", format!("{} has no device {name}", node.name))?;
    }
    is_unused(view, &node, name).map(|()| node)
}

fn is_unused(view: View<'_>, node: &Node, name: &DeviceName) -> Result<(), RuleError> {
    match view.device_holders(node.id)?.iter().find(|vm| vm.spec.hardware.devices.contains(name)) {
        Some(vm) => {
            let (vm, all) = (&vm.name, &vm.spec.hardware.devices);
            let others: Names<_> = all.iter().filter(|other| *other != name).cloned().collect();
            Ok(bad("device", format!("{vm} has {name}; first take it away: waifuctl set {vm} --device '{others}'"))?)
        }
        None => Ok(()),
    }
}

/// Whether the settings of a node, or of the cluster, may change so. Returns the nodes that this concerns.
pub(in crate::state) fn may_configure(
    view: View<'_>,
    only: Option<NodeId>,
    change: &SettingsChange,
) -> Result<Vec<Node>, RuleError> {
    if change.disk.is_some_and(|factor| !(1..=DISK_FACTOR_MAX).contains(&factor)) {
        bad("overcommit_disk", format!("give a number from 1 to {DISK_FACTOR_MAX}"))?;
    }
    if change.time_zone.as_ref().is_some_and(|zone| only.is_some() || zone.is_none()) {
        bad("time_zone", "give the name of a zone, for the whole cluster")?;
    }
    if change.heal_after.is_some_and(|seconds| only.is_some() || !HEAL_AFTER_RANGE.contains(&seconds)) {
        bad("heal_after", "give a time from 30s to 30d, for the whole cluster")?;
    }
    if change.ipv6.is_some() && only.is_some() {
        bad("ipv6", "it is switched for the whole cluster")?;
    }
    let nodes = only.map_or_else(|| Ok(view.nodes()?), |id| nodes::find(view, id).map(|node| vec![node]))?;
    // After that, no start would be refused.
    for node in nodes.iter().filter(|node| node.host.overcommit.running_only && change.running_only == Some(false)) {
        let (all, has) = (view.reserved_by_all(node.id)?.memory, node.capacity.memory);
        if all > has {
            let name = &node.name;
            bad("count_memory", format!("the VMs of {name} have {all}, and it has {has}; move or delete some first"))?;
        }
    }
    // After that, nothing would warn before such a pool is full.
    for node in nodes.iter().filter(|node| node.host.overcommit.disk > 1 && change.disk == Some(1)) {
        let mut pools = view.allocated_by_pool(node.id)?;
        pools.insert(PoolName::default(), view.reserved(node.id)?.disk);
        let capacity = |name: &PoolName| {
            if name.is_default() { Some(node.capacity.disk) } else { node.pools.get(name).map(|pool| pool.capacity) }
        };
        if let Some((pool, all)) = pools.iter().find(|(name, all)| capacity(name).is_some_and(|has| **all > has)) {
            let name = &node.name;
            bad(
                "overcommit_disk",
                format!("pool {pool} of {name} has promised {all}; move or delete some disks first"),
            )?;
        }
    }
    Ok(nodes)
}
