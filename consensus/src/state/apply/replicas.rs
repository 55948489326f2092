//! Commands for replicas, and for the failover to them.

use super::{
    super::{
        events::Changes,
        rows,
        rules::{self, replicas as rule},
        stop::Stop,
    },
    Work, migrations, storage,
    vms::subject,
};
use waifud_model::{
    event::EventKind,
    failover::{Failover, FailoverPolicy},
    ids::{Generation, NodeId, VmId},
    replica::{Point, Replica},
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
    let vm = rule::may_set(work.view, id, replica, expect)?;
    write(work, vm, replica.cloned())
}

fn write(work: &mut Work<'_>, mut vm: Vm, new: Option<Replica>) -> Result<Vm, Stop> {
    let allocation = vm.allocation();
    let old = std::mem::replace(&mut vm.moves.replica, new.clone());
    let shown = |replica: &Replica| format!("on {} every {} s", replica.name, replica.every);
    let changes = match (old, new) {
        (None, None) => Changes::none(),
        (None, Some(new)) => Changes::none().set("replica", shown(&new)),
        (Some(old), Some(new)) => Changes::none().diff("replica", &shown(&old), &shown(&new)).diff(
            "comparisons",
            &old.comparisons,
            &new.comparisons,
        ),
        // Its node deletes it only if it finds this id.
        (Some(old), None) => Changes::none().unset("replica", shown(&old)).set("ended", old.id),
    };
    rows::vm::update(work.db, &vm, allocation)?;
    work.events.add(subject(&vm), EventKind::Changed, changes)?;
    Ok(vm)
}

pub(super) fn fail_over(work: &mut Work<'_>, id: VmId, point: &Point, expect: Generation) -> Result<Vm, Stop> {
    work.caller.at_least(Role::Operator)?;
    let mut moving = rule::may_fail_over(work.view, id, point, Some(expect))?.before;
    migrations::undo(work, &mut moving, "its replica has taken over")?;
    let mut edit = rule::may_fail_over(work.view, id, point, None)?;
    edit.after.generation = edit.before.generation.next();
    migrations::leave_detached(work, &mut edit.after, edit.before.node, &format!("{id} {}", point.snapshot))?;
    let [from, to] = [&edit.before, &edit.after].map(|vm| rules::nodes::find(work.view, vm.node));
    let failover = Failover { at: work.now, from: from?.name, by: FailoverPolicy::Manual };
    edit.after.moves.failovers = edit.before.failovers_with(failover.clone());
    migrations::change_owner(work, &edit.before, &edit.after)?;
    let lost = work.now.since(point.at).as_secs();
    let changes = Changes::none().diff("node", &failover.from, &to?.name).set("failover", format!("{lost} s back"));
    work.events.add(subject(&edit.after), EventKind::Changed, changes.and(storage::new_disks(&edit)))?;
    Ok(edit.after)
}

/// For a node that is removed.
pub(super) fn forget_node(work: &mut Work<'_>, node: NodeId) -> Result<(), Stop> {
    for brief in work.view.vms_brief()?.iter().filter(|brief| brief.vm.has_replica_on(node)) {
        write(work, rules::vms::find(work.view, brief.vm.id)?, None)?;
    }
    Ok(())
}
