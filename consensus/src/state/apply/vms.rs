//! Commands that create and delete VMs and confirm their deletion.

use super::{
    super::{
        differences::{diff, expiry_diff},
        events::Changes,
        rows,
        rows::Word,
        rules,
        stop::Stop,
    },
    Work, forwards,
};
use waifud_model::{
    backup::{BackupSchedule, FailedBackup},
    command::{CreateVm, Reply},
    event::{EventKind, Subject},
    expiry::Expiry,
    ids::{Generation, NodeId, VmId},
    name::VmName,
    reject::Reject,
    storage::{Deletion, Orphans, Schedule, ScheduleTarget, Series},
    token::Role,
    vm::{Console, Phase, Vm, VmSpec},
};

pub(super) fn subject(vm: &Vm) -> Subject {
    Subject::Vm(vm.id, vm.last_name().clone())
}

pub(super) fn create(work: &mut Work<'_>, create: &CreateVm) -> Result<Reply, Stop> {
    operator_or_own_job(work, create.expiry.is_some() && create.spec.origins.is_job, create.node)?;
    let vm = rules::vms::may_create(work.view, create, work.now)?;
    let origin = if create.past.is_some() { Changes::none().set("undeleted", true) } else { Changes::none() };
    let reply = insert(work, vm, origin)?;
    if let Some(deletion) = create.past.as_ref().and_then(|past| past.history.deletion.as_deref()) {
        give_schedules(work, deletion, create.id)?;
        forwards::give(work, &deletion.forwards, create.id)?;
    }
    if let Reply::Vm(vm) = &reply {
        forwards::add_for_new(work, vm, &create.forwards)?;
    }
    Ok(reply)
}

/// Writes a new VM that a rule has allowed. `origin` ends its event.
pub(super) fn insert(work: &mut Work<'_>, mut vm: Vm, origin: Changes) -> Result<Reply, Stop> {
    vm.power_at = Some(work.now);
    free_name(work, &vm.name)?;
    let is_of_its_subnet = work.view.node(vm.node)?.is_some_and(|node| node.subnet.contains(&vm.ip));
    rows::vm::insert(work.db, &vm, is_of_its_subnet.then_some(vm.ip))?;
    work.events.add(subject(&vm), EventKind::Created, created_changes(&vm).and(origin))?;
    Ok(Reply::Vm(Box::new(vm)))
}

/// Takes a name from the VM that [yields](rules::vms::yields_name) it.
pub(super) fn free_name(work: &mut Work<'_>, name: &VmName) -> Result<(), Stop> {
    let holder = work.view.vm_by_name(name)?.filter(rules::vms::yields_name);
    let Some(mut holder) = holder else { return Ok(()) };
    holder.history.deletion = Some(Box::new(belongings(work, &holder)?));
    holder.name = holder.id.into();
    rows::vm::update(work.db, &holder, holder.allocation())
}

fn created_changes(vm: &Vm) -> Changes {
    let spec = &vm.spec;
    let mut changes = Changes::none()
        .set("node", vm.node)
        .set("cpus", spec.cpus)
        .set("memory", spec.memory)
        .set("disk", spec.disk)
        .set("image", format_args!("{}@{}", spec.image.template, spec.image.version))
        .set("desired", vm.desired.word())
        .set("ip", vm.ip)
        .set("mac", vm.mac);
    let cloud_init = &spec.cloud_init;
    for key in &cloud_init.ssh_keys {
        changes = changes.set("ssh_keys", key);
    }
    for (field, document) in [("user_data", &cloud_init.user_data), ("network_config", &cloud_init.network_config)] {
        if let Some(document) = document {
            changes = changes.secret(field, document.as_bytes());
        }
    }
    let plain = VmSpec::new(spec.cpus, spec.memory, spec.disk, spec.image.clone());
    changes
        .set("datasource", cloud_init.datasource)
        .set("imds", cloud_init.imds)
        .and(diff(&plain, spec))
        .and(expiry_diff(None, vm.expiry))
}

pub(super) fn delete(work: &mut Work<'_>, id: VmId, expect: Option<Generation>, now: bool) -> Result<Reply, Stop> {
    match work.view.vm(id)? {
        Some(vm) => operator_or_own_job(work, vm.is_job(), vm.node)?,
        None => work.caller.at_least(Role::Operator)?,
    }
    begin_deletion(work, rules::vms::may_delete(work.view, id, expect)?, now, Changes::none())
}

/// A node builds the template of apps in a throw-away VM. Jobs exist since feature level 5.
fn operator_or_own_job(work: &Work<'_>, is_job: bool, node: NodeId) -> Result<(), Reject> {
    if is_job { work.caller.at_least_or_owner(Role::Operator, node) } else { work.caller.at_least(Role::Operator) }
}

pub(super) fn expire(work: &mut Work<'_>, id: VmId, expiry: Expiry) -> Result<Reply, Stop> {
    rules::expiry::may_expire(work.view, work.caller.node()?, id, expiry)?;
    begin_deletion(work, rules::vms::may_delete(work.view, id, None)?, false, Changes::none().set("expired", true))
}

