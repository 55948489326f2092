//! Makes the plan for `apply`: reads the current state and lets the cluster check every change with a dry run. Changes nothing.
//!
//! A change that the cluster refuses becomes a step that cannot be done, next to the possible ones. Only if the cluster cannot be
//! reached is there no plan.

use super::{
    compare::{self, Difference, Field},
    forwards,
    network::Network,
    plan::{Action, Object, Plan, Step},
    prune::{self, Named},
    read::{Wanted, WantedNode, WantedTemplate, WantedVm},
    rules,
};
use crate::{
    context::Context,
    exit::{Failure, cause, field_errors},
    wait,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    cloud_init::{CloudInit, CloudInitQuery},
    document::VmDocument,
    exit::Exit,
    node::NodeUpdate,
    problem::Problem,
    replica::ReplicateQuery,
    template::{Template, TemplateVersion, VersionUpdate},
    vm::{StatedDefaults, Vm, VmCreate},
    vm_change::VmUpdate,
};
use waifud_model::{
    labels::Label,
    name::{Names, TemplateName, VmName},
    settings::is_blank,
};

/// The number of parallel requests: enough to plan a hundred VMs quickly without loading the nodes.
pub(super) const AT_ONCE: usize = 8;

/// What earlier steps of the plan bring, so that the cluster cannot check a new VM that needs it yet.
#[derive(Debug, Default)]
struct Coming {
    templates: BTreeSet<TemplateName>,
    node_labels: bool,
    /// The new VMs, each with its [`Self::turn`].
    vms: BTreeMap<VmName, usize>,
}

impl Coming {
    /// 0, unless a VM starts after new ones. Those are created first, because a token with a scope can name no others.
    fn turn(&self, document: &VmDocument) -> usize {
        let awaited = document.start_after.iter().flat_map(|names| names.iter());
        awaited.filter_map(|name| self.vms.get(name)).max().map_or(0, |turn| turn + 1)
    }

    fn add_vms(&mut self, new: &[&VmDocument]) {
        self.vms = new.iter().map(|document| (document.name.clone(), 0)).collect();
        // A cycle would never settle.
        for _ in new {
            let next = new.iter().map(|document| (document.name.clone(), self.turn(document))).collect();
            if std::mem::replace(&mut self.vms, next) == self.vms {
                break;
            }
        }
    }

    /// The start order of a VM for its dry run.
    fn without_new(&self, vm: &VmName, order: &Names<VmName>) -> Names<VmName> {
        order.iter().filter(|name| *name == vm || !self.vms.contains_key(*name)).cloned().collect()
    }
}

