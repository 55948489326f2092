//! `/vms`: list, create and show VMs.

use crate::{
    app::App,
    auth::roles::{AnyRole, VmOperator},
    ops::{
        answer::{changed, located, part, shown, tagged},
        owner, vm_create,
    },
    problem::Failure,
    request::{
        conditional,
        extract::{Query, Unchecked},
        idempotency::{KeyedJson, KeyedVm},
        lookup::look_up,
        planned::{PlannedHeader, with_planned},
        vm_ref::VmRef,
    },
    view::{self, VmList},
};
use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode, header};
use std::sync::Arc;
use waifud_api::{
    filter::Filter,
    page::PageQuery,
    paths,
    problem::Problem,
    vm::{PlacementPreview, Vm, VmCreate, VmCreateQuery, VmCreated, VmListQuery},
};
use waifud_control::error::ControlError;

pub(super) fn filter_of(text: Option<String>) -> Result<Filter, Failure> {
    text.unwrap_or_default().parse().map_err(|error| Failure::Query(format!("filter: {error}")))
}

/// List the VMs of the cluster, by name. A token with a scope sees only the VMs in its scope.
#[utoipa::path(get, path = "/api/v1/vms", tag = "vms", operation_id = "list_vms", params(VmListQuery),
    responses((status = 200, body = Vec<Vm>)))]
pub(super) async fn list(
    AnyRole(caller): AnyRole,
    State(app): State<App>,
    Extension(list): Extension<Arc<VmList>>,
    Query(query): Query<VmListQuery>,
) -> Result<Response, Failure> {
    let filter = filter_of(query.filter)?;
    let page = PageQuery { limit: query.limit, after: query.after };
    if filter.is_empty() && page.is_all() && caller.scope.is_whole() {
        let (json, tag) = list.json(&app.consensus, app.observed(), view::DocumentAccess::of(&caller)).await?;
        let mut response = ([(header::CONTENT_TYPE, "application/json")], json).into_response();
        conditional::tag_whole(response.headers_mut(), &tag);
        return Ok(response);
    }
    Ok(part(list.matching(&app, &caller, &filter, &page).await?))
}

/// Create a VM. With `dry_run`, the answer only shows where it would be placed.
#[utoipa::path(post, path = "/api/v1/vms", tag = "vms", operation_id = "create_vm",
    params(VmCreateQuery,
        ("Waifu-Unchecked" = Option<String>, Header, nullable = false, description = "`true` stores documents that fail the checks")),
    request_body = VmCreate,
    responses((status = 201, body = VmCreated), (status = 200, body = PlacementPreview),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn create(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    Query(query): Query<VmCreateQuery>,
    unchecked: Unchecked,
    PlannedHeader(mut planned): PlannedHeader,
    KeyedVm(KeyedJson { key, body }, stated): KeyedVm,
) -> Result<Response, Failure> {
    if query.dry_run {
        let preview = vm_create::preview(&app, &caller, (body, stated), unchecked, &mut planned).await?;
        return Ok(with_planned(&planned, Json(preview).into_response()));
    }
    let done = vm_create::run(&app, &caller, &caller.author(key), (body, stated), unchecked).await?;
    let vm = &done.value.vm;
    let (path, tag) = (paths::vm(paths::VM, &vm.name), conditional::of_vm(vm.id, vm.generation));
    Ok(tagged(tag, located(&path, changed(StatusCode::CREATED, done))))
}

/// Show one VM, with the details that only its owner knows, such as the last error.
#[utoipa::path(get, path = "/api/v1/vms/{name}", tag = "vms", operation_id = "show_vm", params(("name" = String, Path)),
    responses((status = 200, body = Vm), (status = 404, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show(
    AnyRole(caller): AnyRole,
    State(app): State<App>,
    name: VmRef,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let scope = caller.scope.clone();
    let found = look_up(&app, move |view| view::find_vm(view, &scope, &name)).await?;
    let (vm, node) = found.map_err(ControlError::Missing)?;
    let mut vm_shown = view::vm(&vm, node, &app.observed());
    view::hide_document_digests(&app.consensus, &caller, &mut vm_shown).await?;
    owner::complete(&app, &caller, &headers, &vm, &mut vm_shown).await;
    let vm_shown = view::start_order::limit_to_scope(&app, &caller.scope, vm_shown).await?;
    Ok(shown(conditional::of_vm(vm.id, vm.generation), Json(vm_shown).into_response()))
}
