//! `/vms/{name}/cloud-init` and `/cluster/cloud-init`: the full cloud-init data. Only operators may read it, and no
//! cache may keep it.

use crate::{
    app::App,
    auth::roles::{Admin, Operator, VmOperator},
    ops::{
        answer::{changed, tagged, uncached},
        cloud_init_set,
    },
    problem::Failure,
    request::{
        conditional::{self, IfMatch},
        extract::{Query, Unchecked},
        idempotency::KeyedJson,
        lookup::look_up,
        vm_ref::VmRef,
    },
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::StatusCode;
use waifud_api::cloud_init::{CloudDefaults, CloudInit, CloudInitQuery, CloudInitSaved};
use waifud_control::error::ControlError;

/// Show the cloud-init settings of a VM, including its user-data.
#[utoipa::path(get, path = "/api/v1/vms/{name}/cloud-init", tag = "vms", operation_id = "show_cloud_init",
    params(("name" = String, Path)),
    responses((status = 200, body = CloudInit)))]
pub(super) async fn show(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
) -> Result<Response, Failure> {
    let found = look_up(&app, move |view| view::find_vm(view, &caller.scope, &name)).await?;
    let (vm, _) = found.map_err(ControlError::Missing)?;
    let shown = Json(view::cloud_init(vm.spec.cloud_init)).into_response();
    Ok(uncached(tagged(conditional::of_vm(vm.id, vm.generation), shown)))
}

/// Replace the cloud-init settings of a VM.
///
/// With `rerun`, cloud-init runs all its modules again at the next boot. With `dry_run`, the documents are only
/// checked.
#[utoipa::path(put, path = "/api/v1/vms/{name}/cloud-init", tag = "vms", params(("name" = String, Path), CloudInitQuery,
        ("Waifu-Unchecked" = Option<String>, Header, nullable = false, description = "`true` stores documents that fail the checks")),
    request_body = CloudInit,
    responses((status = 200, body = CloudInitSaved)))]
pub(super) async fn replace(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<CloudInitQuery>,
    expect: IfMatch,
    unchecked: Unchecked,
    KeyedJson { key, body }: KeyedJson<CloudInit>,
) -> Result<Response, Failure> {
    if query.dry_run {
        let (id, checked) =
            cloud_init_set::preview(&app, &caller.scope, name, body, query.rerun, unchecked, expect).await?;
        return Ok(tagged(conditional::of_vm(id, checked.generation), Json(checked).into_response()));
    }
    let author = caller.author(key);
    let done = cloud_init_set::set(&app, &author, name, body, query.rerun, unchecked, expect).await?;
    let (id, saved) = &done.value;
    Ok(tagged(conditional::of_vm(*id, saved.generation), changed(StatusCode::OK, done.map(|(_, saved)| saved))))
}

/// Show the cloud-init defaults, which apply to all VMs in addition to their own settings.
#[utoipa::path(get, path = "/api/v1/cluster/cloud-init", tag = "cluster",
    responses((status = 200, body = CloudDefaults)))]
pub(super) async fn show_defaults(_: Operator, State(app): State<App>) -> Result<Response, Failure> {
    let defaults = app.consensus.read(|view| view.cloud_defaults()).await?;
    let generation = defaults.generation;
    Ok(uncached(tagged(generation, Json(view::cloud_defaults(defaults)).into_response())))
}

/// Replace the cloud-init defaults, which apply to all VMs in addition to their own settings.
#[utoipa::path(put, path = "/api/v1/cluster/cloud-init", tag = "cluster", request_body = CloudDefaults,
    responses((status = 200, body = CloudInitSaved)))]
pub(super) async fn replace_defaults(
    Admin(caller): Admin,
    State(app): State<App>,
    expect: IfMatch,
    KeyedJson { key, body }: KeyedJson<CloudDefaults>,
) -> Result<Response, Failure> {
    let done = cloud_init_set::set_defaults(&app, &caller.author(key), body, expect).await?;
    Ok(tagged(done.value.generation, changed(StatusCode::OK, done)))
}