/// Makes the plan. With `prune`, it deletes the rules and forwards that `wanted` lacks for its targets, and the VMs that it lacks
/// and that have all these labels; if there are no labels, no VMs.
pub(crate) async fn survey(context: &Context, wanted: Wanted, prune: Option<&[Label]>) -> Result<Plan, Failure> {
    let mut plan = Plan::default();
    let mut coming = Coming::default();
    if !wanted.templates.is_empty() {
        let have = context.value(context.client.templates().await?);
        for template in wanted.templates {
            let step = version(context, template, &have)?;
            if let Action::AddVersion { wanted, .. } = &step.action {
                coming.templates.insert(wanted.name.clone());
            }
            plan.steps.push(step);
        }
    }
    let steps = stream::iter(wanted.nodes).map(|node| labels(context, node)).buffered(AT_ONCE);
    plan.steps.extend(steps.try_collect::<Vec<_>>().await?);
    coming.node_labels = plan.steps.iter().any(|step| matches!(step.action, Action::Label { .. }));
    let mut named = Named { described: BTreeSet::new(), awaited: BTreeMap::new() };
    for WantedVm { document, .. } in &wanted.vms {
        named.described.insert(document.name.clone());
        let awaited = document.start_after.iter().flat_map(|names| names.iter());
        named.awaited.extend(awaited.map(|name| (name.clone(), document.name.clone())));
    }
    let found = stream::iter(wanted.vms).map(|vm| with_present(context, vm)).buffered(AT_ONCE);
    let mut found: Vec<_> = found.try_collect().await?;
    coming.add_vms(&Vec::from_iter(found.iter().filter(|(_, vm)| vm.is_none()).map(|(wanted, _)| &wanted.document)));
    // Each dry run counts the VMs and replicas that the earlier ones have placed, so they go in the order of the steps.
    found.sort_by_key(|(wanted, vm)| (coming.turn(&wanted.document), vm.is_none(), wanted.document.name.clone()));
    for (wanted, vm) in found {
        plan.steps.push(match vm {
            Some(vm) => change(context, wanted, vm, &coming).await?,
            None => new(context, wanted, &coming).await?,
        });
    }
    let forwards = wanted.forwards.into_iter().map(|forward| forward.document).collect();
    let mut network = Network::read(context, (forwards, wanted.rules), &plan, prune.is_some()).await?;
    if let Some(labels) = prune.filter(|labels| !labels.is_empty()) {
        plan.steps.extend(prune::steps(context, labels, &named, &mut network).await?);
    }
    let gets_card = |step: &Step, name: &VmName| matches!(&step.action, Action::Change { vm, difference, .. } if vm.name == *name && difference.update.cluster_card.is_some());
    let is_coming =
        |name: &VmName| coming.vms.contains_key(name) || plan.steps.iter().any(|step| gets_card(step, name));
    let of_forwards = forwards::steps(context, &network, is_coming).await?;
    plan.steps.extend(of_forwards);
    rules::plan(context, &network, &mut plan).await?;
    network.plan_others(context, &mut plan).await?;
    plan.sort();
    plan.steps.sort_by_key(|step| match &step.action {
        Action::AddVersion { .. } => 0,
        Action::Rule { .. } => 1,
        Action::Create { wanted, .. } | Action::Change { wanted, .. } => 2 + coming.turn(&wanted.document),
        Action::ChangeVersion { .. } | Action::Label { .. } => 2,
        Action::DeleteForward { is_in_the_way: true, .. } => usize::MAX - 1,
        _ => usize::MAX,
    });
    Ok(plan)
}

/// The step for one VM, without regard to others. `vm` is none for a new one.
pub(crate) async fn step_for(context: &Context, wanted: WantedVm, vm: Option<Vm>) -> Result<Step, Failure> {
    match vm {
        Some(vm) => change(context, wanted, vm, &Coming::default()).await,
        None => new(context, wanted, &Coming::default()).await,
    }
}

/// The step for a template: adds a version unless there is one with the same checksum.
fn version(context: &Context, mut wanted: WantedTemplate, have: &[Template]) -> Result<Step, Failure> {
    let object = Object::template(&wanted.name);
    wanted.image.checksum = wanted.image.find_checksum(context)?;
    let template = have.iter().find(|template| template.name == wanted.name);
    let versions = template.map(|template| template.versions.as_slice()).unwrap_or_default();
    let place = wanted.image.checksum.and_then(|checksum| versions.iter().position(|version| version.has(checksum)));
    let notes = match place {
        Some(place) if place > 0 => {
            vec!["it has this version, but its name alone means a newer one".to_owned()]
        }
        _ => Vec::new(),
    };
    let action = match place.and_then(|place| versions.get(place)) {
        Some(version) => change_version(wanted, version),
        None => Action::AddVersion { wanted: Box::new(wanted) },
    };
    Ok(Step { object, action, notes })
}

/// The action for a version that the template has.
fn change_version(wanted: WantedTemplate, version: &TemplateVersion) -> Action {
    let changed = wanted.image.system.without(&version.system());
    if changed.is_unknown() {
        return Action::Unchanged;
    }
    let values = version.system().fields().into_iter().zip(changed.fields()).filter(|(_, (_, new))| new.is_some());
    let fields =
        values.map(|((name, old), (_, new))| Field { field: name.to_owned(), old, new, takes: None }).collect();
    let update =
        VersionUpdate { version: Some(version.version.into()), ..VersionUpdate::default() }.with_system(changed);
    Action::ChangeVersion { template: wanted.name, fields, update }
}

