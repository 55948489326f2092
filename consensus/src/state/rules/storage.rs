//! Rules for snapshots and their schedules.

use super::{
    super::{rows::named, view::View},
    RuleError,
    ahead::unless_ahead,
    bad, imports, next,
    permissions::Permissions,
    specification,
    vms::{self, Edit},
};
use waifud_model::{
    change,
    ids::{Generation, SnapshotId, VmId},
    reject::Reject,
    storage::{DiskSet, KeepRule, Restore, Schedule, ScheduleTarget, Series, StorageEvent},
    token::Role,
    vm::{ImageRef, Vm},
};

/// Whether a VM may get new disks that start from a snapshot of `disks`.
pub(in crate::state) fn may_restore(
    view: View<'_>,
    id: VmId,
    snapshot: SnapshotId,
    disks: &DiskSet,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let before = vms::find_changeable(view, id, expect)?;
    if before.spec.protected {
        return Err(Reject::Protected(id).into());
    }
    imports::all_in_pools(&before.spec)?;
    let mut after = with_disks_from(view, &before, snapshot, disks)?;
    let node = view.node(before.node)?.ok_or(Reject::NoSuchNode(before.node))?;
    specification::fits(view, &node, id, &after.spec, before.desired, Some(&before.spec))?;
    let present = DiskSet::of(&before);
    let left = present.data.iter().filter(|disk| !disks.replaces(disk, &present));
    left.for_each(|disk| after.history.detach(disk.clone()));
    unless_ahead(view, Edit { before, after })
}

/// For commands of operators that replace a VM's disks. The owner of an app may issue them while it updates that.
pub(in crate::state) fn operator_or_updater(view: View<'_>, caller: &Permissions, id: VmId) -> Result<(), RuleError> {
    match view.vm(id)?.filter(|vm| vm.open_update().is_some()) {
        Some(vm) => Ok(caller.at_least_or_owner(Role::Operator, vm.node)?),
        None => Ok(caller.at_least(Role::Operator)?),
    }
}

/// A VM in its next generation, whose disks start from a snapshot of `disks`.
pub(super) fn with_disks_from(
    view: View<'_>,
    before: &Vm,
    snapshot: SnapshotId,
    disks: &DiskSet,
) -> Result<Vm, RuleError> {
    let born = before.generation.next();
    let mut spec = disks.applied(before.spec.clone(), born);
    // The owner keeps the image for the snapshot, even if its version was deleted.
    if view.template_version(&spec.image.template, spec.image.version)?.is_none() {
        spec.image = ImageRef::none();
    }
    change::check(&spec)?;
    let disk_life = next(before.disk_life, "snapshot", "this VM has been restored too often")?;
    let mut after = Vm { spec, disk_life, instance: disks.instance, ..before.clone() };
    after.history.highest_instance = before.highest_instance();
    after.history.restore = Some(Restore { snapshot, disk_life, born });
    after.history.remember(DiskSet::of(before));
    Ok(after)
}

/// Whether the event may be recorded. The snapshots of a protected VM must not be deleted.
pub(in crate::state) fn may_record(vm: &Vm, event: &StorageEvent) -> Result<(), Reject> {
    match event {
        StorageEvent::SnapshotDeleted(_) if vm.spec.protected => Err(Reject::Protected(vm.id)),
        _ => Ok(()),
    }
}

/// Whether the schedule of a target may be changed. Returns its VM and its present schedule.
pub(in crate::state) fn may_schedule(
    view: View<'_>,
    target: &ScheduleTarget,
) -> Result<(Option<Vm>, Option<Schedule>), RuleError> {
    let vm = match target {
        ScheduleTarget::Vm(id) => Some(vms::find_changeable(view, *id, None)?),
        ScheduleTarget::Labels(labels) if labels.is_empty() => bad("labels", "a VM or a label is needed")?,
        ScheduleTarget::Labels(_) => None,
    };
    Ok((vm, named::one(view, &target.to_string())?))
}

/// Whether the rule of a series may be recorded. Returns its VM and that rule.
pub(in crate::state) fn may_retain(view: View<'_>, series: &Series) -> Result<(Option<Vm>, KeepRule), RuleError> {
    let vm = series.vm.map(|id| vms::find_changeable(view, id, None)).transpose()?;
    let rule = match (&series.target, &vm) {
        (Some(target), vm) => view.all_schedules()?.of_backups_and_copies(vm.as_ref()).remove(target),
        (None, Some(vm)) => view.all_schedules()?.of_snapshots(vm),
        (None, None) => None,
    };
    Ok((vm, rule.map_or_else(|| bad("retention", "no schedule covers it"), Ok)?.keep))
}
