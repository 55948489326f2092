//! `/net/rules`, `/net/check`, `/net/storage` and a VM's `access`: the firewall between VMs.

use crate::{
    app::App,
    auth::roles::{Admin, Operator, Viewer},
    ops::{answer::changed, firewall, storage_access},
    problem::Failure,
    request::{extract::Query, idempotency::KeyedJson, lookup::look_up, vm_ref::VmRef},
    view::{self, firewall::Seen},
};
use axum::{Json, extract::State, response::Response};
use http::StatusCode;
use waifud_api::{
    firewall::{
        NetCheck, NetCheckQuery, NetRule, NetRulesChange, NetRulesChanged, NetStorage, StorageExceptionChange, VmAccess,
    },
    problem::Problem,
    vm_change::DryRunQuery,
};
use waifud_control::error::ControlError;

/// List the rules of the firewall, by their texts. A token with a scope sees those that name its labels or its VMs.
#[utoipa::path(get, path = "/api/v1/net/rules", tag = "net", operation_id = "list_net_rules",
    responses((status = 200, body = Vec<NetRule>)))]
pub(super) async fn list(Viewer(caller): Viewer, State(app): State<App>) -> Result<Json<Vec<NetRule>>, Failure> {
    Ok(Json(Seen::read(&app, &caller.scope).await?.rules()))
}

/// Add or delete rules of the firewall.
///
/// A VM that a rule has as its target accepts only what rules allow. Connections that a node opens always pass, and so do
/// those from the networks that a forward names. A token with a scope cannot change rules.
#[utoipa::path(post, path = "/api/v1/net/rules", tag = "net", operation_id = "change_net_rules",
    params(DryRunQuery), request_body = NetRulesChange, responses((status = 200, body = NetRulesChanged)))]
pub(super) async fn change(
    Operator(caller): Operator,
    State(app): State<App>,
    Query(query): Query<DryRunQuery>,
    KeyedJson { key, body }: KeyedJson<NetRulesChange>,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, firewall::change(&app, &caller.author(key), body, query.dry_run).await?))
}

/// Show whether the firewall lets a connection pass, and which rule decides. No packet is sent.
#[utoipa::path(get, path = "/api/v1/net/check", tag = "net", operation_id = "check_net", params(NetCheckQuery),
    responses((status = 200, body = NetCheck), (status = 404, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn check(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Query(query): Query<NetCheckQuery>,
) -> Result<Json<NetCheck>, Failure> {
    view::net_check::check(&app, &caller.scope, query).await.map(Json)
}

/// List the servers of pools and backup targets, whose NFS or Ceph ports are closed to VMs, and the exceptions.
#[utoipa::path(get, path = "/api/v1/net/storage", tag = "net", operation_id = "list_net_storage",
    responses((status = 200, body = Vec<NetStorage>)))]
pub(super) async fn storage(Viewer(caller): Viewer, State(app): State<App>) -> Result<Json<Vec<NetStorage>>, Failure> {
    storage_access::list(&app, &caller.scope).await.map(Json)
}

/// Add or delete an exception by which VMs use a server of a pool or a backup target.
#[utoipa::path(post, path = "/api/v1/net/storage", tag = "net", operation_id = "change_net_storage",
    request_body = StorageExceptionChange, responses((status = 200, body = Vec<NetStorage>)))]
pub(super) async fn change_storage(
    Admin(caller): Admin,
    State(app): State<App>,
    KeyedJson { key, body }: KeyedJson<StorageExceptionChange>,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, storage_access::change(&app, &caller.author(key), body).await?))
}

/// Show who can reach a VM.
#[utoipa::path(get, path = "/api/v1/vms/{name}/access", tag = "net", operation_id = "show_vm_access",
    params(("name" = String, Path)), responses((status = 200, body = VmAccess)))]
pub(super) async fn access(
    Viewer(caller): Viewer,
    State(app): State<App>,
    name: VmRef,
) -> Result<Json<VmAccess>, Failure> {
    let scope = caller.scope.clone();
    let (vm, _) =
        look_up(&app, move |view| view::find_vm(view, &scope, &name)).await?.map_err(ControlError::Missing)?;
    Ok(Json(Seen::read(&app, &caller.scope).await?.access(&vm)))
}
