//! Makes the plan for `apply`: reads the current state and lets the cluster check every change with a dry run. Changes nothing.
//!
//! A change that the cluster refuses becomes a step that cannot be done, next to the possible ones. Only if the cluster cannot be
//! reached is there no plan.

use super::{
    compare::{self, Difference},
    defaults, forwards,
    network::Network,
    objects,
    plan::{Action, Effect, Object, Plan, Step},
    prune::{self, Named},
    read::{Wanted, WantedVm},
    restore::Backups,
    rules,
    stacks::{self, WantedStack},
    templates,
};
use crate::{
    app,
    context::Context,
    exit::{Failure, cause, field_errors},
    views::deleted::DeletedVm,
    wait,
};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    cloud_init::{CloudInit, CloudInitQuery},
    document::VmDocument,
    exit::Exit,
    filter::Filter,
    object::KINDS,
    problem::{Problem, ProblemCode},
    replica::ReplicateQuery,
    vm::{StatedDefaults, Vm, VmCreate},
    vm_change::VmUpdate,
};
use waifud_model::{
    app::is_template,
    labels::{Label, Labels},
    name::{Names, TargetName, TemplateName, VmName},
    settings::is_blank,
};

/// What the command line asks for beside the files.
#[derive(Debug, Default)]
pub(crate) struct Options {
    /// Delete the rules and forwards that the files lack for their targets, and with `labels` the VMs that they lack.
    pub(crate) prune: bool,
    /// Delete what the files lack of the kinds that they mention, and reset missing fields.
    pub(crate) exact: bool,
    /// Only objects with all of these go.
    pub(crate) labels: Vec<Label>,
    /// Those of the caller's token, if that matters.
    pub(crate) scope: Labels,
    pub(crate) take_over: bool,
    pub(crate) disks_from: Option<TargetName>,
}

impl Options {
    /// Whether an object with these labels may go.
    pub(super) fn covers(&self, labels: &Labels) -> bool {
        self.labels.iter().all(|label| labels.has(label)) && labels.contains_all(&self.scope)
    }
}

/// What earlier steps of the plan bring, so that the cluster cannot check a new VM that needs it yet.
#[derive(Debug, Default)]
struct Coming {
    templates: BTreeSet<TemplateName>,
    /// Whether the cluster, a node, a device or a safety rule changes.
    hosts: bool,
    /// The new VMs, each with its [`Self::turn`].
    vms: BTreeMap<VmName, usize>,
    feature_level: tokio::sync::OnceCell<u32>,
}

