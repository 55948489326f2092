//! Plans and changes the [objects](waifud_api::object) of `apply`, with one request for each kind. The cluster compares them.

use super::{
    compare::Field,
    plan::{Action, Object, Plan, Step},
    read::WantedObject,
    survey::{Options, describe},
};
use crate::{context::Context, exit::Failure, wait};
use std::collections::BTreeSet;
use waifud_api::{
    client::ClientError,
    exit::Exit,
    object::{self as wire, Fields, ObjectAction, ObjectBatch, ObjectChange, ObjectQuery, ObjectSpec, Row},
    problem::Problem,
    vm::Vm,
    vm_change::Loss,
};
use waifud_model::labels::Labels;

/// The change of one object.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(super) row: &'static Row,
    pub(super) action: ObjectAction,
    pub(super) fields: Vec<Field>,
    pub(super) losses: Vec<Loss>,
    name: String,
    pub(super) spec: ObjectSpec,
    /// What the plan has seen; empty if that does not count.
    revision: String,
    exact: bool,
}

/// Adds the steps for the documents of one kind. Returns the objects that they lack.
pub(super) async fn plan(
    context: &Context,
    row: &'static Row,
    wanted: Vec<WantedObject>,
    options: &Options,
    plan: &mut Plan,
) -> Result<Vec<wire::Object>, Failure> {
    let batch = ObjectBatch { put: wanted.iter().map(|one| one.spec.clone()).collect(), ..ObjectBatch::default() };
    let query = ObjectQuery { dry_run: true, exact: options.exact };
    let answer = match context.client.change_objects(row.info.kind, &batch, query).await {
        Ok(answer) => context.value(answer),
        Err(ClientError::Problem(problem)) if !matches!(problem.exit(), Exit::NoQuorum | Exit::Unreachable) => {
            // An empty list is a request too.
            let names = wanted.iter().map(|one| one.name.as_str()).chain(wanted.is_empty().then_some(""));
            plan.unread += wanted.len().max(1);
            plan.steps.extend(names.map(|name| refused(Object::of(row, name), Vec::new(), &problem)));
            return Ok(Vec::new());
        }
        Err(error) => return Err(error.into()),
    };
    let coming = Coming::of(plan, row);
    for (wanted, change) in wanted.into_iter().zip(answer.changes) {
        let step = step(wanted, change, options, &coming, &mut plan.lacks_secrets);
        plan.steps.push(step);
    }
    Ok(answer.others)
}

/// What earlier steps do to the kinds that one refers to.
struct Coming {
    objects: BTreeSet<Object>,
    /// The fields that change in a kind without keys.
    fields: BTreeSet<String>,
}

impl Coming {
    fn of(plan: &Plan, row: &Row) -> Self {
        let is_referred = |step: &&Step| row.info.refers.iter().any(|(kind, _)| *kind == step.object.kind);
        let steps = plan.steps.iter().filter(is_referred);
        let steps =
            Vec::from_iter(steps.filter(|step| {
                matches!(step.action, Action::Setting(_) | Action::Create { .. } | Action::Restore { .. })
            }));
        let single = steps.iter().filter(|step| step.object.name.is_empty());
        let fields = single.flat_map(|step| step.action.details().0).map(|found| found.field.clone()).collect();
        Self { objects: steps.iter().map(|step| step.object.clone()).collect(), fields }
    }

    /// The first object that a document has to wait for.
    fn awaited(&self, row: &Row, spec: &Fields) -> Option<Object> {
        row.info.refers.iter().find_map(|&(kind, field)| {
            let name = spec.get(field).and_then(|name| name.as_str()).unwrap_or_default().to_owned();
            let counts = !field.is_empty() || spec.keys().any(|own| self.fields.contains(own));
            self.objects.get(&Object { kind, name }).filter(|_| counts).cloned()
        })
    }
}

fn step(
    wanted: WantedObject,
    change: ObjectChange,
    options: &Options,
    coming: &Coming,
    lacks_secrets: &mut bool,
) -> Step {
    let WantedObject { origin, row, name, spec, mut missing, is_exclusive } = wanted;
    let ObjectChange { mut action, mut revision, mut notes, .. } = change;
    let name = if change.name.is_empty() { name } else { change.name };
    let object = Object::of(row, &name);
    let field = |wire::FieldChange { field, old, new }| Field { field, old, new, takes: None };
    let fields = Vec::from_iter(change.fields.into_iter().map(field));
    // The document is wrong by itself, so no other step helps.
    if let Some(problem) = change.problem.as_ref().filter(|problem| problem.exit() == Exit::Usage && fields.is_empty())
        && missing.is_empty()
    {
        let why = vec![format!("{origin}: {}", describe(problem))];
        return Step { object, action: Action::Cannot { fields, why, exit: Exit::Usage }, notes };
    }
    match &change.object {
        Some(after) => missing.retain(|(secret, _)| !after.secrets.iter().any(|stored| stored == secret)),
        // It is refused in any case.
        None if !revision.is_empty() => missing.clear(),
        None => {}
    }
    if is_exclusive && !options.take_over && (action != ObjectAction::Unchanged || !missing.is_empty()) {
        return Step::left_out(object);
    }
    if !missing.is_empty() {
        *lacks_secrets = true;
        let why = missing.iter().map(|(secret, why)| format!("{origin}: {secret}: {why}, and the cluster has none"));
        return Step {
            object,
            action: Action::Cannot { fields, why: why.collect(), exit: Exit::Usage },
            notes: Vec::new(),
        };
    }
    // A kind without keys sets the defaults of others, so what is equal now may differ after its change.
    let awaited = coming.awaited(row, &spec.0).filter(|other| change.problem.is_some() || other.name.is_empty());
    if let Some(other) = awaited {
        notes.push(format!("it is checked after the step for {other}"));
        action = if revision.is_empty() { ObjectAction::Create } else { ObjectAction::Change };
        revision.clear();
    } else if let Some(problem) = &change.problem {
        return refused(object, fields, problem);
    } else if action == ObjectAction::Unchanged {
        return Step { object, action: Action::Unchanged, notes };
    }
    let (losses, exact) = (losses(row, change.losses), options.exact);
    Step {
        object,
        action: Action::Setting(Box::new(Setting { row, action, fields, losses, name, spec, revision, exact })),
        notes,
    }
}

