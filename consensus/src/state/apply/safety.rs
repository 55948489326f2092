//! Commands for the safety rules, and those by which VMs follow them.

use super::{
    super::{differences::diff, events::Changes, rows, rules::safety as rule, stop::Stop},
    Work, replicas,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    firewall::spelled,
    labels::Labels,
    safety::{Follow, SafetyCommand, SafetyRule},
    time::with_unit,
    token::Role,
    vm::Vm,
};

pub(super) fn apply(work: &mut Work<'_>, command: &SafetyCommand) -> Result<Reply, Stop> {
    let vm = match command {
        SafetyCommand::SetRule(new) => return replace(work, &new.labels, Some(new)),
        SafetyCommand::DeleteRule(labels) => return replace(work, labels, None),
        SafetyCommand::ResetReplica { vm, expect } => {
            work.caller.at_least(Role::Operator)?;
            let (vm, stays) = rule::may_reset(work.view, *vm, *expect)?;
            let kept = if stays { [vm.moves.replica.clone(), vm.moves.next_replica.clone()] } else { [None, None] };
            replicas::write(work, vm, kept, Changes::none().set("origin_of_replica", "default"))?
        }
        SafetyCommand::Follow(command) => follow(work, command)?,
    };
    Ok(Reply::Vm(Box::new(vm)))
}

fn replace(work: &mut Work<'_>, labels: &Labels, new: Option<&SafetyRule>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    new.map_or(Ok(()), |new| rule::may_set(work.view, new))?;
    let mut settings = work.view.settings()?;
    settings.safety_rules.retain(|other| other.labels != *labels);
    settings.safety_rules.extend(new.cloned());
    settings.safety_rules.sort_by_cached_key(|rule| spelled(&rule.labels));
    rows::named::put(work.db, &settings)?;
    let covered = if labels.is_empty() { "all VMs".to_owned() } else { spelled(labels) };
    let changes = match new {
        Some(new) => Changes::none().set("safety_rule", covered).set("terms", terms(new)),
        None => Changes::none().unset("safety_rule", covered),
    };
    work.events.add(Subject::Cluster, EventKind::Changed, changes).map(|()| Reply::Done)
}

fn terms(rule: &SafetyRule) -> String {
    let parts = [
        rule.replica.map(|every| format!("replica every {}", with_unit(every))),
        rule.is_automatic.then(|| "automatic failover".to_owned()),
        rule.max_loss.get().map(|_| format!("max loss {}", rule.max_loss)),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

fn follow(work: &mut Work<'_>, command: &Follow) -> Result<Vm, Stop> {
    let [before, mut after] = rule::may_follow(work.view, command, work.now)?;
    work.caller.owner(before.node)?;
    let settings = diff(&before.spec, &after.spec);
    if !settings.is_empty() {
        after.generation = before.generation.next();
    }
    let changes = settings.diff("generation", &before.generation, &after.generation);
    // The reason is reported once, although its words may change.
    let changes = match (&before.moves.unmet, &after.moves.unmet) {
        (None, Some(why)) => changes.text("unmet", why),
        (Some(_), None) => changes.unset("unmet", true),
        _ => changes,
    };
    let changes = changes.and(replicas::origin_changes(&before, &after));
    let replicas = [
        std::mem::replace(&mut after.moves.replica, before.moves.replica.clone()),
        std::mem::replace(&mut after.moves.next_replica, before.moves.next_replica.clone()),
    ];
    if changes.is_empty() && replicas == [before.moves.replica, before.moves.next_replica] {
        return rows::vm::update(work.db, &after, after.allocation()).map(|()| after);
    }
    replicas::write(work, after, replicas, changes)
}
