//! Commands for pools, snapshots and schedules.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::{storage as rules, vms},
        stop::Stop,
    },
    Work, changes, imports,
    vms::subject,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    ids::NodeId,
    name::SnapshotName,
    reject::Reject,
    storage::{NodePools, Schedule, ScheduleTarget, StorageCommand, StorageEvent},
    token::Role,
};

pub(super) fn apply(work: &mut Work<'_>, command: &StorageCommand) -> Result<Reply, Stop> {
    rules::check_level(work.level)?;
    match command {
        StorageCommand::SetPools { node, pools } => set_pools(work, *node, pools),
        StorageCommand::Restore { vm, snapshot, name, disks, expect } => {
            work.caller.at_least(Role::Operator)?;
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
fn restored(name: &SnapshotName, vms::Edit { before, after }: &vms::Edit) -> Changes {
    let mut changes = Changes::none()
        .set("restored", name)
        .diff("instance", &before.instance, &after.instance)
        .diff("disk_life", &before.disk_life, &after.disk_life)
        .diff("disk", &before.spec.disk, &after.spec.disk)
        .diff("pool", &before.spec.hardware.pool, &after.spec.hardware.pool)
        .diff("firmware", &before.spec.hardware.firmware, &after.spec.hardware.firmware);
    for disk in &after.spec.hardware.disks {
        changes = changes.set(&format!("disks.{}", disk.name), disk.size);
    }
    let detached = before.spec.hardware.disks.iter().filter(|disk| after.spec.hardware.disk(&disk.name).is_none());
    detached.fold(changes, |changes, disk| changes.set("detached", &disk.name))
}

fn set_schedule(work: &mut Work<'_>, target: &ScheduleTarget, new: Option<&Schedule>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let (vm, old) = rules::may_schedule(work.view, target)?;
    old.iter().try_for_each(|old| named::delete(work.db, old))?;
    new.into_iter().try_for_each(|new| named::put(work.db, new))?;
    let shown = |schedule: Option<&Schedule>| {
        schedule.map_or_else(|| "none".to_owned(), |Schedule { every, keep, .. }| format!("every {every}, keep {keep}"))
    };
    let changes = Changes::none().diff("schedule", &shown(old.as_ref()), &shown(new));
    let Some(vm) = vm else {
        work.events.add(Subject::Cluster, EventKind::Changed, changes.set("labels", target))?;
        return Ok(Reply::Done);
    };
    work.events.add(subject(&vm), EventKind::Changed, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}
