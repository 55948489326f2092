//! Plans and adds the firewall's rules for `apply`. All new ones go in one request, because the first rule for a VM closes what
//! the next one opens. No VM is created or labelled before that, because it would be open in between.

use super::{
    network::Network,
    plan::{Action, Object, Plan, Step},
    survey::describe,
};
use crate::{context::Context, exit::Failure, wait};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    firewall::NetRulesChange,
    vm_change::Loss,
};
use waifud_model::firewall::Rule;

pub(super) const WITHOUT_RULES: &str = "it may need the new rules, which cannot be added";

/// Adds a step for each rule to a plan that has those of the VMs.
pub(super) async fn plan(context: &Context, network: &Network<'_>, plan: &mut Plan) -> Result<(), Failure> {
    let present: BTreeSet<_> = network.rules.iter().map(Rule::id).collect();
    // The exports of two VMs may have the same rule.
    let wanted: BTreeMap<_, _> = network.wanted_rules.iter().map(|rule| (rule.to_string(), rule.clone())).collect();
    let step = |(name, rule): (String, Rule)| {
        let action = if present.contains(&rule.id()) { Action::Unchanged } else { Action::Rule { rule } };
        Step { object: Object::rule(name), action, notes: Vec::new() }
    };
    plan.steps.extend(wanted.into_iter().map(step));
    let request = request(&plan.steps);
    if request.add.is_empty() {
        return Ok(());
    }
    // The dry runs of the VMs have not counted the new rules, which close them before they change.
    for step in &mut plan.steps {
        let Action::Change { wanted, vm, difference, .. } = &mut step.action else { continue };
        if let Some(labels) = &wanted.document.labels
            && network.wanted_rules.iter().any(|rule| matches!(rule, Rule::Allow(_)) && rule.guards(labels))
        {
            difference.losses.retain(|loss| loss.of != Loss::RULES);
            difference.update.confirm_losses = !difference.losses.is_empty();
        }
        let labels = wanted.document.labels.as_ref().unwrap_or(&vm.labels);
        if vm.hardware.bridges.is_empty()
            && difference.update.bridges.as_ref().is_some_and(|bridges| !bridges.is_empty())
            && network.wanted_rules.iter().any(|rule| rule.guards(&vm.labels) && rule.guards(labels))
            && difference.losses.iter().all(|loss| loss.of != Loss::LAN)
        {
            difference.losses.push(Loss::of_lan(&vm.name));
            difference.update.confirm_losses = true;
        }
    }
    let is_new = |step: &&mut Step| matches!(step.action, Action::Rule { .. });
    match context.client.change_net_rules(&request, true, &IdempotencyKey::random()).await {
        Ok(answer) => {
            let mut notes = context.value(answer).notes;
            if !notes.is_empty() && plan.steps.iter().any(|step| step.action.sets_labels()) {
                notes.push("this does not count the VMs that are created or labelled below".to_owned());
            }
            if let Some(last) = plan.steps.iter_mut().rfind(is_new) {
                last.notes = notes;
            }
        }
        Err(ClientError::Problem(problem)) => {
            for Step { action, .. } in &mut plan.steps {
                let why = match action {
                    Action::Rule { .. } => describe(&problem),
                    _ if action.sets_labels() => WITHOUT_RULES.to_owned(),
                    _ => continue,
                };
                *action = Action::Cannot { fields: action.details().0.to_vec(), why: vec![why], exit: problem.exit() };
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// The request for the steps that add or delete rules.
pub(super) fn request(steps: &[Step]) -> NetRulesChange {
    let mut request = NetRulesChange::default();
    for step in steps {
        match &step.action {
            Action::Rule { rule } => request.add.push(rule.clone().into()),
            Action::DeleteRule { id } => request.delete.push(*id),
            _ => {}
        }
    }
    request
}

pub(super) async fn send(context: &Context, request: &NetRulesChange) -> Result<(), Failure> {
    let (key, done) = (IdempotencyKey::random(), if request.add.is_empty() { "deleted" } else { "added" });
    let changed = context.value(wait::accepted(context.client.change_net_rules(request, false, &key)).await?);
    changed.rules.iter().for_each(|rule| context.progress.done(&format!("rule {} is {done}", rule.text), ""));
    Ok(())
}
