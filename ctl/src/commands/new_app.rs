//! Creates the VM of an app and starts its stack, for `compose up` and `create --image`. A VM whose stack has never started
//! is deleted again.

use super::{create_args, reach};
use crate::{
    app::{self, Failed, Project},
    context::Context,
    exit::{self, Failure},
    output::stderr,
    views::placement::{preview, reasons},
    wait::{self, Goal},
};
use std::{pin::pin, time::Duration};
use waifud_api::{app::AppState, client::IdempotencyKey, vm::Vm, vm_change::VmUpdate};

/// How long a VM may take to start, perhaps with a copy of its template. `--timeout` is for the stack.
const START: Duration = Duration::from_mins(10);
/// How long to wait until the node has deleted the VM, which frees its name.
const GONE_WITHIN: Duration = Duration::from_mins(1);
/// How long to wait after Ctrl-C for the state of the stack.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The value of `--timeout`, as a request has it.
pub(super) fn within(limit: Option<Duration>) -> Option<u32> {
    limit.map(|limit| u32::try_from(limit.as_secs()).unwrap_or(u32::MAX))
}

/// Returns none after a dry run.
pub(super) async fn create(
    context: &Context,
    mut args: create_args::Args,
    mut project: Project,
) -> Result<Option<Vm>, Failure> {
    args.use_default_keys(&context.settings.defaults)?;
    let (stated, chooses_outside, dry_run) = (args.stated(), args.outside.is_some(), args.dry_run);
    let request = args.app_request()?;
    let request = create_args::in_scope(&context.value(context.client.session().await?), request, chooses_outside)?;
    let template = &request.template.name;
    if dry_run {
        context
            .hint("a new VM would be created. The files, images and ports were NOT checked, because only that VM can");
        if !app::has_template(context, template).await? {
            context.hint(&format!("the cluster would first build the template {template}"));
            return Ok(None);
        }
        let found = context.value(context.client.preview_vm_stating(&request, stated).await?);
        return context.out.whole(&found, |style| preview(&found, style).render()).map(|()| None);
    }
    app::ensure_template(context, template).await?;

    // The request is never cancelled, because only its answer has the id to delete.
    let key = IdempotencyKey::random();
    let mut creating = pin!(context.client.create_vm_stating(&request, stated, &key));
    let created = tokio::select! {
        biased;
        () = wait::interrupt() => creating.await,
        created = &mut creating => created,
    };
    let created = context.value(created?);
    created.warnings.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
    let vm = created.vm;
    context.progress.done(&format!("{} placed on {}", vm.name, vm.node), &reasons(&created.placement));
    let started = async {
        let running = until_running(context, vm.clone()).await.map_err(|failure| match failure {
            // The advice is about a VM that stays.
            Failure::Ended { .. } if wait::is_interrupted() => app::interrupted(),
            Failure::Ended { exit, message, .. } => Failure::Ended { exit, message, hint: None },
            other => other,
        })?;
        app::up(context, &running, &mut project).await.map(|()| running)
    };
    let failed: Failed = match started.await {
        Ok(vm) => {
            reach::explain(context, &vm).await;
            return Ok(Some(vm));
        }
        Err(failed) => failed,
    };
    let name = &vm.name;
    let is_abandoned = wait::is_interrupted() && !has_stack(context, &vm).await;
    let is_empty = failed.unchanged || is_abandoned;
    let exit = exit::report(&if is_abandoned { app::interrupted() } else { failed.shown() }, context.terminal);
    if !is_empty {
        context.hint(&format!("the VM {name} stays; to remove it:  waifuctl delete {name}"));
    } else if let Err(failure) = delete(context, &vm).await {
        exit::report(&failure, context.terminal);
        stderr(&format!("{name} may still exist. To delete it:  waifuctl delete --now {name}\n"));
    }
    Err(Failure::Reported(exit))
}

pub(super) async fn until_running(context: &Context, vm: Vm) -> Result<Vm, Failure> {
    let phase = context.progress.phase(&format!("starting {}", vm.name));
    let show = |vm: &Vm| phase.doing(&format!("{} on {}: {}", vm.name, vm.node, vm.status.state));
    let vm = wait::until_within(context, vm, Goal::Running, START, show).await?;
    phase.done("running", &vm.ip.to_string());
    Ok(vm)
}

/// The guest installs the files only after it has all images.
async fn has_stack(context: &Context, vm: &Vm) -> bool {
    let answer = tokio::time::timeout(ANSWER_WITHIN, context.client.app(&vm.name)).await;
    matches!(answer, Ok(Ok(app)) if !matches!(app.value.health.state, AppState::Empty | AppState::Unknown))
}

async fn delete(context: &Context, vm: &Vm) -> Result<(), Failure> {
    let id = vm.id.into();
    let phase = context.progress.phase(&format!("deleting {}", vm.name));
    if vm.protected {
        let update = VmUpdate { protected: Some(false), ..VmUpdate::default() };
        context.client.update_vm(&id, &update, None, &IdempotencyKey::random()).await?;
    }
    let deleting = context.value(context.client.delete_vm_now(&id).await?);
    let is_gone = wait::until_within(context, deleting, Goal::Gone, GONE_WITHIN, |_| ()).await.is_ok();
    phase.done(&format!("{} is {}deleted again", vm.name, if is_gone { "" } else { "being " }), "");
    Ok(())
}
