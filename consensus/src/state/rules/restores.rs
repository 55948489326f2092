//! What a restored VM takes over from the one that it replaces, and the rule for undoing that. Since feature level 5.

use super::{
    super::view::View,
    RuleError, ahead, bad, nodes, power, replicas, specification, start_order,
    vms::{self, Edit},
};
use waifud_model::{
    backup::UndoRestore,
    change,
    failover::FailoverPolicy,
    hardware::CardMacs,
    ids::VmId,
    reject::Reject,
    replica::{EVERY, Replica},
    storage::{Identity, Replacement},
    vm::{Desired, Mac, Vm, VmSpec},
};

/// Makes a VM passive, and notes what it is about to lose to the restored one.
pub(super) fn set_aside(view: View<'_>, vm: &mut Vm, by: VmId) -> Result<(), RuleError> {
    let last_backup = view.backups_of(Some(vm.guest_id()))?.iter().map(|backup| backup.order).max().unwrap_or(0);
    let identity = Identity { id: vm.guest_id(), mac: vm.mac };
    let (macs, devices) = (vm.spec.hardware.macs.clone(), vm.spec.hardware.devices.clone());
    vm.history.replacement = Some(Box::new(Replacement { by, identity, macs, devices, last_backup }));
    vm.spec.passive = true;
    vm.spec.further_addresses = Default::default();
    Ok(())
}

/// Gives a restored VM its replica, and the failover of the replaced one, if its node allows that.
///
/// It refuses nothing, because the disks are written already, and the VM may be all that is left after the loss of a node.
pub(super) fn inherit_protection(
    view: View<'_>,
    old: &Vm,
    new: &mut Vm,
    replica: Option<&Replica>,
) -> Result<(), RuleError> {
    let owner = nodes::find(view, new.node)?;
    new.spec.passive = old.spec.passive;
    new.spec.max_loss = old.spec.max_loss;
    new.spec.origins = old.origins_without_replica();
    new.spec.failover = FailoverPolicy::Manual;
    if let Some(replica) = replica.filter(|replica| replica.node != new.node && EVERY.contains(&replica.every))
        && let Some(node) = view.node(replica.node)?.filter(|node| !node.cordoned)
    {
        // The replaced VM still has the chosen MAC addresses.
        let mut probe = new.spec.clone();
        probe.hardware.macs = CardMacs::default();
        match replicas::fits(view, [&owner, &node], new.id, &probe, None) {
            Ok(()) => new.moves.replica = Some(replica.clone()),
            Err(RuleError::Reject(_)) => {}
            Err(error) => return Err(error),
        }
    }
    // As a VM that loses its replica, it keeps the setting until it has another one.
    let by_replica = !old.spec.is_all_shared(&nodes::find(view, old.node)?.pools);
    let wanted = VmSpec { failover: old.spec.failover, ..new.spec.clone() };
    if wanted.failover_misfit(&owner.pools, by_replica).is_none() {
        new.spec = wanted;
    }
    Ok(())
}

#[derive(Debug)]
pub(in crate::state) struct Undone {
    pub(in crate::state) restored: Edit,
    pub(in crate::state) replaced: Edit,
}

