//! Commands for pools, snapshots and schedules.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::{storage as rules, vms},
        stop::Stop,
    },
    Work, ahead, changes, imports, pools,
    vms::subject,
};
use waifud_model::{
    app::Update,
    command::Reply,
    event::{EventKind, Subject},
    hardware::DataDisk,
    ids::{NodeId, VmId},
    name::SnapshotName,
    reject::Reject,
    storage::{
        Erasure, NodePools, Orphans, Retention, RuleChange, Schedule, ScheduleTarget, Series, StorageCommand,
        StorageEvent,
    },
    token::Role,
};

pub(super) fn apply(work: &mut Work<'_>, command: &StorageCommand) -> Result<Reply, Stop> {
    match command {
        StorageCommand::SetPools { node, pools } => set_pools(work, *node, pools),
        StorageCommand::DefinePool(pool) => pools::replace(work, &pool.name, Some(pool)),
        StorageCommand::DeletePool(name) => pools::replace(work, name, None),
        StorageCommand::Restore { vm, snapshot, name, disks, expect } => {
            rules::operator_or_updater(work.view, &work.caller, *vm)?;
            let edit = rules::may_restore(work.view, *vm, *snapshot, disks, *expect)?;
            let changes = restored(name, &edit);
            changes::write(work, edit, changes)
        }
        StorageCommand::SetSchedule(schedule) => set_schedule(work, &schedule.target, Some(schedule)),
        StorageCommand::DeleteSchedule(target) => set_schedule(work, target, None),
        StorageCommand::Import(create) => imports::import(work, create),
        StorageCommand::Release { vm, expect } => imports::release(work, *vm, *expect),
        StorageCommand::DeleteWithUserDisks { vm, expect } => imports::delete_with_disks(work, *vm, *expect),
        StorageCommand::Detach { vm, disk, expect } => imports::detach(work, *vm, disk, *expect),
        StorageCommand::Retain(series, change) => retain(work, series, change),
        StorageCommand::ReportAhead(report) => ahead::report(work, report),
        StorageCommand::ForgetAhead(vm) => ahead::forget(work, *vm),
        StorageCommand::Adopt(vm) => ahead::adopt(work, *vm),
        StorageCommand::ForgetDetached(vm, disk) => forget_detached(work, *vm, disk),
        StorageCommand::ReportErased(erasure) => report_erased(work, erasure),
        StorageCommand::NoteUpdate(vm, update) => note_update(work, *vm, update),
        StorageCommand::Record { vm, event } => {
            work.caller.operator_or_node()?;
            let vm = vms::find(work.view, *vm)?;
            work.caller.at_least_or_owner(Role::Operator, vm.node)?;
            rules::may_record(&vm, event)?;
            let changes = match event {
                StorageEvent::SnapshotCreated(name) => Changes::none().set("snapshot", name),
                StorageEvent::SnapshotDeleted(name) => Changes::none().unset("snapshot", name),
                StorageEvent::Notice(text) => Changes::none().text("storage", text),
            };
            work.events.add(subject(&vm), EventKind::Changed, changes)?;
            Ok(Reply::Vm(Box::new(vm)))
        }
    }
}

fn report_erased(work: &mut Work<'_>, Erasure { vm, name, disk, pool }: &Erasure) -> Result<Reply, Stop> {
    work.caller.node()?;
    let what = disk.as_ref().map_or_else(|| "its disks were".to_owned(), |disk| format!("its removed disk {disk} was"));
    let text = format!("{what} erased early, because pool {pool} had less than its reserve free");
    work.events.add(Subject::Vm(*vm, name.clone()), EventKind::Changed, Changes::none().text("storage", &text))?;
    Ok(Reply::Done)
}