fn begin_deletion(work: &mut Work<'_>, mut vm: Vm, now: bool, why: Changes) -> Result<Reply, Stop> {
    super::migrations::undo(work, &mut vm, "the VM was deleted")?;
    let before = std::mem::replace(&mut vm.phase, Phase::Deleting);
    let mut changes = why.diff("phase", &before.word(), &vm.phase.word());
    if now && !vm.delete_now {
        vm.delete_now = true;
        changes = changes.set("now", true);
    }
    let mut deletion = belongings(work, &vm)?;
    deletion.forwards.extend(forwards::take(work, vm.id)?);
    vm.history.deletion = Some(Box::new(deletion));
    rows::vm::update(work.db, &vm, vm.allocation())?;
    work.events.add(subject(&vm), EventKind::Deleting, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}

/// Records a console that is already open. So a VM that is being deleted is accepted too.
pub(super) fn open_console(work: &mut Work<'_>, id: VmId, console: Console) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let vm = rules::vms::find(work.view, id)?;
    work.events.add(subject(&vm), EventKind::Opened, Changes::none().set("console", console))?;
    Ok(Reply::Vm(Box::new(vm)))
}

pub(super) fn confirm_gone(work: &mut Work<'_>, id: VmId) -> Result<Reply, Stop> {
    let node = work.caller.node()?;
    let vm = rules::vms::may_confirm_deletion(work.view, id, node)?;
    if !vm.history.detached.is_empty() {
        let earlier = rows::named::one::<Orphans>(work.view, &id.to_string())?.map(|earlier| earlier.disks);
        let disks = [earlier.unwrap_or_default(), vm.history.detached.clone()].concat();
        rows::named::put(work.db, &Orphans { vm: id, node, labels: vm.spec.labels.clone(), disks })?;
    }
    delete_record(work, &vm)?;
    Ok(Reply::Done)
}

/// Deletes the VM's record, which frees its name, address and MAC.
pub(super) fn delete_record(work: &mut Work<'_>, vm: &Vm) -> Result<(), Stop> {
    forwards::take(work, vm.id)?;
    rows::vm::delete(work.db, vm)?;
    super::templates::reserve_for(work, vm)?;
    hand_over_schedules(work, vm, None)?;
    let changes = Changes::none().unset("node", vm.node).unset("ip", vm.ip).unset("mac", vm.mac);
    work.events.add(subject(vm), EventKind::Deleted, changes)
}

/// The name of a VM, the schedules that name it, and the forwards that its deletion has taken so far.
fn belongings(work: &Work<'_>, vm: &Vm) -> Result<Deletion, Stop> {
    let mut backup_schedules = Vec::new();
    for target in work.view.backup_targets()? {
        let name = rows::backup::schedule_name(&target.name, Some(&ScheduleTarget::Vm(vm.id)));
        backup_schedules.extend(rows::named::one::<BackupSchedule>(work.view, &name)?);
    }
    let schedule = rows::named::one(work.view, &vm.id.to_string())?;
    let mut devices = work.view.node(vm.node)?.map(|node| node.host.devices).unwrap_or_default();
    devices.retain(|name, _| vm.spec.hardware.devices.contains(name));
    let forwards = vm.history.deletion.as_ref().map(|earlier| earlier.forwards.clone()).unwrap_or_default();
    Ok(Deletion { name: vm.last_name().clone(), schedule, backup_schedules, devices, forwards })
}

/// Gives a VM these schedules, except those whose target was removed.
fn give_schedules(work: &Work<'_>, from: &Deletion, to: VmId) -> Result<(), Stop> {
    if let Some(schedule) = from.schedule.clone() {
        rows::named::put(work.db, &Schedule { target: ScheduleTarget::Vm(to), ..schedule })?;
    }
    for schedule in from.backup_schedules.iter().cloned() {
        if work.view.backup_target(&schedule.target)?.is_some() {
            rows::named::put(work.db, &BackupSchedule { vms: Some(ScheduleTarget::Vm(to)), ..schedule })?;
        }
    }
    Ok(())
}

/// Ends the schedules that name a VM, or gives them to another one. Its failed backups and its last retention rules are
/// forgotten.
pub(super) fn hand_over_schedules(work: &Work<'_>, from: &Vm, to: Option<VmId>) -> Result<(), Stop> {
    let own = belongings(work, from)?;
    own.schedule.iter().try_for_each(|schedule| rows::named::delete(work.db, schedule))?;
    own.backup_schedules.iter().try_for_each(|schedule| rows::named::delete(work.db, schedule))?;
    to.map_or(Ok(()), |to| give_schedules(work, &own, to))?;
    let vm = Some(from.id);
    for target in work.view.backup_targets()?.into_iter().map(|target| Some(target.name)).chain([None]) {
        if let Some(retention) = work.view.retention(&Series { vm, target: target.clone() })? {
            rows::named::delete(work.db, &retention)?;
        }
        if let Some(target) = target {
            rows::named::delete(work.db, &FailedBackup { vm, target, why: String::new() })?;
        }
    }
    Ok(())
}
