//! Plans the forwards of `apply`. A document describes its forward completely, and replaces the one with the same opening.

use super::{
    compare::Field,
    plan::{Action, Object, Step},
    read::WantedForward,
    survey::describe,
};
use crate::{context::Context, exit::Failure, views::forward::requested_target};
use std::collections::BTreeMap;
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    exit::Exit,
    forward::{ForwardCreate, ForwardCreateQuery},
};
use waifud_model::name::VmName;

/// `is_coming` says whether an earlier step creates or changes a VM, so that its forwards cannot be checked yet.
pub(super) async fn steps(
    context: &Context,
    wanted: Vec<WantedForward>,
    is_coming: impl Fn(&VmName) -> bool,
) -> Result<Vec<Step>, Failure> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let present = context.value(context.client.forwards(None).await?);
    let present: BTreeMap<_, _> = present.iter().map(|forward| (forward.opening.as_str(), forward.request())).collect();
    let mut steps = Vec::new();
    let mut earlier = BTreeMap::<_, Vec<ForwardCreate>>::new();
    for WantedForward { document: request, .. } in wanted {
        let at_address = earlier.entry(request.at).or_default();
        let overlaps = |other: &&ForwardCreate| other.ports.zip(request.ports).is_none_or(|(a, b)| a.overlaps(b));
        let overlapped = at_address.iter().find(overlaps).map(ForwardCreate::opening);
        at_address.push(request.clone());
        let object = Object { kind: "forward", name: request.opening() };
        let old = present.get(object.name.as_str());
        let fields = old.map(|old| differences(old, &request)).unwrap_or_default();
        let trial = ForwardCreateQuery { replace: true, dry_run: true };
        let (action, notes) = if old == Some(&request) {
            (Action::Unchanged, Vec::new())
        } else if let Some(other) = overlapped {
            let why = vec![format!("it overlaps the forward {other} of these files")];
            (Action::Cannot { fields, why, exit: Exit::Usage }, Vec::new())
        } else if request.vm.as_ref().is_some_and(&is_coming) {
            (Action::Forward { request, fields }, vec!["it is checked after the step for its VM".to_owned()])
        } else {
            match context.client.add_forward(&request, trial, &IdempotencyKey::random()).await {
                Ok(answer) => (Action::Forward { request, fields }, context.value(answer).warnings),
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

fn differences(old: &ForwardCreate, new: &ForwardCreate) -> Vec<Field> {
    let texts = |forward: &ForwardCreate| {
        let from = Vec::from_iter(forward.from.iter().map(ToString::to_string)).join(", ");
        let from = if from.is_empty() { "all".to_owned() } else { from };
        [Some(requested_target(forward)), forward.ports.map(String::from), Some(from)]
    };
    let all = ["to", "ports", "from"].into_iter().zip(texts(old).into_iter().zip(texts(new)));
    let changed = all.filter(|(_, (old, new))| old != new);
    changed.map(|(field, (old, new))| Field { field: field.to_owned(), old, new, takes: None }).collect()
}
