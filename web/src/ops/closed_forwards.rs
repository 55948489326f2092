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
use waifud_control::{
    error::ControlError,
    forwards::{Forwarded, Forwards},
};
use waifud_model::{
    firewall::{Allow, Rule, Service, Source},
    forward::Forward,
    labels::Labels,
    scope::Scope,
    vm::Vm,
};

/// `new_vm` is its target, if that is not recorded yet. Adding a forward that exists changes nothing, and is not refused.
pub(super) async fn refuse(app: &App, scope: &Scope, forward: &Forward, new_vm: Option<Vm>) -> Result<(), Failure> {
    if !scope.is_whole() && !forward.from.is_empty() {
        return refuse_beyond_scope(app, scope, forward).await;
    }
    let new = forward.clone();
    let read = app.consensus.read(move |view| {
        let added = if view.forwards()?.contains(&new) { Vec::new() } else { vec![new] };
        Ok((view.net_rules()?, Forwards::of(view, added)?))
    });
    let (rules, mut forwards) = read.await?;
    let Some(mut forwarded) = forwards.all.pop() else { return Ok(()) };
    let (field, remedy) = match new_vm {
        Some(_) => ("forwards", "create the VM without this forward, and add it with the networks that may connect"),
        None => ("from", "name the networks that may connect"),
    };
    forwarded.vms.extend(new_vm.map(Arc::new));
    let Some(closed) = closed_target(&forwarded, &rules) else { return Ok(()) };
    let ports = Service::behind(forward.ports);
    let why = format!(
        "the firewall closes {closed}, but this forward would admit everyone; {remedy}, or add a rule that allows {ports} from anywhere"
    );
    Err(ControlError::Field { field, why }.into())
}

/// The networks of a forward pass the rules. So a team must not name those that the rules of others keep out of its VMs.
async fn refuse_beyond_scope(app: &App, scope: &Scope, forward: &Forward) -> Result<(), Failure> {
    let new = forward.clone();
    let (rules, forwards) = app.consensus.read(|view| Ok((view.net_rules()?, Forwards::of(view, vec![new])?))).await?;
    let ports = Service::behind(forward.ports);
    let is_foreign = |rule: &&Rule| matches!(rule, Rule::Allow(allow) if !scope.has(&allow.to));
    for vm in forwards.all.iter().flat_map(|one| &one.vms) {
        let needed = |network| Allow { to: vm.spec.labels.clone(), ports, from: Source::Network(network) };
        if rules.iter().filter(is_foreign).any(|rule| rule.guards(&vm.spec.labels))
            && let Some(network) = forward.from.iter().find(|network| needed(**network).admits_more_than(&rules))
        {
            let why = format!("rules outside the token's scope keep {network} from {ports} of {}", vm.name);
            return Err(ControlError::Field { field: "from", why }.into());
        }
    }
    Ok(())
}

/// Names the forwards whose port a change of the rules closes.
pub(super) async fn after_change(app: &App, before: &[Rule], after: &[Rule]) -> Result<Vec<String>, Failure> {
    let forwards = app.consensus.read(Forwards::read).await?;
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
    let means = "the forward and the rules do not agree on who may connect";
    let warning = |Conflict { seen, command }| Finding::warning(Check::OpenForwards, seen, means, command);
    Ok(forwards.all.iter().filter_map(|one| conflict(one, &rules)).map(warning).collect())
}
