//! `/vms/{name}/…`: operations on an existing VM.

use crate::{
    app::App,
    auth::roles::{VmOperator, VmUser},
    caller::Caller,
    ops::{
        answer::{tagged, vm_changed, vm_unchanged, warned, with_warning},
        domains, lost_protection, references,
        retention::{self, Kinds},
        vm_change,
        vm_power::{self, PowerChange, Powered},
    },
    problem::Failure,
    request::{
        conditional::{self, IfMatch},
        extract::Query,
        idempotency::{Keyed, KeyedJson, KeyedPatch},
        lookup::look_up_newest,
        merge_patch::without,
        vm_ref::VmRef,
    },
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode};
use waifud_api::{
    vm::Vm,
    vm_change::{
        DeleteQuery, DryRunQuery, GraceQuery, ReinitQuery, VmRename, VmUpdate, VmUpdateAnswer, VmUpdatePreview,
    },
};
use waifud_model::{storage::ScheduleTarget, token::Role, vm::Desired};

/// Change a VM's configuration, as a JSON merge patch.
///
/// With the media type `application/merge-patch+json`, `null` gives a setting its default again (RFC 7396). With
/// `application/json`, settings that are `null` stay as they are, except where the schema says otherwise.
///
/// What a running guest cannot apply is listed as a pending change until its next start. With `dry_run`, the answer
/// only shows what would change.
#[utoipa::path(patch, path = "/api/v1/vms/{name}", tag = "vms", operation_id = "update_vm",
    params(("name" = String, Path), DryRunQuery),
    request_body(content((VmUpdate = "application/json"), (VmUpdate = "application/merge-patch+json"))),
    responses((status = 200, body = VmUpdateAnswer)))]
pub(super) async fn update(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<DryRunQuery>,
    expect: IfMatch,
    KeyedPatch { key, mut body, removes_labels }: KeyedPatch<VmUpdate>,
) -> Result<Response, Failure> {
    if removes_labels {
        let (scope, name) = (caller.scope.clone(), name.clone());
        // If there is no such VM, the operation reports it.
        if let Ok((vm, _)) = look_up_newest(&app, move |view| view::find_vm(view, &scope, &name)).await? {
            body.labels = without(&vm.spec.labels);
        }
    }
    let mut warnings = references::warnings(&app, &caller.scope, &body).await?;
    warnings.extend(vm_change::losses(&app, &caller.scope, name.clone(), &body).await?);
    let answer = if query.dry_run {
        let preview: VmUpdatePreview = vm_change::preview_update(&app, &caller, name, body, expect).await?;
        tagged(conditional::of_vm(preview.vm.id, preview.vm.generation), Json(preview).into_response())
    } else {
        lost_protection::refuse_unconfirmed(&app, &caller, &name, &body, expect).await?;
        let keeps_labels = body.labels == Default::default();
        let done = vm_change::update(&app, &caller.author(key), name, body, expect).await?;
        let vms = Some(ScheduleTarget::Vm(done.value.id));
        if !keeps_labels {
            warnings.extend(retention::warning(&app, &caller, vms, Kinds::Both).await);
        }
        vm_changed(StatusCode::OK, done)
    };
    Ok(with_warning((!warnings.is_empty()).then(|| warnings.join("; ")), answer))
}

/// Delete a VM.
///
/// The VM is shown in phase *deleting* until its node has deleted it. Its disks are kept for a while, so that the
/// deletion can be undone. Disks outside the pools stay, unless `disks` is given.
#[utoipa::path(delete, path = "/api/v1/vms/{name}", tag = "vms", operation_id = "delete_vm",
    params(("name" = String, Path), DeleteQuery),
    responses((status = 202, body = Vm),
        (status = 200, body = Vm, description = "With `dry_run`: the VM could be deleted")))]
pub(super) async fn delete(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<DeleteQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    if query.disks && caller.role < Role::Admin {
        return Err(Failure::NotAllowed { needed: Role::Admin, role: caller.role });
    }
    if query.dry_run {
        let mut vm = vm_change::preview_delete(&app, &caller.scope, name, expect, query.now || query.disks).await?;
        let warning = vm_change::why_final(&app, &vm).await?.filter(|_| !query.now);
        vm.status.deletion_is_final = Some(query.now || query.disks || warning.is_some());
        return Ok(with_warning(warning, vm_unchanged(vm)));
    }
    let author = caller.author(key);
    let done = if query.disks {
        domains::delete_with_disks(&app, &author, name, expect).await?
    } else {
        vm_change::delete(&app, &author, name, expect, query.now).await?
    };
    let warning = vm_change::why_final(&app, &done.value).await?.filter(|_| !query.now);
    Ok(with_warning(warning, vm_changed(StatusCode::ACCEPTED, done)))
}

/// Start a VM, or resume it if it is paused.
#[utoipa::path(post, path = "/api/v1/vms/{name}/start", tag = "vms", params(("name" = String, Path)),
    responses((status = 200, body = Vm)))]
