//! Forwards that name no networks, and lead to a port which the firewall closes.
//!
//! A new one is refused. One that is older than the rule is reported, because it now admits only the clients that a rule allows.

use crate::{app::App, problem::Failure};
use std::sync::Arc;
use waifud_api::doctor::{Check, Finding};
use waifud_control::{
    error::ControlError,
    forwards::{Forwarded, Forwards},
};
use waifud_model::{
    firewall::{Rule, Service, spelled},
    forward::{Forward, ForwardTarget},
    scope::Scope,
    vm::Vm,
};

const REMEDY: &str = "add it again with waifuctl net forward add … --from NETWORK --replace";

/// `new_vm` is its target, if that is not recorded yet. Adding a forward that exists changes nothing, and is not refused.
pub(super) async fn refuse(app: &App, forward: &Forward, new_vm: Option<Vm>) -> Result<(), Failure> {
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

/// Names the forwards whose port a change of the rules closes.
pub(super) async fn after_change(app: &App, before: &[Rule], after: &[Rule]) -> Result<Vec<String>, Failure> {
    let forwards = app.consensus.read(Forwards::read).await?;
    let new = forwards.all.iter().filter(|one| closed_target(one, before).is_none());
    Ok(new.filter_map(|one| conflict(one, after)).map(|seen| format!("{seen}; {REMEDY}")).collect())
}

/// The doctor's warnings about the forwards to this node's VMs.
pub(crate) async fn findings(app: &App, scope: &Scope) -> Result<Vec<Finding>, Failure> {
    let (rules, mut forwards) = app.consensus.read(|view| Ok((view.net_rules()?, Forwards::read(view)?))).await?;
    forwards.all.retain_mut(|one| {
        one.vms.retain(|vm| vm.node == app.node && scope.has(&vm.spec.labels));
        !one.vms.is_empty()
    });
    let means = "the forward and the rules do not agree on who may connect";
    let warning = |seen| Finding::warning(Check::Other, seen, means, REMEDY).about("open forwards");
    Ok(forwards.all.iter().filter_map(|one| conflict(one, &rules)).map(warning).collect())
}

fn conflict(forwarded: &Forwarded, rules: &[Rule]) -> Option<String> {
    let closed = closed_target(forwarded, rules)?;
    let opening = forwarded.forward.opening();
    Some(match forwarded.passes_rules {
        true => format!("the forward {opening} admits everyone to {closed}, which the firewall closes"),
        false => format!("the firewall closes {closed}, so the forward {opening} admits only what a rule allows"),
    })
}

/// The first closed VM to which it admits everyone. Its labels stand for the VMs that do not exist yet.
fn closed_target(Forwarded { forward, vms, .. }: &Forwarded, rules: &[Rule]) -> Option<String> {
    let ports = Service::behind(forward.ports);
    match &forward.target {
        _ if !forward.from.is_empty() => None,
        ForwardTarget::Labels(labels) if vms.is_empty() => ports.is_closed(labels, rules).then(|| spelled(labels)),
        _ => vms.iter().find(|vm| ports.is_closed(&vm.spec.labels, rules)).map(|vm| vm.name.to_string()),
    }
}