fn losses(row: &Row, texts: Vec<String>) -> Vec<Loss> {
    texts.into_iter().map(|text| Loss { of: row.info.kind.to_owned(), text }).collect()
}

fn refused(object: Object, fields: Vec<Field>, problem: &Problem) -> Step {
    let action = Action::Cannot { fields, why: vec![describe(problem)], exit: problem.exit() };
    Step { object, action, notes: Vec::new() }
}

/// Adds the steps that delete objects which no file has, or names them.
pub(super) async fn plan_others(
    context: &Context,
    (row, mut others): (&'static Row, Vec<wire::Object>),
    vms: &[Vm],
    options: &Options,
    plan: &mut Plan,
) -> Result<(), Failure> {
    let deleted = plan.steps.iter().filter(|step| matches!(step.action, Action::Delete { .. }));
    let deleted: BTreeSet<_> = deleted.map(|step| step.object.name.as_str()).collect();
    let staying = vms.iter().filter(|vm| !deleted.contains(vm.name.as_str()) && options.covers(&vm.labels));
    let staying: BTreeSet<_> = staying.map(|vm| vm.name.as_str()).collect();
    // What belongs to a VM goes with it, and comes back with it.
    others.retain(|wire::Object { spec: ObjectSpec(spec), .. }| match spec.get("vm").and_then(|vm| vm.as_str()) {
        Some(vm) => staying.contains(vm),
        None => {
            let labels = spec.get("labels").and_then(|labels| serde_json::from_value::<Labels>(labels.clone()).ok());
            !row.info.is_blank(spec) && options.covers(&labels.unwrap_or_default())
        }
    });
    if !options.exact || !row.info.is_swept || others.is_empty() {
        plan.left_over.extend(others.iter().map(|other| Object::of(row, &other.name)));
        return Ok(());
    }
    let batch = ObjectBatch { delete: others.into_iter().map(|other| other.name).collect(), ..ObjectBatch::default() };
    let query = ObjectQuery { dry_run: true, exact: false };
    let changes = context.value(context.client.change_objects(row.info.kind, &batch, query).await?).changes;
    let is_refused = |step: &Step| step.object.kind == row.info.kind && matches!(step.action, Action::Cannot { .. });
    let lacks_successor = plan.steps.iter().any(is_refused);
    // A VM may give up its device first.
    let frees = plan.steps.iter().any(|step| matches!(step.action, Action::Change { .. } | Action::Delete { .. }));
    for ObjectChange { name, revision, notes, losses: texts, problem, .. } in changes {
        let object = Object::of(row, &name);
        plan.steps.push(match problem.filter(|problem| !frees || problem.exit() == Exit::NotAllowed) {
            Some(problem) => Step::undeletable(object, &describe(&problem), problem.exit()),
            None if lacks_successor => Step::undeletable(object, WITHOUT_SUCCESSOR, Exit::Failed),
            None => {
                let (action, fields, spec) = (ObjectAction::Delete, Vec::new(), ObjectSpec::default());
                let setting =
                    Setting { row, action, fields, losses: losses(row, texts), name, spec, revision, exact: false };
                Step { object, action: Action::Setting(Box::new(setting)), notes }
            }
        });
    }
    Ok(())
}

pub(super) const WITHOUT_SUCCESSOR: &str = "another one of its kind is refused, which may be meant to take its place";

/// Sends changes of one kind, which all delete or all do not.
pub(super) async fn send(context: &Context, settings: &[&Setting]) -> Result<Vec<ObjectChange>, Failure> {
    let Some(first) = settings.first() else { return Ok(Vec::new()) };
    let mut batch = ObjectBatch::default();
    for Setting { action, name, spec, revision, .. } in settings {
        match action {
            ObjectAction::Delete => batch.delete.push(name.clone()),
            _ => batch.put.push(spec.clone()),
        }
        batch.revisions.extend((!revision.is_empty()).then(|| (name.clone(), revision.clone())));
    }
    let query = ObjectQuery { dry_run: false, exact: first.exact };
    Ok(context.value(wait::accepted(context.client.change_objects(first.row.info.kind, &batch, query)).await?).changes)
}
