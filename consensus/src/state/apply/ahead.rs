//! Commands for VMs whose nodes are [ahead](Ahead) of the state.

use super::{
    super::{
        differences::diff,
        events::Changes,
        rows::{self, Word as _, named},
        rules::ahead::{self as rules, Adoption},
        stop::Stop,
    },
    Work, changes, forwards,
    vms::{self, subject},
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    ids::{NodeId, VmId},
    migration::Moves,
    storage::{Ahead, Lead},
    token::Role,
    vm::Vm,
};

/// The record's counters overtake those of the node, so that no number is used twice.
pub(super) fn report(work: &mut Work<'_>, ahead: &Ahead) -> Result<Reply, Stop> {
    work.caller.owner(ahead.vm.node)?;
    let record = rules::may_report(work.view, ahead)?;
    if ahead.lead != Lead::Counters {
        named::put(work.db, ahead)?;
    }
    let Some(before) = record else { return event(work, Changes::none().set("ahead", ahead.vm.id)) };
    let mut after = before.clone().with_counters_of(&ahead.vm);
    after.generation = before.generation.max(ahead.vm.generation).next();
    rows::vm::update(work.db, &after, before.allocation())?;
    let changes = Changes::none()
        .text("storage", "an older state was put back, and its node is ahead of it")
        .diff("generation", &before.generation, &after.generation)
        .diff("desired", &before.desired.word(), &after.desired.word());
    work.events.add(subject(&after), EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

pub(super) fn forget(work: &mut Work<'_>, vm: VmId) -> Result<Reply, Stop> {
    let Some(ahead) = work.view.ahead(vm)? else { return Ok(work.caller.node().map(|_| Reply::Done)?) };
    work.caller.owner(ahead.vm.node)?;
    named::delete(work.db, &ahead)?;
    event(work, Changes::none().unset("ahead", vm))
}

pub(super) fn forget_node(work: &Work<'_>, node: NodeId) -> Result<(), Stop> {
    work.view
        .all_ahead()?
        .iter()
        .filter(|ahead| ahead.vm.node == node)
        .try_for_each(|ahead| named::delete(work.db, ahead))
}

pub(super) fn adopt(work: &mut Work<'_>, vm: VmId) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let ahead = rules::find(work.view, vm)?;
    named::delete(work.db, &ahead)?;
    if let Some(record) = work.view.vm(vm)?.filter(|record| record.node != ahead.vm.node) {
        super::migrations::release(work, &record)?;
        let Moves { replica, epoch, .. } = ahead.vm.moves.clone();
        let is_member = replica.as_ref().map_or(Ok(false), |replica| work.view.has_node(replica.node))?;
        let moves = Moves { replica: replica.filter(|_| is_member), epoch, ..Moves::default() };
        super::migrations::change_owner(work, &record, &Vm { node: ahead.vm.node, moves, ..record.clone() })?;
    } else if let Some(mut record) = work.view.vm(vm)? {
        super::migrations::undo(work, &mut record, "an older state was put back")?;
    }
    let adopted = Changes::none().set("adopted", true);
    match rules::may_adopt(work.view, ahead.vm, work.now)? {
        Adoption::New(new) => {
            // A VM that a restore has replaced has the id of its successor as that of its guest.
            let replaced = work.view.vms_brief()?.into_iter().find(|other| other.vm.guest_id() == vm);
            let taken = replaced.map(|replaced| forwards::take(work, replaced.vm.id)).transpose()?;
            let reply = vms::insert(work, *new, adopted)?;
            forwards::give(work, &taken.unwrap_or_default(), vm).map(|()| reply)
        }
        Adoption::Changed(edit) => {
            let changes = adopted
                .diff("phase", &edit.before.phase.word(), &edit.after.phase.word())
                .diff("name", &edit.before.name, &edit.after.name)
                .diff("ip", &edit.before.ip, &edit.after.ip)
                .diff("mac", &edit.before.mac, &edit.after.mac)
                .diff("disk_life", &edit.before.disk_life, &edit.after.disk_life)
                .and(diff(&edit.before.spec, &edit.after.spec));
            let taken = edit.before.history.deletion.iter().flat_map(|deletion| deletion.forwards.clone());
            let taken: Vec<_> = taken.collect();
            let reply = changes::write(work, *edit, changes)?;
            forwards::give(work, &taken, vm).map(|()| reply)
        }
    }
}

fn event(work: &mut Work<'_>, changes: Changes) -> Result<Reply, Stop> {
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}
