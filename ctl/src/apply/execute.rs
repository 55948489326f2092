//! Sends the requests of single steps.
//!
//! An interrupted run can be repeated. It makes a new plan, and sends unanswered requests again with the same idempotency key,
//! which is derived from the request. Changes made since the planning are not overwritten, because every request names the
//! generation that it expects.

use super::{
    compare::{Difference, Field, ReplicaChange, after_replica, compare},
    plan::Action,
    read::WantedVm,
    templates,
};
use crate::{
    app,
    context::Context,
    exit::Failure,
    views::placement::reasons,
    wait::{self, Goal},
};
use serde::Serialize;
use waifud_api::{
    client::IdempotencyKey,
    cloud_init::{CloudInit, CloudInitQuery},
    forward::{ForwardCreate, ForwardCreateQuery},
    vm::{StatedDefaults, Vm, VmCreate},
    vm_change::VmUpdate,
};
use waifud_model::{
    app::is_template,
    digest::Blake3,
    hardware::{CardModel, DiskBus, Firmware, GuestOs, TimeZone},
    name::VmName,
    vm::Desired,
};

/// How many idempotency keys to try for a new VM. A stored answer may be about an earlier VM that was created from the same
/// document and has been deleted since; the cluster stores answers for a day.
const LIVES: u32 = 16;

/// Takes a step that needs no other one.
pub(crate) async fn take(context: &Context, action: Action) -> Result<Option<(Vm, Goal)>, Failure> {
    match action {
        Action::AddVersion { wanted, .. } => templates::add(context, &wanted).await.map(|()| None),
        Action::ChangeTemplate { wanted, update, .. } => {
            templates::change(context, &wanted, update.as_ref()).await.map(|()| None)
        }
        Action::DeleteTemplate { name } => templates::delete(context, name).await.map(|()| None),
        Action::Create { wanted, request, .. } => {
            let vm = create(context, &wanted, &request).await?;
            complete(context, &wanted, &request, vm).await
        }
        Action::Change { wanted, vm, difference, cloud_init } => {
            change(context, &wanted, *vm, &difference, cloud_init.as_deref()).await
        }

        Action::Forward { request, fields, .. } => forward(context, &request, !fields.is_empty()).await.map(|()| None),
        Action::Delete { vm } => delete(context, *vm).await,
        Action::DeleteForward { forward, .. } => {
            context.value(wait::accepted(context.client.delete_forward(forward.id)).await?);
            context.progress.done(&format!("forward {} is deleted", forward.opening), "");
            Ok(None)
        }
        Action::Rule { .. }
        | Action::DeleteRule { .. }
        | Action::Setting(_)
        | Action::Restore { .. }
        | Action::Stack(_)
        | Action::LeftOut
        | Action::Unchanged
        | Action::Surplus { .. }
        | Action::Cannot { .. } => Ok(None),
    }
}

/// Whether a new VM needs a second step before its start.
fn is_held(wanted: &WantedVm, request: &VmCreate) -> bool {
    // The operating system brings settings with it. Only a document that contradicts them needs that step.
    let may_get_drivers = wanted.document.drivers_cd == Some(None) && request.drivers_cd.is_none();
    // The default CPU model brings features.
    let may_get_features = wanted.document.cpu_features.is_some() && request.cpu_model.is_unspecified();
    contradicts_windows(wanted) || may_get_drivers || may_get_features
}

/// Has the cluster record a new VM. [`complete`] must follow.
pub(crate) async fn create(context: &Context, wanted: &WantedVm, request: &VmCreate) -> Result<Vm, Failure> {
    if is_template(&request.template.name) {
        // New VMs are created at the same time, and only the first one needs to ask.
        static BUILD: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = BUILD.lock().await;
        app::ensure_template(context, &request.template.name).await?;
    }
    let stated = StatedDefaults::in_document(&wanted.document);
    let request = &VmCreate { start: request.start && !is_held(wanted, request), ..request.clone() };
    let mut life = 0;
    let (created, vm) = loop {
        let key =
            if life < LIVES { key(context, &("create", life, request, stated))? } else { IdempotencyKey::random() };
        let answer = wait::accepted(context.client.create_vm_stating(request, stated, &key)).await;
        let created = context.value(answer.map_err(|failure| wanted.sources.name_files(failure))?);
        if context.has_random_keys {
            break (created.clone(), created.vm);
        }
        // The stored answer may be about a VM that has been deleted since. Then a new key is needed.
        match context.client.vm(&created.vm.name).await {
            Ok(now) if now.value.id == created.vm.id => break (created, now.value),
            Err(error) if !wait::is_missing(&error) => return Err(error.into()),
            _ if life >= LIVES => break (created.clone(), created.vm),
            _ => life += 1,
        }
    };
    context.progress.done(&format!("vm {} is on {}", vm.name, vm.node), &reasons(&created.placement));
    Ok(vm)
}