impl Coming {
    async fn records_off(&self, context: &Context) -> Result<bool, ClientError> {
        let ask = async || context.client.cluster().await.map(|cluster| cluster.value.feature_level);
        Ok(*self.feature_level.get_or_try_init(ask).await? >= waifud_model::level::FIFTH)
    }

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

pub(crate) async fn survey(context: &Context, mut wanted: Wanted, options: &Options) -> Result<Plan, Failure> {
    let mut plan = Plan::default();
    let mut others = Vec::new();
    let mut plan_objects = async |after_vms: bool, plan: &mut Plan| {
        for row in
            KINDS.iter().filter(|row| row.info.after_vms == after_vms && wanted.mentioned.contains(row.info.kind))
        {
            let own = wanted.objects.extract_if(.., |object| object.row.info.kind == row.info.kind).collect();
            others.push((row, objects::plan(context, row, own, options, plan).await?));
        }
        Ok::<_, Failure>(())
    };
    plan_objects(false, &mut plan).await?;
    if wanted.mentioned.contains("template") {
        templates::plan(context, wanted.templates, &wanted.vms, options, &mut plan).await?;
    }
    let prunes_vms = options.prune && !options.labels.is_empty();
    let needs_vms =
        ["vm", "forward", "backup_schedule", "snapshot_schedule"].iter().any(|kind| wanted.mentioned.contains(kind));
    let mut vms = if needs_vms || prunes_vms { present(context, &wanted.vms).await? } else { Vec::new() };
    let mut named = Named { described: BTreeSet::new(), awaited: BTreeMap::new() };
    for WantedVm { document, .. } in &wanted.vms {
        let awaited = document.start_after.iter().flat_map(|names| names.iter());
        named.awaited.extend(awaited.map(|name| (name.clone(), document.name.clone())));
    }
    let wanted_stacks = wanted.vms.iter_mut().filter_map(WantedStack::take).collect();
    let coming = plan_vms(context, wanted.vms, &vms, options, &mut plan).await?;
    stacks::plan(context, wanted_stacks, &vms, &mut plan).await;
    named
        .described
        .extend(plan.steps.iter().filter(|step| step.object.kind == "vm").map(|step| step.object.name.clone()));

    let mut network =
        Network::read(context, (wanted.forwards, wanted.rules), &wanted.mentioned, &vms, options, &mut plan).await?;
    if prunes_vms || wanted.mentioned.contains("vm") {
        prune::plan(context, &vms, &named, &mut network, &mut plan).await?;
    }
    let gets_card = plan.steps.iter().filter_map(|step| match &step.action {
        Action::Change { vm, difference, .. } if difference.update.cluster_card.is_some() => Some(&vm.name),
        _ => None,
    });
    let gets_card: BTreeSet<_> = gets_card.collect();
    let is_coming = |name: &VmName| coming.vms.contains_key(name) || gets_card.contains(name);
    let of_forwards = forwards::steps(context, &network, is_coming).await?;
    plan.steps.extend(of_forwards);
    rules::plan(context, &network, &mut plan).await?;
    network.plan_others(context, &mut plan).await?;
    plan_objects(true, &mut plan).await?;
    vms.retain(|vm| !network.spared.contains(&vm.name));
    for of_kind in others {
        objects::plan_others(context, of_kind, &vms, options, &mut plan).await?;
    }
    plan.sort();
    plan.steps.sort_by_cached_key(|step| stage(&step.action, &coming));
    Ok(plan)
}

/// The order of execution: what VMs need, the VMs, their forwards, their stacks, deletions, and what needs the VMs.
fn stage(action: &Action, coming: &Coming) -> (u8, usize, bool) {
    match action {
        Action::Setting(setting) => {
            let stage = if action.effect() == Effect::Delete { 7 } else { u8::from(setting.row.info.after_vms) * 6 };
            (stage, KINDS.iter().take_while(|row| row.info.kind != setting.row.info.kind).count(), false)
        }
        Action::AddVersion { .. } | Action::ChangeTemplate { .. } => (1, 0, false),
        Action::Rule { .. } => (2, 0, false),
        Action::Change { wanted, .. } | Action::Restore { wanted, .. } => (3, coming.turn(&wanted.document), false),
        // The cluster could otherwise choose an address that a later document names.
        Action::Create { wanted, .. } => (3, coming.turn(&wanted.document), wanted.document.address.is_none()),
        Action::DeleteForward { is_in_the_way: true, .. } => (4, 0, false),
        // A stack opens no port that has a forward already. The VM that a new app replaces stays if that fails.
        Action::Stack(_) => (5, 1, false),
        Action::Delete { .. } => (5, 2, false),
        _ if action.effect() < Effect::Unchanged => (5, 0, false),
        _ => (8, 0, false),
    }
}

/// All VMs. If a wanted one is not among them, asking for it makes the node catch up first.
async fn present(context: &Context, wanted: &[WantedVm]) -> Result<Vec<Vm>, Failure> {
    let list = async || Ok::<_, Failure>(context.value(context.client.vms(&Filter::default()).await?));
    let vms = list().await?;
    let names: BTreeSet<_> = vms.iter().map(|vm| &vm.name).collect();
    let Some(missing) = wanted.iter().find(|vm| !names.contains(&vm.document.name)) else { return Ok(vms) };
    match context.client.vm(&missing.document.name).await {
        Err(error) if !wait::is_missing(&error) => Err(error.into()),
        _ => list().await,
    }
}

async fn plan_vms(
    context: &Context,
    wanted: Vec<WantedVm>,
    vms: &[Vm],
    options: &Options,
    plan: &mut Plan,
) -> Result<Coming, Failure> {
    let mut coming = Coming::default();
    for Step { object, action, .. } in &plan.steps {
        coming.hosts |= matches!(action, Action::Setting(_))
            && ["cluster", "node", "device", "pool", "safety_rule"].contains(&object.kind);
        if let Action::AddVersion { wanted, .. } = action {
            coming.templates.insert(wanted.name.clone());
        }
    }
    // A name wins over an id.
    let by_id = vms.iter().map(|vm| (vm.id.to_string(), vm));
    let by_name: BTreeMap<_, _> = by_id.chain(vms.iter().map(|vm| (vm.name.to_string(), vm))).collect();
    let mut found =
        Vec::from_iter(wanted.into_iter().map(|wanted| (by_name.get(wanted.document.name.as_str()).copied(), wanted)));
    found.iter_mut().filter(|(vm, _)| vm.is_none()).for_each(|(_, new)| stacks::name_template(&mut new.document));
    coming.add_vms(&Vec::from_iter(found.iter().filter(|(vm, _)| vm.is_none()).map(|(_, wanted)| &wanted.document)));
    let backups = match options.disks_from.as_ref().filter(|_| !coming.vms.is_empty()) {
        Some(target) => {
            let new = found.iter().filter(|(vm, _)| vm.is_none());
            let new = new.map(|(_, WantedVm { document, .. })| (document.name.clone(), document.backup)).collect();
            Some(Backups::for_plan(context, target, &new, plan).await?)
        }
        None => None,
    };
    // Each dry run counts the VMs and replicas that the earlier ones have placed, so they go in the order of the steps.
    found.sort_by_cached_key(|(vm, WantedVm { document, .. })| {
        (coming.turn(document), vm.is_none(), vm.is_none() && document.address.is_none(), document.name.clone())
    });
    let step = async |(vm, mut wanted): (Option<&Vm>, WantedVm)| match (vm, &backups) {
        _ if let Some(refused) = stacks::refusal(&wanted.document, vm) => Ok(refused),
        (Some(vm), _) => {
            if options.exact {
                let filled = defaults::filled(&wanted.document, vm, !options.scope.is_empty());
                wanted.document = filled.map_err(|error| Failure::Io { what: "the defaults", source: error.into() })?;
            }
            change(context, wanted, vm.clone(), &coming).await
        }
        (None, Some(backups)) if !backups.lacks(&wanted) => Ok(backups.step(wanted)),
        (None, _) => {
            let mut step = new(context, wanted, &coming).await?;
            step.notes.extend(
                backups
                    .iter()
                    .map(|backups| format!("{} has no backup of it, so it begins with new disks", backups.target)),
            );
            Ok(step)
        }
    };
    let (steps, deleted) = tokio::join!(join_all(found.into_iter().map(step)), deleted_names(context, &coming));
    for step in steps {
        let mut step = step?;
        if let Some(name) = deleted.get(&step.object.name) {
            step.notes.push(format!(
                "a deleted VM with this name still has its disks; to get it back instead: waifuctl undelete {name}"
            ));
        }
        plan.steps.push(step);
    }
    Ok(coming)
}

/// The new VMs' names that deleted ones have had. They are only for a note, so no plan waits or fails for them.
async fn deleted_names(context: &Context, coming: &Coming) -> BTreeSet<String> {
    if coming.vms.is_empty() {
        return BTreeSet::new();
    }
    let Ok(Ok(answer)) = tokio::time::timeout(Duration::from_secs(1), context.client.disks()).await else {
        return BTreeSet::new();
    };
    let deleted = DeletedVm::of(answer.value.disks).into_iter().filter(|vm| coming.vms.contains_key(&vm.name));
    deleted.map(|vm| vm.name.to_string()).collect()
}

/// The step for one VM, without regard to others. `vm` is none for a new one.
pub(crate) async fn step_for(context: &Context, wanted: WantedVm, vm: Option<Vm>) -> Result<Step, Failure> {
    match vm {
        Some(vm) => change(context, wanted, vm, &Coming::default()).await,
        None => new(context, wanted, &Coming::default()).await,
    }
}

const HOSTS_CHANGED: &str = "the nodes are changed";

async fn new(context: &Context, wanted: WantedVm, coming: &Coming) -> Result<Step, Failure> {
    let object = Object::vm(&wanted.document.name);
    if let Err(why) = compare::replica(&wanted.document) {
        let action = Action::Cannot { fields: Vec::new(), why: vec![why], exit: Exit::Usage };
        return Ok(Step { object, action, notes: Vec::new() });
    }
    if waifud_api::document::is_no_template(&wanted.document.template) {
        let why = vec![
            "template is missing: there is no such VM yet, and a new one needs that, or --disks-from TARGET".to_owned(),
        ];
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
    let later = |wanted, request, until: &str| {
        let action = Action::Create { wanted: Box::new(wanted), request, placement: None };
        Ok(Step { object: object.clone(), action, notes: vec![format!("its node is chosen once {until}")] })
    };
    if let Some(until) = waits.map(|template| format!("template {} is available", template.name)) {
        return later(wanted, request, &until);
    }
    let template = request.template.name.clone();
    if is_template(&template) && !app::has_template(context, &template).await? {
        return later(wanted, request, &format!("template {template} is built, which takes some minutes"));
    }
    if coming.hosts && !(is_blank(&request.node_labels) && is_blank(&request.devices)) {
        return later(wanted, request, HOSTS_CHANGED);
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
        Err(ClientError::Problem(problem)) if coming.hosts && problem.code == ProblemCode::NoNodeFits => {
            later(wanted, request, HOSTS_CHANGED)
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
    let records_off = compare::names_default(&wanted.document, &vm) && coming.records_off(context).await?;
    let mut difference = compare::compare_in(&wanted.document, &vm, records_off);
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
    if coming.hosts && trial.devices.take().is_some() {
        notes.push(format!("its devices are checked once {HOSTS_CHANGED}"));
    }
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
    if let Some(compare::ReplicaChange::Set(query)) = difference.replica.clone()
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
