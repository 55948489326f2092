//! Plans and brings up the stacks of the VMs whose documents have `compose`.
//!
//! Only a running guest can compare the files. What Compose prints may quote secrets, so none of it becomes part of a plan.

use super::{
    compare::Field,
    plan::{Action, Object, Plan, Step},
    read::WantedVm,
    survey::describe,
};
use crate::{
    app::{self, Failed, Project, Source},
    context::Context,
    exit::Failure,
    wait::{self, Goal},
};
use futures::future::join_all;
use std::path::PathBuf;
use waifud_api::{
    app::AppUp,
    client::IdempotencyKey,
    document::{ComposeDocument, VmDocument, is_no_template},
    exit::Exit,
    vm::Vm,
    vm_change::VmUpdate,
};
use waifud_model::{
    app::{TEMPLATE, is_template},
    name::VmName,
    observed::VmState,
    vm::Desired,
};

/// A stack to bring up.
#[derive(Debug)]
pub(crate) struct Stack {
    pub(crate) project: Project,
    /// None if the same plan creates, restores or starts it.
    pub(crate) vm: Option<Vm>,
    /// Whether the same plan creates that VM from a template, so that it has no data.
    pub(crate) is_new: bool,
    /// What differs, without values. Empty if the guest could not be asked yet.
    pub(crate) fields: Vec<Field>,
}

/// Reads the files that `compose` names. Of the caller's environment, only Docker's logins count.
pub(super) fn project(compose: ComposeDocument, path: Option<PathBuf>) -> Result<Project, Failure> {
    let up = AppUp { origin: Some("waifuctl apply".to_owned()), ..compose.request() };
    let Some(path) = path else { return Ok(up.into()) };
    let is_file =
        !path.metadata().map_err(|source| Failure::File { path: path.display().to_string(), source })?.is_dir();
    let dir = path.parent().filter(|_| is_file).unwrap_or(&path);
    let first = path.file_name().filter(|_| is_file).map(PathBuf::from);
    let mut environment = app::environment();
    environment.retain(|name, _| ["HOME", "DOCKER_CONFIG"].contains(&name.as_str()));
    let source = Source {
        dir: dir.to_owned(),
        files: first.into_iter().chain(up.compose_files.iter().map(PathBuf::from)).collect(),
        env_files: up.env_files.iter().map(PathBuf::from).collect(),
        profiles: up.profiles,
        variables: up.variables,
        environment,
        ..Source::default()
    };
    // Compose also looks above the directory, where it would find the files of another app.
    let is_here = |project: &Project| project.up.compose_files.first().is_some_and(|file| dir.join(file).is_file());
    let mut project = Project::read(&source)?;
    if source.files.is_empty() && !is_here(&project) {
        return Err(Failure::Usage(format!("there is no compose.yaml in {}", dir.display())));
    }
    project.up.registries.extend(up.registries);
    project.up = AppUp { at: up.at, from: up.from, within: up.within, ..project.up };
    Ok(project)
}

/// Gives the document of a new app its default template.
pub(super) fn name_template(document: &mut VmDocument) {
    if document.compose.is_some()
        && is_no_template(&document.template)
        && let Ok(template) = TEMPLATE.parse()
    {
        document.template = template;
    }
}

/// The step that refuses `compose` for a VM that is no app, or would be none.
pub(super) fn refusal(document: &VmDocument, vm: Option<&Vm>) -> Option<Step> {
    let (why, exit) = match vm {
        _ if document.compose.is_none() => return None,
        Some(vm) if vm.status.app.is_none() => ("this VM is no app; give the app another name", Exit::Conflict),
        None if !is_template(&document.template.name) => {
            ("it needs the template apps; leave template out", Exit::Usage)
        }
        _ => return None,
    };
    let action = Action::Cannot { fields: Vec::new(), why: vec![format!("compose: {why}")], exit };
    Some(Step { object: Object::vm(&document.name), action, notes: Vec::new() })
}

