//! The routes that update hosts, reboot them and shut them down.

use crate::{
    app::{App, request_id},
    auth::roles::Admin,
    ops::{answer::changed, owner::OwnerRequest, reboot, shutdown},
    problem::Failure,
    request::{
        extract::{Path, Query},
        forward::HOPS,
        idempotency::Keyed,
    },
    view::power,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, StatusCode};
use waifud_api::power::{HostPower, Reboot, RebootQuery, Shutdown, ShutdownQuery, UpdateQuery};
use waifud_model::name::NodeName;

/// Show whether a host needs a reboot, and allows one.
#[utoipa::path(get, path = "/api/v1/nodes/{name}/power", tag = "nodes", operation_id = "show_host_power",
    params(("name" = String, Path)), responses((status = 200, body = HostPower)))]
pub(super) async fn of_host(
    Admin(caller): Admin,
    request: OwnerRequest,
    Path(name): Path<NodeName>,
) -> Result<Response, Failure> {
    request.answer_on(&caller, Some(name), async |app| Ok(Json(power::here(&app).await?).into_response())).await
}

/// Show the last reboot or update of hosts in turn.
#[utoipa::path(get, path = "/api/v1/cluster/reboot", tag = "cluster", operation_id = "show_reboot",
    responses((status = 200, body = Reboot)))]
pub(super) async fn last_reboot(_: Admin, State(app): State<App>) -> Result<Json<Reboot>, Failure> {
    power::last_reboot(&app).await.map(Json)
}

/// Empty, reboot and refill one host after the other.
///
/// The answer comes when that has begun. It does not check whether the VMs can move: plan that with `migrate`.
#[utoipa::path(post, path = "/api/v1/cluster/reboot", tag = "cluster", operation_id = "reboot_cluster",
    params(RebootQuery), responses((status = 200, body = Reboot)))]
pub(super) async fn reboot(
    Admin(caller): Admin,
    State(app): State<App>,
    Query(query): Query<RebootQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, reboot::begin(&app, &caller, &caller.author(key), &query, None).await?))
}

/// Upgrade the packages of one host after the other.
///
/// The answer comes when that is recorded. `/cluster/reboot` shows and cancels it.
#[utoipa::path(post, path = "/api/v1/cluster/update", tag = "cluster", operation_id = "update_cluster",
    params(UpdateQuery), responses((status = 200, body = Reboot)))]
pub(super) async fn update(
    Admin(caller): Admin,
    State(app): State<App>,
    Query(query): Query<UpdateQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, reboot::update(&app, &caller, &caller.author(key), query).await?))
}

/// Cancel the reboot or update of hosts, or dismiss one that has stopped. The host whose turn it is gets its VMs back.
#[utoipa::path(delete, path = "/api/v1/cluster/reboot", tag = "cluster", operation_id = "cancel_reboot",
    responses((status = 200, body = Reboot)))]
pub(super) async fn cancel_reboot(
    Admin(caller): Admin,
    State(app): State<App>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, reboot::cancel(&app, &caller.author(key)).await?))
}

/// Stop all guests in the reverse of their start order, and power the hosts off. This needs no quorum.
#[utoipa::path(post, path = "/api/v1/cluster/shutdown", tag = "cluster", operation_id = "shut_down_cluster",
    params(ShutdownQuery), responses((status = 200, body = Shutdown)))]
pub(super) async fn shut_down(
    Admin(caller): Admin,
    State(app): State<App>,
    Query(query): Query<ShutdownQuery>,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Json<Shutdown>, Failure> {
    if headers.contains_key(HOPS) {
        return shutdown::begin_here(&app, &headers, &query).await.map(Json);
    }
    request_id::detached(async move { shutdown::begin(&app, &caller, &caller.author(key), &query).await })
        .await
        .map(Json)
}

/// Cancel a shutdown. The hosts that have not begun to power off start their guests again.
#[utoipa::path(delete, path = "/api/v1/cluster/shutdown", tag = "cluster", operation_id = "cancel_shutdown",
    responses((status = 200, body = Shutdown)))]
pub(super) async fn cancel_shutdown(
    Admin(caller): Admin,
    State(app): State<App>,
    headers: HeaderMap,
    _: Keyed,
) -> Result<Json<Shutdown>, Failure> {
    shutdown::cancel(&app, &caller, headers.contains_key(HOPS)).await.map(Json)
}
