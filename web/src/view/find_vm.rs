//! Finds a VM by its name or its id, within a token's scope.

use crate::request::vm_ref::VmRef;
use waifud_common::nearest::nearest;
use waifud_consensus::state::{ReadError, View};
use waifud_control::{error::Missing, view::vm::node_names};
use waifud_model::{
    ids::NodeId,
    name::{NodeName, VmName},
    scope::Scope,
    vm::Vm,
};

/// Finds a VM and its owner's name. A name that looks like an id wins, unless that id is the expected one. If the VM
/// does not exist, the error suggests the most similar name. VMs outside the scope are neither found nor suggested.
pub(crate) fn find(
    view: &View<'_>,
    scope: &Scope,
    wanted: &VmRef,
) -> Result<Result<(Vm, NodeName), Missing>, ReadError> {
    let name = &wanted.name;
    let visible = |vm: Option<Vm>| vm.filter(|vm| scope.has(&vm.spec.labels));
    let found = match (visible(view.vm_by_name(name)?), wanted.id()) {
        (named, Some(id)) if named.is_none() || wanted.expected.contains(&id) => visible(view.vm(id)?),
        (named, _) => named,
    };
    let mut is_other = found.is_some();
    if let Some(vm) = found.filter(|vm| wanted.allows(vm.id))
        && let Some(node) = view.node(vm.node)?
    {
        return Ok(Ok((vm, node.name)));
    }
    for id in &wanted.expected {
        is_other |= visible(view.vm(*id)?).is_some();
    }
    if is_other {
        return Ok(Err(Missing::OtherVm(name.clone())));
    }
    let (names, vms) = (node_names(view)?, names(view, scope)?);
    let similar = nearest(name.as_str(), vms.iter().map(|(vm, _)| vm.as_str()))
        .and_then(|near| vms.iter().find(|(vm, _)| vm.as_str() == near))
        .and_then(|(vm, node)| Some((vm.clone(), names.get(node)?.clone())));
    Ok(Err(Missing::Vm { name: name.clone(), similar }))
}

/// The names and owners of all VMs in a scope.
fn names(view: &View<'_>, scope: &Scope) -> Result<Vec<(VmName, NodeId)>, ReadError> {
    if scope.is_whole() {
        return view.vm_names();
    }
    let within = view.vms_brief()?.into_iter().map(|brief| brief.vm).filter(|vm| scope.has(&vm.spec.labels));
    Ok(within.map(|vm| (vm.name, vm.node)).collect())
}