/// The step for a node. A document can only change the labels of a node, not create one.
async fn labels(context: &Context, wanted: WantedNode) -> Result<Step, Failure> {
    let object = Object::node(&wanted.document.name);
    let node = match context.client.node(&wanted.document.name).await {
        Ok(answer) => context.value(answer),
        Err(ClientError::Problem(problem)) if problem.exit() == Exit::NotFound => {
            let joins =
                "a machine must join the cluster itself: waifud join, with a token from waifuctl cluster token create";
            let (why, exit) = (vec![describe(&problem), joins.to_owned()], problem.exit());
            return Ok(Step { object, action: Action::Cannot { fields: Vec::new(), why, exit }, notes: Vec::new() });
        }
        Err(error) => return Err(error.into()),
    };
    let labels = wanted.document.labels.unwrap_or_else(|| node.labels.clone());
    let (fields, labels) = compare::labels(&labels, &node.labels);
    let action = if fields.is_empty() {
        Action::Unchanged
    } else {
        Action::Label { node: node.name, fields, update: NodeUpdate { labels } }
    };
    Ok(Step { object, action, notes: Vec::new() })
}

/// A document with the VM of its name, if there is one.
async fn with_present(context: &Context, wanted: WantedVm) -> Result<(WantedVm, Option<Vm>), Failure> {
    match context.client.vm(&wanted.document.name).await {
        Ok(answer) => Ok((wanted, Some(context.value(answer)))),
        Err(error) if wait::is_missing(&error) => Ok((wanted, None)),
        Err(error) => Err(error.into()),
    }
}

async fn new(context: &Context, wanted: WantedVm, coming: &Coming) -> Result<Step, Failure> {
    let object = Object::vm(&wanted.document.name);
    if let Err(why) = compare::replica(&wanted.document) {
        let action = Action::Cannot { fields: Vec::new(), why: vec![why], exit: Exit::Usage };
        return Ok(Step { object, action, notes: Vec::new() });
    }
    if waifud_api::document::is_no_template(&wanted.document.template) {
        let why = vec!["template is missing: there is no such VM yet, and a new one needs that".to_owned()];
        let action = Action::Cannot { fields: Vec::new(), why, exit: Exit::Usage };
        return Ok(Step { object, action, notes: Vec::new() });
    }
    let mut request = Box::new(compare::create(&wanted.document));
    if compare::after_replica(&wanted.document, &mut Some(request.failover)).is_some() {
        request.failover = Default::default();
    }
    // Without drivers, Windows gets other hardware, so the CD cannot just be taken out later.
    if wanted.document.drivers_cd == Some(None) {
        request.drivers_cd = Some(TemplateName::none().into());
    }
    let waits = [Some(&request.template), request.cd.as_ref(), request.drivers_cd.as_ref()]
        .into_iter()
        .flatten()
        .find(|t| coming.templates.contains(&t.name));
    let for_labels =
        (coming.node_labels && !is_blank(&request.node_labels)).then(|| "the nodes are labelled".to_owned());
    if let Some(until) = waits.map(|template| format!("template {} is available", template.name)).or(for_labels) {
        let notes = vec![format!("its node is chosen once {until}")];
        let action = Action::Create { wanted: Box::new(wanted), request, placement: None };
        return Ok(Step { object, action, notes });
    }
    let trial =
        VmCreate { start_after: coming.without_new(&wanted.document.name, &request.start_after), ..(*request).clone() };
    match context.client.preview_vm_stating(&trial, StatedDefaults::in_document(&wanted.document)).await {
        Ok(answer) => {
            let found = context.value(answer);
            let notes = found.warnings.iter().map(|warning| wanted.sources.name(warning)).collect();
            let placement = Some(found.placement);
            (request.cpus, request.memory) = found.cpus.zip(found.memory).unwrap_or((request.cpus, request.memory));
            Ok(Step { object, action: Action::Create { wanted: Box::new(wanted), request, placement }, notes })
        }
        Err(error) => refused(object, &wanted, Difference::default(), error),
    }
}

/// Takes the pools out of a document that its VM's node lacks, as after a move. Returns a note for each.
async fn drop_absent_pools(context: &Context, document: &mut VmDocument, vm: &Vm) -> Result<Vec<String>, Failure> {
    let VmUpdate { pool, disk_pools, .. } = compare::compare(document, vm).update;
    let mut absent: BTreeSet<_> = pool.into_iter().chain(disk_pools.into_values()).collect();
    if !absent.is_empty() {
        let node = context.value(context.client.node(&vm.node).await?);
        absent.retain(|pool| !pool.is_default() && node.pools.iter().all(|has| has.name != *pool));
    }
    document.pool.take_if(|pool| absent.contains(pool));
    document.disk_pools.iter_mut().for_each(|pools| pools.retain(|_, pool| !absent.contains(pool)));
    Ok(absent.iter().map(|pool| format!("pool: {} has no pool {pool}, so no disk moves there", vm.node)).collect())
}