/// The generation stays, because the guest's definition does.
fn note_update(work: &mut Work<'_>, id: VmId, update: &Update) -> Result<Reply, Stop> {
    let mut vm = vms::find_changeable(work.view, id, None)?;
    work.caller.owner(vm.node)?;
    vm.history.update = Some(Box::new(update.clone()));
    rows::vm::update(work.db, &vm, vm.allocation())?;
    let changes = Changes::none().set("update", update.phase);
    let changes = if update.phase.has_failed() { changes.text("why", &update.why) } else { changes };
    work.events.add(subject(&vm), EventKind::Changed, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}

fn forget_detached(work: &mut Work<'_>, vm: VmId, disk: &DataDisk) -> Result<Reply, Stop> {
    let changes = Changes::none().unset("detached", &disk.name);
    let orphans = named::one::<Orphans>(work.view, &vm.to_string())?;
    let Some(mut orphans) = orphans.filter(|orphans| orphans.disks.contains(disk)) else {
        let before = vms::find_changeable(work.view, vm, None)?;
        work.caller.owner(before.node)?;
        let mut after = before.clone();
        after.history.detached.retain(|other| other != disk);
        return changes::write(work, vms::Edit { before, after }, changes);
    };
    work.caller.owner(orphans.node)?;
    orphans.disks.retain(|other| other != disk);
    if orphans.disks.is_empty() { named::delete(work.db, &orphans) } else { named::put(work.db, &orphans) }?;
    Ok(Reply::Done)
}

fn retain(work: &mut Work<'_>, series: &Series, change: &RuleChange) -> Result<Reply, Stop> {
    match (change, series.vm) {
        (RuleChange::Now, Some(_)) => work.caller.at_least(Role::Operator)?,
        (RuleChange::Now, None) => work.caller.at_least(Role::Admin)?,
        _ => drop(work.caller.node()?),
    }
    let (vm, keep) = rules::may_retain(work.view, series)?;
    let known = work.view.retention(series)?;
    let earlier = known.as_ref().and_then(|known| known.earlier.clone());
    let record = Retention::after(known, series.clone(), keep.clone(), change.clone(), work.now);
    named::put(work.db, &record)?;
    if *change == RuleChange::Now || (record.earlier.is_some() && record.earlier != earlier) {
        let what =
            series.target.as_ref().map_or_else(|| "snapshots".to_owned(), |target| format!("backups in {target}"));
        let when = if *change == RuleChange::Now { "now" } else { "in seven days" };
        let changes = Changes::none().set("retention", format_args!("{what}: keep {keep} takes effect {when}"));
        work.events.add(vm.as_ref().map_or(Subject::Cluster, subject), EventKind::Changed, changes)?;
    }
    Ok(vm.map_or(Reply::Done, |vm| Reply::Vm(Box::new(vm))))
}

fn set_pools(work: &mut Work<'_>, id: NodeId, pools: &NodePools) -> Result<Reply, Stop> {
    work.caller.owner(id)?;
    let mut node = work.view.node(id)?.ok_or(Reject::NoSuchNode(id))?;
    let names = |pools: &NodePools| {
        pools.keys().filter(|name| !name.is_default()).map(ToString::to_string).collect::<Vec<_>>().join(" ")
    };
    let old = names(&std::mem::replace(&mut node.pools, pools.clone()));
    rows::node::update(work.db, &node)?;
    if old != names(pools) {
        let changes = Changes::none().diff("pools", &old, &names(pools));
        work.events.add(Subject::Node(id, node.name), EventKind::Changed, changes)?;
    }
    Ok(Reply::Done)
}

/// The changes in the event of a restore. No disk appears as removed, because the owner would then delete it.
fn restored(name: &SnapshotName, edit @ vms::Edit { before, after }: &vms::Edit) -> Changes {
    let changes = Changes::none().set("restored", name).and(new_disks(edit));
    let detached = before.spec.hardware.disks.iter().filter(|disk| after.spec.hardware.disk(&disk.name).is_none());
    detached.fold(changes, |changes, disk| changes.set("detached", &disk.name))
}

/// The changes of a VM whose disks all start from a snapshot.
pub(super) fn new_disks(vms::Edit { before, after }: &vms::Edit) -> Changes {
    let mut changes = Changes::none()
        .diff("instance", &before.instance, &after.instance)
        .diff("disk_life", &before.disk_life, &after.disk_life)
        .diff("disk", &before.spec.disk, &after.spec.disk)
        .diff("pool", &before.spec.hardware.pool, &after.spec.hardware.pool)
        .diff("firmware", &before.spec.hardware.firmware, &after.spec.hardware.firmware);
    for disk in &after.spec.hardware.disks {
        changes = changes.set(&format!("disks.{}", disk.name), disk.size);
    }
    changes
}

fn set_schedule(work: &mut Work<'_>, target: &ScheduleTarget, new: Option<&Schedule>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let (vm, old) = rules::may_schedule(work.view, target)?;
    old.iter().try_for_each(|old| named::delete(work.db, old))?;
    new.into_iter().try_for_each(|new| named::put(work.db, new))?;
    let shown = |schedule: Option<&Schedule>| {
        schedule.map_or_else(
            || "none".to_owned(),
            |one| waifud_model::storage::describe(one.every, one.at.map(|at| at.times), one.keep),
        )
    };
    let changes = Changes::none().diff("schedule", &shown(old.as_ref()), &shown(new));
    let Some(vm) = vm else {
        work.events.add(Subject::Cluster, EventKind::Changed, changes.set("labels", target))?;
        return Ok(Reply::Done);
    };
    work.events.add(subject(&vm), EventKind::Changed, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}
