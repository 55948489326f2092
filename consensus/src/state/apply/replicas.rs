//! Commands for replicas, and for the failover to them.

use super::{
    super::{
        events::Changes,
        rows,
        rules::{self, replicas as rule},
        stop::Stop,
    },
    Work, leases, migrations, storage,
    vms::subject,
};
use waifud_model::{
    event::EventKind,
    failover::{Failover, FailoverPolicy},
    ids::{Generation, NodeId, TaskId, VmId},
    lease::Standing,
    level::FIFTH,
    migration::Moves,
    replica::{Point, Replica},
    safety::ReplicaOrigin,
    token::Role,
    vm::Vm,
};

pub(super) fn set(
    work: &mut Work<'_>,
    id: VmId,
    replica: Option<&Replica>,
    expect: Option<Generation>,
) -> Result<Vm, Stop> {
    work.caller.at_least(Role::Operator)?;
    let mut vm = rule::may_set(work.view, id, replica, expect)?;
    let stays = place(vm.moves.replica.as_ref()) == place(replica);
    let next = if stays { vm.moves.next_replica.clone() } else { None };
    let changes = take_from_rules(work, &mut vm, replica);
    write(work, vm, [replica.cloned(), next], changes)
}

pub(super) fn relocate(
    work: &mut Work<'_>,
    id: VmId,
    wanted: &Replica,
    expect: Option<Generation>,
) -> Result<Vm, Stop> {
    work.caller.at_least(Role::Operator)?;
    let mut vm = rule::may_set(work.view, id, Some(wanted), expect)?;
    let replicas = wanted.beside(vm.moves.replica.as_ref());
    let changes = take_from_rules(work, &mut vm, Some(wanted));
    vm.moves.is_healing = false;
    write(work, vm, replicas, changes)
}

/// Notes that a person has set this replica, or none. One that a rule asks for stays the rule's if it is only moved or compared.
fn take_from_rules(work: &Work<'_>, vm: &mut Vm, new: Option<&Replica>) -> Changes {
    if work.level < FIFTH {
        return Changes::none();
    }
    let before = vm.clone();
    let keeps_terms = vm.moves.replica.as_ref().zip(new).is_some_and(|(old, new)| old.every == new.every && old != new);
    vm.spec.origins.replica = match vm.spec.origins.replica {
        _ if new.is_none() => ReplicaOrigin::Off,
        ReplicaOrigin::Rule if keeps_terms => ReplicaOrigin::Rule,
        _ => ReplicaOrigin::Own,
    };
    vm.moves.unmet = None;
    // The end of a replica says enough.
    if new.is_none() && before.moves.replica.is_some() { Changes::none() } else { origin_changes(&before, vm) }
}

pub(super) fn origin_changes(before: &Vm, after: &Vm) -> Changes {
    let word = |vm: &Vm| match vm.spec.origins.replica {
        ReplicaOrigin::Own | ReplicaOrigin::Awaited(_) => "own",
        ReplicaOrigin::Off => "off",
        ReplicaOrigin::Rule => "rule",
        ReplicaOrigin::Ended(_) => "ended rule",
    };
    Changes::none().diff("origin_of_replica", &word(before), &word(after))
}

pub(super) fn switch(work: &mut Work<'_>, id: VmId, next: TaskId) -> Result<Vm, Stop> {
    let mut vm = rule::may_switch(work.view, id, next)?;
    work.caller.owner(vm.node)?;
    // This refuses a failover that was planned with a point of the old replica.
    let before = vm.generation;
    vm.generation = before.next();
    let changes = Changes::none().diff("generation", &before, &vm.generation);
    // Nobody has asked to delete a replica that was lost, so its node keeps it for a while.
    let lost = vm.moves.replica.as_ref().filter(|_| vm.moves.is_healing);
    let changes = lost.into_iter().fold(changes, |changes, lost| changes.set("surplus", lost.id));
    let next = vm.moves.next_replica.clone();
    write(work, vm, [next, None], changes)
}

fn place(replica: Option<&Replica>) -> Option<(TaskId, NodeId)> {
    replica.map(|replica| (replica.id, replica.node))
}

/// How the next replica has changed. It has ended unless it stays, or has become the present one.
fn next_changes(before: Option<&Replica>, after: &Moves) -> Changes {
    let (present, next) = (after.replica.as_ref(), after.next_replica.as_ref());
    let mut changes = Changes::none();
    if let Some(old) = before.filter(|_| ![place(present), place(next)].contains(&place(before))) {
        changes = changes.unset("next_replica", &old.name).set("ended", old.id);
    }
    if let Some(new) = next.filter(|_| place(next) != place(before)) {
        changes = changes.set("next_replica", &new.name);
    }
    changes
}

