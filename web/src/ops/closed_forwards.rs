//! Forwards that name no networks, and lead to a port which the firewall closes.
//!
//! A new one is refused. One that is older than the rule is reported, because it now admits only the clients that a rule allows.

use crate::{
    app::App,
    problem::Failure,
    view::forward::{Conflict, closed_target, conflict},
};
use std::sync::Arc;
use waifud_api::doctor::{Check, Finding};
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    error::ControlError,
    forwards::{Forwarded, Forwards},
};
use waifud_model::{
    firewall::{Allow, Guards, Rule, Service, Source},
    forward::{Forward, ForwardTarget},
    labels::Labels,
    scope::Scope,
    vm::Vm,
};

/// `forwarded` includes its VM if that `is_new`, and so not recorded yet. Adding a forward that exists changes nothing, and is not refused.
pub(super) fn refusal(
    view: &View<'_>,
    scope: &Scope,
    forwarded: &Forwarded,
    exists: bool,
    is_new: bool,
) -> Result<Option<ControlError>, ReadError> {
    let forward = &forwarded.forward;
    if !scope.is_whole() && !forward.from.is_empty() {
        return beyond_scope(view, scope, forwarded);
    }
    if exists || !forward.from.is_empty() {
        return Ok(None);
    }
    let rules = match (&forwarded.vms[..], &forward.target) {
        ([], ForwardTarget::Labels(labels)) => view.rules_allowing(labels)?,
        ([], _) => Vec::new(),
        ([vm], _) => view.rules_allowing(&vm.spec.labels)?,
        _ => view.net_rules()?,
    };
    let (field, remedy) = match is_new {
        true => ("forwards", "create the VM without this forward, and add it with the networks that may connect"),
        false => ("from", "name the networks that may connect"),
    };
    let Some(closed) = closed_target(forwarded, &Guards::new(&rules)) else { return Ok(None) };
    let ports = Service::behind(forward.ports);
    let why = format!(
        "the firewall closes {closed}, but this forward would admit everyone; {remedy}, or add a rule that allows {ports} from anywhere"
    );
    Ok(Some(ControlError::Field { field, why }))
}

/// The networks of a forward pass the rules. So a team must not name those that the rules of others keep out of its VMs.
fn beyond_scope(
    view: &View<'_>,
    scope: &Scope,
    Forwarded { forward, vms, .. }: &Forwarded,
) -> Result<Option<ControlError>, ReadError> {
    let rules = view.net_rules()?;
    let ports = Service::behind(forward.ports);
    let is_foreign = |rule: &&Rule| matches!(rule, Rule::Allow(allow) if !scope.has(&allow.to));
    for vm in vms {
        let needed = |network| Allow { to: vm.spec.labels.clone(), ports, from: Source::Network(network) };
        if rules.iter().filter(is_foreign).any(|rule| rule.guards(&vm.spec.labels))
            && let Some(network) = forward.clients().find(|network| needed(*network).admits_more_than(&rules))
        {
            let why = format!("rules outside the token's scope keep {network} from {ports} of {}", vm.name);
            return Ok(Some(ControlError::Field { field: "from", why }));
        }
    }
    Ok(None)
}

/// Names the forwards whose port a change of the rules closes.
pub(super) async fn after_change(app: &App, before: &[Rule], after: &[Rule]) -> Result<Vec<String>, Failure> {
    let forwards = app.consensus.read(Forwards::read).await?;
    let (before, after) = (&Guards::new(before), &Guards::new(after));
    let new = forwards.all.iter().filter(|one| closed_target(one, before).is_none());
    Ok(new.filter_map(|one| conflict(one, after)).map(|conflict| conflict.to_string()).collect())
}

/// The same for a VM that gets these labels.
pub(super) async fn after_labels(app: &App, vm: &Vm, labels: &Labels) -> Result<Vec<String>, Failure> {
    if vm.spec.labels == *labels {
        return Ok(Vec::new());
    }
    let read = app.consensus.read(|view| Ok((view.net_rules()?, view.forwards()?, view.settings()?, view.level()?)));
    let (rules, forwards, settings, level) = read.await?;
    let rules = Guards::new(&rules);
    let mut after = vm.clone();
    after.spec.labels = labels.clone();
    let conflict_of = |forward: &Forward, vm: &Vm| {
        let vm = forward.reaches(vm).then(|| Arc::new(vm.clone()))?;
        let passes_rules = settings.passes_rules(forward, level);
        conflict(&Forwarded { forward: forward.clone(), vms: vec![vm], named: None, passes_rules }, &rules)
    };
    let new = forwards.iter().filter(|forward| conflict_of(forward, vm).is_none());
    Ok(new.filter_map(|forward| conflict_of(forward, &after)).map(|conflict| conflict.to_string()).collect())
}

/// The doctor's warnings about the forwards to this node's VMs.
pub(crate) async fn findings(app: &App, scope: &Scope) -> Result<Vec<Finding>, Failure> {
    let (rules, mut forwards) = app.consensus.read(|view| Ok((view.net_rules()?, Forwards::read(view)?))).await?;
    forwards.all.retain_mut(|one| {
        one.vms.retain(|vm| vm.node == app.node && scope.has(&vm.spec.labels));
        !one.vms.is_empty()
    });
    let rules = Guards::new(&rules);
    let means = "the forward and the rules do not agree on who may connect";
    let warning = |Conflict { seen, command }| Finding::warning(Check::OpenForwards, seen, means, command);
    Ok(forwards.all.iter().filter_map(|one| conflict(one, &rules)).map(warning).collect())
}
