//! Commands that add and delete forwards, and what happens to the forwards of a VM that is deleted or replaced.

use super::{
    super::{events::Changes, rows::named, rules::forwards as rules, stop::Stop},
    Work, vms,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    firewall::Service,
    forward::{Forward, ForwardCommand, ForwardTarget, Ports},
    ids::VmId,
    vm::Vm,
};

pub(super) fn apply(work: &mut Work<'_>, command: &ForwardCommand) -> Result<Reply, Stop> {
    match command {
        ForwardCommand::Add { forward, replace } => {
            let old = rules::may_add(work.view, &work.caller, forward, *replace, None)?;
            if let Some(old) = old.filter(|old| old != forward) {
                delete(work, &old)?;
            }
            put(work, forward)?;
        }
        ForwardCommand::Delete(id) => {
            let forward = rules::may_delete(work.view, &work.caller, *id)?;
            delete(work, &forward)?;
        }
    }
    Ok(Reply::Done)
}

/// Notes the forwards whose clients the rules would shut out from feature level 5 on.
pub(super) fn keep_open(work: &Work<'_>) -> Result<(), Stop> {
    let (mut forwards, rules, vms) = (work.view.forwards()?, work.view.net_rules()?, work.view.vms_brief()?);
    forwards.retain(|forward| {
        let mut reached = vms.iter().filter(|brief| forward.reaches(&brief.vm));
        let ports = Service::behind(forward.ports);
        forward.from.is_empty() && reached.any(|brief| ports.is_closed(&brief.vm.spec.labels, &rules))
    });
    if forwards.is_empty() {
        return Ok(());
    }
    let mut settings = work.view.settings()?;
    settings.open_forwards = forwards.iter().map(Forward::id).collect();
    settings.open_forwards.sort_unstable();
    named::put(work.db, &settings)
}

/// Adds the forwards that were requested with a VM, which is recorded already.
pub(super) fn add_for_new(work: &mut Work<'_>, vm: &Vm, ports: &[Ports]) -> Result<(), Stop> {
    for forward in ports.iter().map(|ports| Forward::to_vm(vm.id, *ports)) {
        rules::may_add(work.view, &work.caller, &forward, false, Some(vm))?;
        put(work, &forward)?;
    }
    Ok(())
}

/// Deletes the forwards that name a VM, and returns them.
pub(super) fn take(work: &mut Work<'_>, vm: VmId) -> Result<Vec<Forward>, Stop> {
    let mut own = work.view.forwards()?;
    own.retain(|forward| forward.target == ForwardTarget::Vm(vm));
    own.iter().try_for_each(|forward| delete(work, forward))?;
    Ok(own)
}

/// Gives forwards that were [taken](take) to a recorded VM, except those whose ports or address others have got since.
pub(super) fn give(work: &mut Work<'_>, forwards: &[Forward], vm: VmId) -> Result<(), Stop> {
    if forwards.is_empty() {
        return Ok(());
    }
    let present = work.view.forwards()?;
    let nodes = work.view.nodes_brief()?;
    let is_free = |forward: &&Forward| {
        let is_of_node = nodes.iter().any(|node| forward.may_be_at(node.advertise.ip().to_canonical()));
        !is_of_node && !present.iter().any(|other| other.overlaps(forward))
    };
    let mut free = forwards.iter().filter(is_free);
    free.try_for_each(|forward| put(work, &Forward { target: ForwardTarget::Vm(vm), ..forward.clone() }))
}

fn put(work: &mut Work<'_>, forward: &Forward) -> Result<(), Stop> {
    named::put(work.db, forward)?;
    let (subject, text) = describe(work, forward)?;
    work.events.add(subject, EventKind::Changed, Changes::none().set("forward", text))
}

fn delete(work: &mut Work<'_>, forward: &Forward) -> Result<(), Stop> {
    named::delete(work.db, forward)?;
    let mut settings = work.view.settings()?;
    if let Some(at) = settings.open_forwards.iter().position(|id| *id == forward.id()) {
        settings.open_forwards.remove(at);
        named::put(work.db, &settings)?;
    }
    let (subject, text) = describe(work, forward)?;
    work.events.add(subject, EventKind::Changed, Changes::none().unset("forward", text))
}

/// The subject and the text of a forward's events.
fn describe(work: &Work<'_>, forward: &Forward) -> Result<(Subject, String), Stop> {
    if let ForwardTarget::Vm(id) = forward.target
        && let Some(vm) = work.view.vm(id)?
    {
        return Ok((vms::subject(&vm), forward.to_string()));
    }
    Ok((Subject::Cluster, format!("{forward} to {}", forward.target)))
}