/// What a document asks of its app.
pub(super) struct WantedStack {
    name: VmName,
    project: Project,
    running: Option<bool>,
}

impl WantedStack {
    pub(super) fn take(WantedVm { document, project, .. }: &mut WantedVm) -> Option<Self> {
        Some(Self { name: document.name.clone(), project: *project.take()?, running: document.running })
    }
}

/// Adds a step for each stack to a plan that has the steps of the VMs.
pub(super) async fn plan(context: &Context, wanted: Vec<WantedStack>, vms: &[Vm], plan: &mut Plan) {
    let mut steps = Vec::new();
    for WantedStack { name, project, running } in wanted {
        let vm = vms.iter().find(|vm| vm.name == name).or(vms.iter().find(|vm| vm.id.to_string() == name.as_str()));
        let object = Object::vm(vm.map_or(&name, |vm| &vm.name));
        let own = plan.steps.iter_mut().find(|step| step.object == object);
        let Some(own) = own.filter(|step| !matches!(step.action, Action::Cannot { .. })) else { continue };
        let will_run = running.unwrap_or(vm.is_none_or(|vm| vm.desired == Desired::Running));
        if !will_run {
            own.notes.push("compose: the files are neither compared nor sent while the VM does not run".to_owned());
            continue;
        }
        let is_new = matches!(own.action, Action::Create { .. });
        let vm = vm.filter(|vm| vm.desired == Desired::Running).cloned();
        steps.push(step(context, Object::app(object.name), Stack { project, vm, is_new, fields: Vec::new() }));
    }
    for step in join_all(steps).await {
        plan.unread += usize::from(matches!(step.action, Action::Cannot { exit: Exit::NotAllowed, .. }));
        plan.steps.push(step);
    }
}

async fn step(context: &Context, object: Object, mut stack: Stack) -> Step {
    let Some(vm) = stack.vm.as_ref().filter(|vm| vm.status.state == VmState::Running) else {
        return Step { object, action: Action::Stack(Box::new(stack)), notes: Vec::new() };
    };
    let mut notes = Vec::new();
    let action = match app::check(context, vm, &mut stack.project).await {
        Ok(found) if found.changes.is_empty() => Action::Unchanged,
        Ok(found) => {
            let field = |field| Field { field, old: None, new: None, takes: None };
            stack.fields = found.changes.into_iter().map(field).collect();
            Action::Stack(Box::new(stack))
        }
        Err(failed) => {
            let is_hidden = !failed.output.is_empty() && !context.terminal.err;
            notes.extend(
                is_hidden.then(|| "Compose's own message may quote secrets; only a terminal shows it".to_owned()),
            );
            let failure = if is_hidden { failed.failure } else { failed.shown() };
            let why = failure.problem().map_or_else(|| failure.to_string(), describe);
            Action::Cannot { fields: Vec::new(), why: vec![why], exit: failure.exit() }
        }
    };
    Step { object, action, notes }
}

/// Waits until the VM runs, and then until its stack is healthy.
pub(crate) async fn up(context: &Context, vm: &Vm, project: &mut Project) -> Result<(), Failed> {
    let vm = wait::until(context, vm.clone(), Goal::Running, |_| ()).await;
    // The files were not checked, so this is no reason to discard the VM.
    let vm = vm.map_err(|failure| Failed { failure, unchanged: false, output: Vec::new() })?;
    app::up(context, &vm, project).await
}

/// Deletes a VM for good that this run has created, and that has got no stack.
pub(super) async fn discard(context: &Context, vm: &Vm) -> Result<(), Failure> {
    let id = vm.id.into();
    if vm.protected {
        let update = VmUpdate { protected: Some(false), ..VmUpdate::default() };
        context.value(context.client.update_vm(&id, &update, None, &IdempotencyKey::random()).await?);
    }
    let deleted = context.value(context.client.delete_vm_now(&id).await?);
    wait::until(context, deleted, Goal::Gone, |_| ()).await?;
    context.progress.done(&format!("vm {} is deleted again", vm.name), "");
    Ok(())
}