/// Gives a new VM what its request could not contain.
pub(crate) async fn complete(
    context: &Context,
    wanted: &WantedVm,
    request: &VmCreate,
    vm: Vm,
) -> Result<Option<(Vm, Goal)>, Failure> {
    let is_held = is_held(wanted, request);
    let starts = request.start;
    let mut difference = compare(&wanted.document, &vm);
    // No request can switch the replica off.
    if wanted.document.replica_every == Some(None) {
        difference.replica = Some(ReplicaChange::Off);
    }
    // The request had it. Clocks that differ could make it look shorter.
    difference.update.expires = None;
    if difference.update.firmware == Some(Firmware::Bios) && vm.hardware.secure_boot {
        difference.update.secure_boot = Some(wanted.document.secure_boot.unwrap_or(false));
    }
    if is_held || (wanted.document.os.is_some() && difference.update != VmUpdate::default()) {
        difference.running = starts.then_some(true);
        let name = vm.name.clone();
        let changed = change(context, wanted, vm, &difference, None).await;
        if changed.is_err() && is_held && starts {
            context.hint(&format!(
                "vm {name} is created, but may still be off. Apply the file again; then: waifuctl start {name}"
            ));
        }
        return changed;
    }
    change_replica(context, &vm.name, difference.replica.as_ref()).await?;
    let vm = match after_replica(&wanted.document, &mut difference.update.failover) {
        Some(later) => update(context, &vm, &later).await?,
        None => vm,
    };
    Ok((vm.desired == Desired::Running).then_some((vm, Goal::Running)))
}

/// Whether the document names a default that a new VM for Windows does not get.
fn contradicts_windows(WantedVm { document, .. }: &WantedVm) -> bool {
    let names_default = document.firmware == Some(Firmware::Bios)
        || document.secure_boot == Some(false)
        || document.tpm == Some(false)
        || document.time_zone.as_ref().is_some_and(TimeZone::is_none)
        || document.disk_bus == Some(DiskBus::Virtio)
        || document.card_model == Some(CardModel::Virtio);
    document.os == Some(GuestOs::Windows) && names_default
}

async fn change(
    context: &Context,
    wanted: &WantedVm,
    vm: Vm,
    difference: &Difference,
    cloud_init: Option<&CloudInit>,
) -> Result<Option<(Vm, Goal)>, Failure> {
    let (id, name) = (vm.id, vm.name.clone());
    let mut vm = vm;
    let mut first = difference.update.clone();
    let later = after_replica(&wanted.document, &mut first.failover);
    if first != VmUpdate::default() {
        vm = update(context, &vm, &first).await?;
    }
    if let Some(cloud_init) = cloud_init {
        let key = key(context, &("told", id, vm.generation, cloud_init))?;
        let saved = context.client.set_cloud_init(&name, cloud_init, CloudInitQuery::default(), vm.generation, &key);
        let saved = wait::accepted(saved).await.map_err(|failure| wanted.sources.name_files(failure))?;
        vm.generation = context.value(saved).generation;
    }
    change_replica(context, &name, difference.replica.as_ref()).await?;
    if let Some(later) = later {
        vm = update(context, &vm, &later).await?;
    }
    if let Some(running) = difference.running {
        let asked = if running {
            wait::accepted(context.client.start_vm(&name)).await?
        } else {
            wait::accepted(context.client.stop_vm(&name, None)).await?
        };
        vm = context.value(asked);
    }
    context.progress.done(&format!("vm {name} is changed"), &names(&difference.fields));
    let goal = match difference.running {
        Some(true) => Goal::Running,
        Some(false) => Goal::Stopped,
        None => Goal::Settled,
    };
    Ok(Some((vm, goal)))
}

async fn change_replica(context: &Context, name: &VmName, change: Option<&ReplicaChange>) -> Result<(), Failure> {
    context.value(match change {
        Some(ReplicaChange::Set(query)) => wait::accepted(context.client.replicate_vm(name, query)).await?,
        Some(ReplicaChange::Off) => wait::accepted(context.client.delete_replica(name)).await?,
        Some(ReplicaChange::Reset) => wait::accepted(context.client.reset_replica(name)).await?,
        None => return Ok(()),
    });
    Ok(())
}

pub(super) async fn update(context: &Context, vm: &Vm, update: &VmUpdate) -> Result<Vm, Failure> {
    let key = key(context, &("change", vm.id, vm.generation, update))?;
    Ok(context.value(wait::accepted(context.client.update_vm(&vm.name, update, Some(vm.generation), &key)).await?))
}

async fn forward(context: &Context, request: &ForwardCreate, replace: bool) -> Result<(), Failure> {
    let (query, key) = (ForwardCreateQuery { replace, dry_run: false }, IdempotencyKey::random());
    let added = context.value(wait::accepted(context.client.add_forward(request, query, &key)).await?);
    let addresses: Vec<_> = added.addresses.iter().map(|open| open.address.to_string()).collect();
    context.progress.done(&format!("forward {} is open", added.opening), &addresses.join(" "));
    Ok(())
}

pub(super) fn names(fields: &[Field]) -> String {
    fields.iter().map(|field| field.field.as_str()).collect::<Vec<_>>().join(", ")
}

async fn delete(context: &Context, vm: Vm) -> Result<Option<(Vm, Goal)>, Failure> {
    let key = key(context, &("delete", vm.id, vm.generation))?;
    let gone = context.client.delete_vm_at(&vm.name, vm.generation, &key);
    Ok(Some((context.value(wait::accepted(gone).await?), Goal::Gone)))
}

/// The idempotency key for a request: the same for equal requests. It contains only a digest of the request.
fn key(context: &Context, request: &impl Serialize) -> Result<IdempotencyKey, Failure> {
    if context.has_random_keys {
        return Ok(IdempotencyKey::random());
    }
    let fault = |error: String| Failure::Io { what: "the request", source: std::io::Error::other(error) };
    let json = serde_json::to_vec(request).map_err(|error| fault(error.to_string()))?;
    match format!("apply-{}", Blake3::of(&json)).parse() {
        Ok(key) => Ok(key),
        Err(error) => Err(fault(format!("{error}"))),
    }
}