pub(super) async fn start(
    VmUser(caller): VmUser,
    app: State<App>,
    name: VmRef,
    headers: HeaderMap,
    expect: IfMatch,
    key: Keyed,
) -> Result<Response, Failure> {
    power(caller, app, name, headers, expect, key, PowerChange { desired: Desired::Running, grace: None }).await
}

/// Stop a VM. It keeps its disks and address.
///
/// The guest is first asked to shut down, as if its power button were pressed.
#[utoipa::path(post, path = "/api/v1/vms/{name}/stop", tag = "vms", params(("name" = String, Path), GraceQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn stop(
    VmUser(caller): VmUser,
    app: State<App>,
    name: VmRef,
    Query(query): Query<GraceQuery>,
    headers: HeaderMap,
    expect: IfMatch,
    key: Keyed,
) -> Result<Response, Failure> {
    let change = PowerChange { desired: Desired::Stopped, grace: query.grace };
    power(caller, app, name, headers, expect, key, change).await
}

/// Pause a VM. Its memory is kept, and the guest executes nothing until it is resumed.
#[utoipa::path(post, path = "/api/v1/vms/{name}/pause", tag = "vms", params(("name" = String, Path)),
    responses((status = 200, body = Vm)))]
pub(super) async fn pause(
    VmOperator(caller): VmOperator,
    app: State<App>,
    name: VmRef,
    headers: HeaderMap,
    expect: IfMatch,
    key: Keyed,
) -> Result<Response, Failure> {
    power(caller, app, name, headers, expect, key, PowerChange { desired: Desired::Paused, grace: None }).await
}

/// Resume a paused VM.
#[utoipa::path(post, path = "/api/v1/vms/{name}/resume", tag = "vms", params(("name" = String, Path)),
    responses((status = 200, body = Vm)))]
pub(super) async fn resume(
    VmOperator(caller): VmOperator,
    app: State<App>,
    name: VmRef,
    headers: HeaderMap,
    expect: IfMatch,
    key: Keyed,
) -> Result<Response, Failure> {
    power(caller, app, name, headers, expect, key, PowerChange { desired: Desired::Running, grace: None }).await
}

/// Changes a VM's power state. If the cluster has no quorum, the VM's node does it alone, and the header
/// `waifu-warning` says so.
async fn power(
    caller: Caller,
    State(app): State<App>,
    name: VmRef,
    headers: HeaderMap,
    expect: IfMatch,
    Keyed(key): Keyed,
    change: PowerChange,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    Ok(match vm_power::power(&app, &author, &caller, &headers, name, change, expect).await? {
        Powered::Agreed(done) => vm_changed(StatusCode::OK, *done),
        Powered::Alone(vm) => warned(vm_power::ALONE, vm_unchanged(*vm)),
        Powered::Passed(answer) => answer,
    })
}

/// Reboot a VM, which applies its pending changes.
#[utoipa::path(post, path = "/api/v1/vms/{name}/reboot", tag = "vms", params(("name" = String, Path), GraceQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn reboot(
    VmUser(caller): VmUser,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<GraceQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let done = vm_change::reboot(&app, &caller.author(key), name, query.grace, false, expect).await?;
    Ok(vm_changed(StatusCode::OK, done))
}

/// Start or reboot a VM from the CD in its drive, once. Later boots follow its boot order again.
#[utoipa::path(post, path = "/api/v1/vms/{name}/boot-cd", tag = "vms", params(("name" = String, Path), GraceQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn boot_cd(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<GraceQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let done = vm_change::reboot(&app, &caller.author(key), name, query.grace, true, expect).await?;
    Ok(vm_changed(StatusCode::OK, done))
}

/// Rename a VM. The guest gets the new name at its next start.
#[utoipa::path(post, path = "/api/v1/vms/{name}/rename", tag = "vms", params(("name" = String, Path)),
    request_body = VmRename,
    responses((status = 200, body = Vm)))]
pub(super) async fn rename(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    expect: IfMatch,
    KeyedJson { key, body }: KeyedJson<VmRename>,
) -> Result<Response, Failure> {
    let done = vm_change::rename(&app, &caller.author(key), name, body.name, expect).await?;
    Ok(vm_changed(StatusCode::OK, done))
}

/// Recreate a VM with a new root disk from its template.
///
/// The previous state is kept as a snapshot for seven days, and cloud-init runs as in a new VM. Name, address and additional disks are
/// kept.
#[utoipa::path(post, path = "/api/v1/vms/{name}/reinit", tag = "vms", params(("name" = String, Path), ReinitQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn reinit(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<ReinitQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    if query.dry_run {
        let vm = vm_change::preview_reinit(&app, &caller.scope, name, query.template, expect).await?;
        let image = crate::view::stored_image(&app.consensus, vm.template.clone()).await?;
        let is_available = app.observed().has_image(image);
        let shown = vm_unchanged(vm);
        return Ok(if is_available { shown } else { warned(vm_change::NO_IMAGE, shown) });
    }
    let author = caller.author(key);
    Ok(vm_changed(StatusCode::OK, vm_change::reinit(&app, &author, name, query.template, expect).await?))
}
