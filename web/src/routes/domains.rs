//! `/domains`, and the routes by which a VM or one of its disks leaves.

use crate::{
    app::App,
    auth::roles::{Admin, Operator},
    ops::{
        answer::{changed, vm_changed},
        domains,
        owner::OwnerRequest,
    },
    problem::Failure,
    request::{
        conditional::IfMatch,
        extract::{Pair, Query},
        forward::{WHILE_ALIVE, at_node},
        idempotency::Keyed,
        lookup::look_up,
        vm_ref::{VmPart, VmRef},
    },
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method, StatusCode, Uri};
use waifud_api::{
    domain::{Domain, DomainsQuery, ImportQuery, Release},
    vm::Vm,
    vm_change::DryRunQuery,
};
use waifud_control::error::ControlError;
use waifud_model::{
    name::{DiskName, NodeName},
    node::Node,
};

async fn find_node(app: &App, name: NodeName) -> Result<Node, Failure> {
    Ok(look_up(app, move |view| view::find_node(view, &name)).await?.map_err(ControlError::Missing)?)
}

/// List the libvirt domains of a node that are no VMs, and what their import would do.
#[utoipa::path(get, path = "/api/v1/domains", tag = "vms", operation_id = "list_domains", params(DomainsQuery),
    responses((status = 200, body = Vec<Domain>)))]
pub(super) async fn list(
    Admin(caller): Admin,
    State(app): State<App>,
    Query(query): Query<DomainsQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let node = find_node(&app, query.node.unwrap_or_else(|| app.name.clone())).await?;
    if node.id != app.node {
        return at_node(&app, &caller, &node, Method::GET, path_of(&uri), &headers, WHILE_ALIVE).await;
    }
    let all = domains::list(&app, &node, None).await?;
    Ok(Json(all.into_iter().map(|domain| domain.shown).collect::<Vec<_>>()).into_response())
}

/// Create a VM that takes over a libvirt domain.
///
/// Its node shuts the guest down, removes the domain, and starts the VM from the same disks if the guest ran.
#[utoipa::path(post, path = "/api/v1/domains/{node}/{uuid}/import", tag = "vms", operation_id = "import_domain",
    params(("node" = String, Path), ("uuid" = String, Path), ImportQuery),
    responses((status = 201, body = Vm), (status = 200, body = Vm, description = "With `dry_run`")))]
pub(super) async fn import(
    Admin(caller): Admin,
    State(app): State<App>,
    Pair((node, uuid)): Pair<NodeName, String>,
    Query(query): Query<ImportQuery>,
    uri: Uri,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let node = find_node(&app, node).await?;
    if node.id != app.node {
        return at_node(&app, &caller, &node, Method::POST, path_of(&uri), &headers, WHILE_ALIVE).await;
    }
    let status = if query.dry_run { StatusCode::OK } else { StatusCode::CREATED };
    Ok(vm_changed(status, domains::import(&app, &caller.author(key), &node, &uuid, query).await?))
}

/// Give a VM back to plain libvirt.
///
/// Its node shuts the guest down, defines a domain with its disks, and starts that if the VM ran. This cannot be undone.
#[utoipa::path(post, path = "/api/v1/vms/{name}/release", tag = "vms", operation_id = "release_vm",
    params(("name" = String, Path), DryRunQuery),
    responses((status = 202, body = Release), (status = 200, body = Release, description = "With `dry_run`")))]
pub(super) async fn release(
    Admin(caller): Admin,
    request: OwnerRequest,
    name: VmRef,
    Query(DryRunQuery { dry_run }): Query<DryRunQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let status = if dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };
    let work = async move |app, vm| Ok(changed(status, domains::release(&app, &author, vm, expect, dry_run).await?));
    request.answer(&caller, name, work).await
}

/// Take a data disk from a VM without deleting it.
///
/// When the guest has let go of it, it is an unclaimed disk, which can be attached to a VM on the same node.
#[utoipa::path(post, path = "/api/v1/vms/{name}/disks/{disk}/detach", tag = "disks", operation_id = "detach_disk",
    params(("name" = String, Path), ("disk" = String, Path)),
    responses((status = 200, body = Vm)))]
pub(super) async fn detach(
    Operator(caller): Operator,
    State(app): State<App>,
    VmPart(disk): VmPart<DiskName>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(vm_changed(StatusCode::OK, domains::detach(&app, &caller.author(key), disk, expect).await?))
}

pub(super) fn path_of(uri: &Uri) -> String {
    uri.path_and_query().map_or_else(|| uri.path().to_owned(), ToString::to_string)
}