/// Whether a replaced VM may come back. The restored one becomes a stopped copy.
pub(in crate::state) fn may_undo(view: View<'_>, undo: UndoRestore) -> Result<Undone, RuleError> {
    let restored = vms::find_changeable(view, undo.restored, None)?;
    let replaced = vms::find_changeable(view, undo.replaced, None)?;
    let Some(lost) = replaced.replacement().filter(|lost| lost.by == restored.id) else {
        return Ok(bad("vm", format!("{} has not replaced {}", restored.name, replaced.name))?);
    };
    if let Some(later) = restored.replacement().map(|lost| view.vm(lost.by)).transpose()?.flatten() {
        bad("vm", format!("{} was replaced too; first undo the restore of {}", restored.name, later.name))?;
    }
    for vm in [&restored, &replaced] {
        ahead::none(view, vm)?;
        if vm.moves.current.is_some() {
            return Err(Reject::Migrating(vm.id).into());
        }
    }
    if restored.spec.protected {
        return Err(Reject::Protected(restored.id).into());
    }
    if replaced.desired != Desired::Stopped {
        bad("vm", format!("{0} gets another address, so first stop it: waifuctl stop {0}", replaced.name))?;
    }
    let mut aside = Vm { name: replaced.name.clone(), desired: Desired::Stopped, grace: Some(0), ..restored.clone() };
    let mut back = Vm { name: restored.name.clone(), grace: None, ..replaced.clone() };
    if !undo.stopped && restored.desired != Desired::Stopped {
        back.desired = Desired::Running;
    }
    back.history.replacement = None;
    aside.spec.passive = true;
    back.spec.passive = restored.spec.passive;
    // Rights that have changed since the restore stay changed.
    back.spec.labels = restored.spec.labels.clone();
    back.spec.spread = std::mem::take(&mut aside.spec.spread);
    back.spec.outside = back.spec.outside.max(restored.spec.outside);
    back.spec.keep_terms_of(&restored.spec);
    aside.spec.further_addresses = Default::default();
    back.expiry = aside.expiry.take().filter(|_| !back.spec.protected);
    exchange_identities(&mut aside, &mut back, lost.identity);
    take_hardware_back(view, &mut aside, &mut back, lost)?;
    start_order::has_no_cycle(view, &back.name, &back.spec)?;
    start_order::has_no_cycle(view, &aside.name, &aside.spec)?;
    // On one node, it takes the memory that the restored VM frees.
    if back.desired == Desired::Running && back.node != aside.node {
        power::has_room_to_start(view, &replaced)?;
    }
    Ok(Undone { restored: Edit { before: restored, after: aside }, replaced: Edit { before: replaced, after: back } })
}

/// Exchanges the parts of its `former` identity that the restored VM has.
fn exchange_identities(aside: &mut Vm, back: &mut Vm, former: Identity) {
    let mut guests = [aside.guest_id(), back.guest_id()];
    if aside.guest_id() == former.id {
        guests.reverse();
    }
    if aside.mac == former.mac {
        std::mem::swap(&mut aside.ip, &mut back.ip);
        std::mem::swap(&mut aside.mac, &mut back.mac);
    }
    for (vm, id) in [aside, back].into_iter().zip(guests) {
        let is_its_own = id == vm.id && vm.mac == Mac::of(vm.ip);
        vm.history.identity = (!is_its_own).then_some(Identity { id, mac: vm.mac });
    }
}

/// Gives a VM its chosen MAC addresses and its devices again. Only the restored VM may have them now.
fn take_hardware_back(view: View<'_>, aside: &mut Vm, back: &mut Vm, lost: &Replacement) -> Result<(), RuleError> {
    let before = back.spec.clone();
    // The checks must not see what the restored VM gives up.
    let mut probe = before.clone();
    let theirs = &mut aside.spec.hardware;
    if before.hardware.macs.is_empty() && !lost.macs.is_empty() {
        back.spec.hardware.macs = lost.macs.clone();
        if lost.macs.chosen().all(|mac| theirs.macs.chosen().any(|other| other == mac)) {
            theirs.macs = CardMacs::default();
        } else {
            probe.hardware.macs = lost.macs.clone();
        }
    }
    back.spec.hardware.devices = before.hardware.devices.union(&lost.devices).cloned().collect();
    probe.hardware.devices = back.spec.hardware.devices.clone();
    if aside.node == back.node {
        probe.hardware.devices = probe.hardware.devices.difference(&theirs.devices).cloned().collect();
        theirs.devices = theirs.devices.difference(&lost.devices).cloned().collect();
    }
    change::check(&back.spec)?;
    specification::fits(view, &nodes::find(view, back.node)?, back.id, &probe, Desired::Stopped, Some(&before))
}
