//! Rules for naming the devices of a node. The node itself has checked that it can give them away.

use super::{super::view::View, RuleError, bad, nodes};
use waifud_model::{
    host::{DeviceSource, NODE_DEVICES_MAX},
    ids::NodeId,
    name::{DeviceName, Names},
    node::Node,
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
