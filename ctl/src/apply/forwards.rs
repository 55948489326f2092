//! Plans the forwards of `apply`. A document describes its forward completely, and replaces the one with the same opening.

use super::{
    compare::Field,
    network::{Network, Openings},
    plan::{Action, Object, Step},
    survey::describe,
};
use crate::{
    context::Context,
    exit::Failure,
    views::forward::{is_wider, requested_target},
};
use futures::future::join_all;
use std::collections::BTreeMap;
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    exit::Exit,
    forward::{ForwardCreate, ForwardCreateQuery},
    problem::Problem,
    vm_change::Loss,
};
use waifud_model::{
    firewall::{Guards, Service, spelled},
    forward::is_global,
    name::VmName,
};

/// `is_coming` says whether an earlier step creates or changes a VM, so that its forwards cannot be checked yet.
pub(super) async fn steps(
    context: &Context,
    network: &Network<'_>,
    is_coming: impl Fn(&VmName) -> bool,
) -> Result<Vec<Step>, Failure> {
    let present: BTreeMap<_, _> =
        network.forwards.iter().map(|forward| (forward.opening.as_str(), forward.request())).collect();
    let deleted =
        Vec::from_iter(network.other_forwards().iter().filter(|other| other.goes).map(|other| other.forward.request()));
    let rules = network.final_rules();
    let (mut steps, mut tried) = (Vec::new(), Vec::new());
    let (guards, deleted, mut earlier) = (Guards::new(&rules), Openings::of(&deleted), Openings::default());
    for request in &network.wanted_forwards {
        let overlapped = earlier.add(request).map(ForwardCreate::opening);
        let request = request.clone();
        let object = Object::forward(request.opening());
        let old = present.get(object.name.as_str());
        let fields = old.map(|old| differences(old, &request)).unwrap_or_default();
        let losses = Vec::from_iter(old.filter(|old| is_wider(&request, &old.from)).map(|old| Loss {
            of: Loss::RULES.to_owned(),
            text: format!("this opens the {object} to more than {}", sources(old)),
        }));

        let (action, notes) = if let Some(closed) = closed_target(&request, network, &guards) {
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
        } else if let Some(other) = deleted.overlapped(&request) {
            let note = format!("it is checked after the deletion of {}", other.opening());
            (Action::Forward { request, fields, losses }, vec![note])
        } else {
            tried.push((object, request, fields, losses));
            continue;
        };
        steps.push(Step { object, action, notes });
    }
    let trial = ForwardCreateQuery { replace: true, dry_run: true };
    let answers = tried
        .iter()
        .map(async |(_, request, ..)| context.client.add_forward(request, trial, &IdempotencyKey::random()).await);
    let answers = join_all(answers).await;
    for ((object, request, fields, losses), answer) in tried.into_iter().zip(answers) {
        let (action, notes) = match answer {
            Ok(answer) => (Action::Forward { request, fields, losses }, context.value(answer).warnings),
            // The cluster's last check is by its present rules and labels. The one above has used those after the plan.
            Err(ClientError::Problem(problem)) if is_closed_now(&request, &problem) => {
                (Action::Forward { request, fields, losses }, Vec::new())
            }
            Err(ClientError::Problem(problem)) => {
                (Action::Cannot { fields, why: vec![describe(&problem)], exit: problem.exit() }, Vec::new())
            }
            Err(error) => return Err(error.into()),
        };
        steps.push(Step { object, action, notes });
    }
    Ok(steps)
}

/// The first VM to which a forward admits everyone, although the rules close that port. Its labels stand for later VMs.
fn closed_target(forward: &ForwardCreate, network: &Network<'_>, guards: &Guards<'_>) -> Option<String> {
    if !forward.from.is_empty() {
        return None;
    }
    let (reached, is_closed) =
        (network.reached(forward), |labels| guards.close(Service::behind(forward.ports), labels));
    match &forward.labels {
        Some(to) if reached.is_empty() => is_closed(to).then(|| spelled(to)),
        _ => reached.into_iter().find(|name| network.labels.get(*name).is_some_and(is_closed)).map(ToString::to_string),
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
