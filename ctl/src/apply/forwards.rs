//! Plans the forwards of `apply`. A document describes its forward completely, and replaces the one with the same opening.

use super::{
    compare::Field,
    network::{Network, overlap},
    plan::{Action, Object, Step},
    survey::describe,
};
use crate::{
    context::Context,
    exit::Failure,
    views::forward::{is_wider, requested_target},
};
use std::collections::BTreeMap;
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    exit::Exit,
    forward::{ForwardCreate, ForwardCreateQuery},
    problem::Problem,
    vm_change::Loss,
};
use waifud_model::{
    firewall::{Rule, Service, spelled},
    forward::is_global,
    name::VmName,
};

/// `is_coming` says whether an earlier step creates or changes a VM, so that its forwards cannot be checked yet.
pub(super) async fn steps(
    context: &Context,
    network: &Network,
    is_coming: impl Fn(&VmName) -> bool,
) -> Result<Vec<Step>, Failure> {
    let present: BTreeMap<_, _> =
        network.forwards.iter().map(|forward| (forward.opening.as_str(), forward.request())).collect();
    let deleted = if network.prunes { network.other_forwards() } else { Vec::new() };
    let deleted = Vec::from_iter(deleted.iter().filter(|other| !other.is_shared).map(|other| other.forward.request()));
    let rules = network.final_rules();
    let mut steps = Vec::new();
    let mut earlier = BTreeMap::<_, Vec<ForwardCreate>>::new();
    for request in network.wanted_forwards.iter().cloned() {
        let at_address = earlier.entry(request.at).or_default();
        let overlapped = at_address.iter().find(|other| overlap(other, &request)).map(ForwardCreate::opening);
        at_address.push(request.clone());
        let object = Object::forward(request.opening());
        let old = present.get(object.name.as_str());
        let fields = old.map(|old| differences(old, &request)).unwrap_or_default();
        let losses = Vec::from_iter(old.filter(|old| is_wider(&request, &old.from)).map(|old| Loss {
            of: Loss::RULES.to_owned(),
            text: format!("this opens the {object} to more than {}", sources(old)),
        }));
        let trial = ForwardCreateQuery { replace: true, dry_run: true };
        let (action, notes) = if let Some(closed) = closed_target(&request, network, &rules) {
            let ports = Service::behind(request.ports);
            let why = format!(
                "the firewall closes {closed}, but this forward admits everyone; give it from, or add a rule that allows {ports} from anywhere"
            );
            (Action::Cannot { fields, why: vec![why], exit: Exit::Usage }, Vec::new())
        } else if old == Some(&request) {
            (Action::Unchanged, Vec::new())
        } else if let Some(other) = overlapped {
            let why = vec![format!("it overlaps the forward {other} of these files")];
            (Action::Cannot { fields, why, exit: Exit::Usage }, Vec::new())
        } else if request.vm.as_ref().is_some_and(&is_coming) {
            (Action::Forward { request, fields, losses }, vec!["it is checked after the step for its VM".to_owned()])
        } else if let Some(other) = deleted.iter().find(|other| overlap(other, &request)) {
            let note = format!("it is checked after the deletion of {}", other.opening());
            (Action::Forward { request, fields, losses }, vec![note])
        } else {
            match context.client.add_forward(&request, trial, &IdempotencyKey::random()).await {
                Ok(answer) => (Action::Forward { request, fields, losses }, context.value(answer).warnings),
                // The cluster's last check is by its present rules and labels. The one above has used those after the plan.
                Err(ClientError::Problem(problem)) if is_closed_now(&request, &problem) => {
                    (Action::Forward { request, fields, losses }, Vec::new())
                }
                Err(ClientError::Problem(problem)) => {
                    (Action::Cannot { fields, why: vec![describe(&problem)], exit: problem.exit() }, Vec::new())
                }
                Err(error) => return Err(error.into()),
            }
        };
        steps.push(Step { object, action, notes });
    }
    Ok(steps)
}

/// The first VM to which a forward admits everyone, although the rules close that port. Its labels stand for later VMs.
fn closed_target(forward: &ForwardCreate, network: &Network, rules: &[Rule]) -> Option<String> {
    let ports = Service::behind(forward.ports);
    let mut reached = network.labels.iter().filter(|(name, labels)| match &forward.labels {
        Some(to) => network.leads(to, (name, labels)),
        None => forward.vm.as_ref() == Some(*name),
    });
    match &forward.labels {
        _ if !forward.from.is_empty() => None,
        Some(to) if reached.clone().next().is_none() => ports.is_closed(to, rules).then(|| spelled(to)),
        _ => reached.find(|(_, labels)| ports.is_closed(labels, rules)).map(|(name, _)| name.to_string()),
    }
}

/// Whether the cluster asks for networks because of its firewall. A global address needs them in any case.
fn is_closed_now(forward: &ForwardCreate, problem: &Problem) -> bool {
    forward.from.is_empty()
        && !forward.at.is_some_and(is_global)
        && problem.errors.iter().any(|error| error.field == "from")
}

pub(super) fn sources(forward: &ForwardCreate) -> String {
    let from = Vec::from_iter(forward.from.iter().map(ToString::to_string)).join(", ");
    if from.is_empty() { "all".to_owned() } else { from }
}

fn differences(old: &ForwardCreate, new: &ForwardCreate) -> Vec<Field> {
    let texts = |forward: &ForwardCreate| {
        [Some(requested_target(forward)), forward.ports.map(String::from), Some(sources(forward))]
    };
    let all = ["to", "ports", "from"].into_iter().zip(texts(old).into_iter().zip(texts(new)));
    let changed = all.filter(|(_, (old, new))| old != new);
    changed.map(|(field, (old, new))| Field { field: field.to_owned(), old, new, takes: None }).collect()
}