async fn change(context: &Context, mut wanted: WantedVm, vm: Vm, coming: &Coming) -> Result<Step, Failure> {
    let object = Object::vm(&vm.name);
    let mut notes = drop_absent_pools(context, &mut wanted.document, &vm).await?;
    let mut difference = compare::compare(&wanted.document, &vm);
    notes.append(&mut difference.notes);
    if !difference.cannot.is_empty() {
        let (fields, why) = (difference.fields, difference.cannot);
        return Ok(Step { object, action: Action::Cannot { fields, why, exit: Exit::Conflict }, notes });
    }
    if difference.fields.is_empty() {
        return Ok(Step { object, action: Action::Unchanged, notes });
    }
    let start_after = difference.update.start_after.as_ref().map(|order| coming.without_new(&vm.name, order));
    let mut trial = VmUpdate { start_after, ..difference.update.clone() };
    if vm.status.replica.is_none() {
        compare::after_replica(&wanted.document, &mut trial.failover);
    }
    if trial != VmUpdate::default() {
        match context.client.preview_update(&vm.name, &trial).await {
            Ok(answer) => {
                notes.extend(answer.freshness.warnings);
                difference.losses = answer.value.losses;
                // Whoever executes the plan has the user confirm them first.
                difference.update.confirm_losses = !difference.losses.is_empty();
            }
            Err(error) => return refused(object, &wanted, difference, error),
        }
    }
    if let Some(Some(query)) = difference.replica.clone()
        && let Err(error) = context.client.replicate_vm(&vm.name, &ReplicateQuery { dry_run: true, ..query }).await
    {
        return refused(object, &wanted, difference, error);
    }
    let cloud_init = match cloud_init(context, &wanted, &vm, &difference).await {
        Ok((cloud_init, warnings)) => {
            notes.extend(warnings);
            cloud_init.map(Box::new)
        }
        Err(error) => return refused(object, &wanted, difference, error),
    };
    let action =
        Action::Change { wanted: Box::new(wanted), vm: Box::new(vm), difference: Box::new(difference), cloud_init };
    Ok(Step { object, action, notes })
}

/// The new cloud-init data, checked by the cluster, if it differs; and the warnings about it.
async fn cloud_init(
    context: &Context,
    wanted: &WantedVm,
    vm: &Vm,
    difference: &Difference,
) -> Result<(Option<CloudInit>, Vec<String>), ClientError> {
    if !difference.cloud_init {
        return Ok((None, Vec::new()));
    }
    let (now, generation) = context.value(context.client.cloud_init(&vm.name).await?);
    let cloud_init = compare::cloud_init(&wanted.document, now);
    let trial = CloudInitQuery { rerun: false, dry_run: true };
    let key = IdempotencyKey::random();
    let saved = context.client.set_cloud_init(&vm.name, &cloud_init, trial, generation, &key).await?;
    let warnings = context.value(saved).warnings;
    Ok((Some(cloud_init), warnings.iter().map(|warning| wanted.sources.name(warning)).collect()))
}

/// Turns a refusal by the cluster into a step that cannot be done. Other errors end the planning.
fn refused(object: Object, wanted: &WantedVm, difference: Difference, error: ClientError) -> Result<Step, Failure> {
    let problem = match wanted.sources.name_files(Failure::Client(error)) {
        Failure::Client(ClientError::Problem(problem)) => problem,
        other => return Err(other),
    };
    let why = vec![describe(&problem)];
    let action = Action::Cannot { fields: difference.fields, why, exit: problem.exit() };
    Ok(Step { object, action, notes: Vec::new() })
}

/// A refusal in one line: the cause, the fields and nodes, the remedy.
pub(super) fn describe(problem: &Problem) -> String {
    let fields = field_errors(problem).map(|error| format!("{}: {}", error.field, error.message));
    let nodes = problem.nodes.iter().map(|node| format!("{} {}", node.node, node.reason));
    let more: Vec<_> = fields.chain(nodes).collect();
    let more = if more.is_empty() { String::new() } else { format!(" ({})", more.join(", ")) };
    let remedy = problem.remedy.as_ref().map(|remedy| format!("; try: {remedy}")).unwrap_or_default();
    format!("{}{more} [{}]{remedy}", cause(problem), problem.code)
}
