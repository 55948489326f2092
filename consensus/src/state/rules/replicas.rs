//! Rules for replicas, and for the failover to them.

use super::{
    super::view::View,
    RuleError, bad, imports, next, nodes, specification,
    storage::with_disks_from,
    vms::{self, Edit},
};
use waifud_model::{
    ids::{Generation, NodeId, TaskId, VmId},
    migration::Moves,
    node::Node,
    reject::Reject,
    replica::{EVERY, Point, Replica},
    storage::PoolKind,
    vm::{Desired, Phase, Vm, VmSpec},
};

/// Whether a VM may have this replica, or none.
pub(in crate::state) fn may_set(
    view: View<'_>,
    id: VmId,
    replica: Option<&Replica>,
    expect: Option<Generation>,
) -> Result<Vm, RuleError> {
    let vm = super::migrations::may_leave(view, id, expect)?;
    let Some(replica) = replica else {
        // It may be the only copy of the disks.
        return if vm.spec.protected && vm.moves.replica.is_some() {
            Err(Reject::Protected(id).into())
        } else {
            Ok(vm)
        };
    };
    if !EVERY.contains(&replica.every) {
        bad("every", format!("{} s given; from {} s to one day", replica.every, EVERY.start()))?;
    }
    if replica.node == vm.node {
        bad("to", format!("{} runs on {}, so its replica must be on another node", vm.name, replica.name))?;
    }
    match vm.any_replica_on(replica.node).or(vm.moves.replica.as_ref()) {
        Some(old) if (old.id, old.node) == (replica.id, replica.node) => return Ok(vm),
        Some(_) if vm.spec.protected => return Err(Reject::Protected(id).into()),
        Some(old) if old.node == replica.node => {
            let (name, node) = (&vm.name, &old.name);
            bad("to", format!("{name} has its replica on {node}; first delete that: waifuctl replicate {name} --off"))?;
        }
        _ => {}
    }
    may_begin(view, &vm, replica.node).map(|()| vm)
}

/// Whether a node that has no replica of a VM may get one.
pub(super) fn may_begin(view: View<'_>, vm: &Vm, node: NodeId) -> Result<(), RuleError> {
    imports::all_in_pools(&vm.spec)?;
    let node = nodes::find(view, node)?;
    if node.cordoned {
        return Err(Reject::Cordoned(node.id).into());
    }
    fits(view, [&nodes::find(view, vm.node)?, &node], vm.id, &vm.spec, None)
}

/// Whether this next replica may replace the present one.
pub(in crate::state) fn may_switch(view: View<'_>, id: VmId, next: TaskId) -> Result<Vm, RuleError> {
    let vm = super::migrations::may_leave(view, id, None)?;
    if vm.moves.next_replica.as_ref().is_none_or(|known| known.id != next) {
        bad("replica", "another command has changed it")?;
    }
    Ok(vm)
}

/// Whether the second node can keep a replica of this VM of the first, and start it.
pub(super) fn fits(
    view: View<'_>,
    [owner, node]: [&Node; 2],
    id: VmId,
    spec: &VmSpec,
    before: Option<&VmSpec>,
) -> Result<(), RuleError> {
    for (pool, _) in spec.disks().filter(|(pool, _)| !pool.is_default()) {
        let [here, there] = [owner, node].map(|node| node.pools.get(pool).map(|pool| pool.kind));
        if here.is_some_and(PoolKind::is_shareable) {
            bad(
                "pool",
                format!(
                    "{pool} is on Ceph or NFS, and a VM with a replica can have no disk there. If it has a replica, end that first, as a step of its own"
                ),
            )?;
        }
        if there.is_none() || there != here {
            bad(
                "pool",
                format!("for its replica, {} needs a pool {pool} of the same kind as {}", node.name, owner.name),
            )?;
        }
    }
    specification::fits_on(view, node, id, spec, Desired::Stopped, before)
}

/// Whether the replica's node may become the owner, with new disks from this point. The two nodes change places.
/// Capacity is not checked, because it was allocated with the replica.
pub(in crate::state) fn may_fail_over(
    view: View<'_>,
    id: VmId,
    point: &Point,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let before = vms::find_changeable(view, id, expect)?;
    super::ahead::none(view, &before)?;
    let Some(replica) = before.moves.replica.clone() else { return Ok(bad("vm", "it has no replica")?) };
    let (owner, to) = (nodes::find(view, before.node)?, replica.node);
    let moves = Moves {
        replica: Some(Replica { node: owner.id, name: owner.name, ..replica }),
        epoch: next(before.moves.epoch, "vm", "it has failed over too often")?,
        ..Moves::default()
    };
    let desired = if before.desired == Desired::Paused { Desired::Running } else { before.desired };
    let after = Vm { node: to, moves, desired, ..with_disks_from(view, &before, point.snapshot, &point.disks)? };
    Ok(Edit { before, after })
}

/// Refuses to remove a node with VMs that a replica can still save.
pub(super) fn none_among(view: View<'_>, vms: &[Vm]) -> Result<(), RuleError> {
    let Some(vm) = vms.iter().find(|vm| vm.moves.replica.is_some() && vm.phase == Phase::Live) else {
        return Ok(());
    };
    let (name, node) = (&vm.name, nodes::find(view, vm.node)?.name);
    let remedy = format!("waifuctl failover --from-node {node}; or give it up: waifuctl replicate {name} --off");
    Ok(bad("force", format!("{name} has a replica, and need not be lost. First run: {remedy}"))?)
}
