//! Rules for power commands. `node` is the node that issued a command on its own; none if a person did. A node may have
//! carried out a power command while there was no quorum, so it may issue them for its own VMs.

use super::{super::view::View, RuleError, ahead::unless_elsewhere, next, vms};
use waifud_model::{
    ids::{Generation, NodeId, VmId},
    reject::Reject,
    time::Timestamp,
    vm::{Desired, Vm},
};

/// Whether the desired state of a VM may be set. `asked` is the time of a command that was given without quorum.
pub(in crate::state) fn may_set(
    view: View<'_>,
    id: VmId,
    node: Option<NodeId>,
    desired: Desired,
    asked: Option<Timestamp>,
    expect: Option<Generation>,
) -> Result<Vm, RuleError> {
    let vm = find(view, id, node, expect)?;
    if asked.is_some_and(|asked| vm.power_at.is_none_or(|last| last >= asked)) {
        return Err(Reject::PowerChanged(id).into());
    }
    if desired == Desired::Paused && vm.desired == Desired::Stopped {
        return Err(Reject::NotRunning(id).into());
    }
    Ok(vm)
}

/// Whether a VM may be rebooted. Returns the VM and its new number of reboots.
pub(in crate::state) fn may_reboot(
    view: View<'_>,
    id: VmId,
    node: Option<NodeId>,
    from_cd: bool,
    expect: Option<Generation>,
) -> Result<(Vm, u32), RuleError> {
    let vm = find(view, id, node, expect)?;
    if from_cd && vm.spec.hardware.cd.is_none() {
        super::bad::<()>("cd", format!("the drive is empty; name an ISO: waifuctl cd boot {} TEMPLATE", vm.name))?;
    }
    if vm.desired != Desired::Running && !from_cd {
        return Err(Reject::NotRunning(id).into());
    }
    let reboots = next(vm.reboots, "reboots", "it was rebooted too often to count")?;
    Ok((vm, reboots))
}

fn find(view: View<'_>, id: VmId, node: Option<NodeId>, expect: Option<Generation>) -> Result<Vm, RuleError> {
    let vm = vms::find(view, id)?;
    if let Some(node) = node.filter(|node| *node != vm.node) {
        return Err(Reject::NotYours(node).into());
    }
    vms::is_changeable(&vm, expect)?;
    unless_elsewhere(view, vm)
}