/// Gives a VM its present and its next replica, which have the same settings.
pub(super) fn write(
    work: &mut Work<'_>,
    mut vm: Vm,
    [new, next]: [Option<Replica>; 2],
    more: Changes,
) -> Result<Vm, Stop> {
    let allocation = vm.allocation();
    let old = std::mem::replace(&mut vm.moves.replica, new.clone());
    let next = next.zip(new.as_ref()).map(|(next, new)| next.with_settings_of(new));
    let old_next = std::mem::replace(&mut vm.moves.next_replica, next);
    vm.moves.is_healing &= vm.moves.next_replica.is_some();
    let more = next_changes(old_next.as_ref(), &vm.moves).and(more);
    let is_replaced = place(old.as_ref()) != place(new.as_ref());
    if is_replaced {
        leases::end(work, &mut vm, if new.is_some() { "its replica is new" } else { "it has no replica" });
    }
    let shown = |replica: &Replica| format!("on {} every {} s", replica.name, replica.every);
    let changes = match (old, new) {
        (None, None) => Changes::none(),
        (None, Some(new)) => Changes::none().set("replica", shown(&new)),
        (Some(old), Some(new)) if is_replaced => {
            Changes::none().diff("replica", &shown(&old), &shown(&new)).set("ended", old.id)
        }
        (Some(old), Some(new)) => Changes::none().diff("replica", &shown(&old), &shown(&new)).diff(
            "comparisons",
            &old.comparisons,
            &new.comparisons,
        ),
        // Its node deletes it only if it finds this id.
        (Some(old), None) => Changes::none().unset("replica", shown(&old)).set("ended", old.id),
    };
    rows::vm::update(work.db, &vm, allocation)?;
    work.events.add(subject(&vm), EventKind::Changed, changes.and(more))?;
    Ok(vm)
}

/// `lost` is given if no person has asked for it.
pub(super) fn fail_over(
    work: &mut Work<'_>,
    id: VmId,
    point: &Point,
    expect: Generation,
    any_platform: bool,
    lost: Option<u32>,
) -> Result<Vm, Stop> {
    let mut moving = rule::may_fail_over(work.view, id, point, Some(expect))?.before;
    migrations::undo(work, &mut moving, "its replica has taken over")?;
    let mut edit = rule::may_fail_over(work.view, id, point, None)?;
    edit.after.generation = edit.before.generation.next();
    let arrived = edit.after.spec.clone();
    if any_platform {
        edit.after.spec.hardware.take_any_platform();
    }
    migrations::leave_detached(work, &mut edit.after, edit.before.node, &format!("{id} {}", point.snapshot))?;
    let [from, to] = [&edit.before, &edit.after].map(|vm| rules::nodes::find(work.view, vm.node));
    let by = if lost.is_some() { FailoverPolicy::Automatic } else { FailoverPolicy::Manual };
    let back = work.now.since(point.at).as_secs();
    let manual_loss = (work.level >= FIFTH).then(|| u32::try_from(back).unwrap_or(u32::MAX));
    let failover = Failover { at: work.now, from: from?.name, by, lost: lost.or(manual_loss) };
    edit.after.moves.lease = edit.before.moves.lease.clone().map(|lease| match lease.standing {
        Standing::Held => lease.ended(Standing::TakenOver, work.now),
        _ => lease,
    });
    edit.after.moves.failovers = edit.before.failovers_with(failover.clone());
    migrations::change_owner(work, &edit.before, &edit.after)?;
    let how = match lost {
        Some(lost) => format!("automatically, losing at most {lost} s"),
        None => format!("{back} s back"),
    };
    let changes = Changes::none().diff("node", &failover.from, &to?.name).set("failover", how);
    let changes = changes.and(super::super::differences::diff(&arrived, &edit.after.spec));
    let changes = changes.and(next_changes(edit.before.moves.next_replica.as_ref(), &edit.after.moves));
    work.events.add(subject(&edit.after), EventKind::Changed, changes.and(storage::new_disks(&edit)))?;
    Ok(edit.after)
}

/// For a node that is removed.
pub(super) fn forget_node(work: &mut Work<'_>, node: NodeId) -> Result<(), Stop> {
    for brief in work.view.vms_brief()?.iter().filter(|brief| brief.vm.any_replica_on(node).is_some()) {
        let mut vm = rules::vms::find(work.view, brief.vm.id)?;
        if work.level >= FIFTH {
            vm.spec.origins = vm.origins_without_replica();
        }
        let other = vm.moves.replica.iter().chain(&vm.moves.next_replica).find(|replica| replica.node != node).cloned();
        write(work, vm, [other, None], Changes::none())?;
    }
    Ok(())
}
