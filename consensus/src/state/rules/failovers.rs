//! Rules for the failover of VMs whose disks are in shared pools.

use super::{super::view::View, RuleError, bad, nodes, specification, vms};
use waifud_model::{
    failover::{NODES_MIN, TRIES, is_shared, unproven},
    ids::{Generation, NodeId, VmId},
    reject::Reject,
    time::Timestamp,
    vm::{Phase, Vm, VmSpec},
};

/// Whether a VM may ask for automatic failover. One that had it keeps it.
pub(super) fn may_ask(view: View<'_>, id: VmId, spec: &VmSpec) -> Result<(), RuleError> {
    if spec.failover.is_manual() || view.nodes()?.len() >= NODES_MIN {
        return Ok(());
    }
    if view.vm(id)?.map_or(view.was_deleted(id)?, |vm| !vm.spec.failover.is_manual()) {
        return Ok(());
    }
    let why = "an automatic one needs three nodes that vote. A small machine can be the third: waifud join --witness";
    Ok(bad("failover", why)?)
}

/// Whether a node may take a VM over. `unasked` is the time if no person has asked for it.
pub(in crate::state) fn may_fail_over(
    view: View<'_>,
    id: VmId,
    to: NodeId,
    unasked: Option<Timestamp>,
    expect: Option<Generation>,
) -> Result<Vm, RuleError> {
    let vm = vms::find_changeable(view, id, expect)?;
    super::ahead::none(view, &vm)?;
    let [owner, target] = [nodes::find(view, vm.node)?, nodes::find(view, to)?];
    let name = &vm.name;
    if owner.id == to {
        bad("to", format!("{name} is on {} already", owner.name))?;
    }
    if let Some((pool, _)) = vm.spec.disks().find(|(pool, _)| !is_shared([&owner.pools, &target.pools], pool)) {
        bad("to", format!("{} does not share pool {pool} with {}", target.name, owner.name))?;
    }
    if target.cordoned {
        return Err(Reject::Cordoned(to).into());
    }
    match unasked {
        Some(_) if vm.spec.failover.is_manual() => bad("failover", format!("{name} fails over only on request"))?,
        Some(now) if vm.has_used_its_tries(now) => {
            bad("failover", format!("{name} has failed over {TRIES} times within an hour"))?;
        }
        Some(_) if let Some(pool) = vm.spec.unproven_pool(&target.pools) => bad("failover", unproven(pool))?,
        _ => {}
    }
    // The target of its move holds everything for it already.
    let held = vm.moves.current.as_ref().filter(|current| current.to == to).map(|_| &vm.spec);
    specification::fits_on(view, &target, id, &vm.spec, vm.desired, held).map(|()| vm.clone())
}

/// Refuses to remove a node with VMs that another one can take over.
pub(super) fn none_among(view: View<'_>, vms: &[Vm]) -> Result<(), RuleError> {
    for vm in vms.iter().filter(|vm| vm.phase == Phase::Live) {
        let (name, node) = (&vm.name, nodes::find(view, vm.node)?);
        if vm.spec.is_all_shared(&node.pools) {
            let remedy = format!(
                "waifuctl failover --from-node {}. If that is refused, restore a backup with --as, or give it up: waifuctl delete {name}",
                node.name
            );
            bad("force", format!("{name} is on Ceph or NFS, and need not be lost. First run: {remedy}"))?;
        }
    }
    Ok(())
}
