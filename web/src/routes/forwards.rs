//! `/net/forwards`: ports and floating addresses that lead to VMs.

use crate::{
    app::App,
    auth::roles::{Viewer, VmOperator},
    ops::{
        answer::{changed, gone},
        forward,
    },
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
        lookup::look_up,
    },
    view,
};
use axum::{Json, extract::State, response::Response};
use http::StatusCode;
use waifud_api::{
    forward::{Forward, ForwardCreate, ForwardCreateQuery, ForwardObstacle, ForwardsQuery, ObstacleQuery},
    problem::Problem,
};
use waifud_control::{error::ControlError, forwards::Forwards};
use waifud_model::ids::ForwardId;

/// List the forwards, by address and port. A token with a scope sees those of its VMs and labels, and the cluster's address.
#[utoipa::path(get, path = "/api/v1/net/forwards", tag = "net", operation_id = "list_forwards", params(ForwardsQuery),
    responses((status = 200, body = Vec<Forward>), (status = 404, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Query(query): Query<ForwardsQuery>,
) -> Result<Json<Vec<Forward>>, Failure> {
    let mut of = None;
    if let Some(name) = query.vm.map(Into::into) {
        let scope = caller.scope.clone();
        of = Some(
            look_up(&app, move |view| view::find_vm(view, &scope, &name)).await?.map_err(ControlError::Missing)?.0,
        );
    }
    let (forwards, rules) = app.consensus.read(|view| Ok((Forwards::read(view)?, view.net_rules()?))).await?;
    Ok(Json(view::forward::list(&forwards, &rules, &app.observed(), &caller.scope, of.as_ref())))
}

/// Add a forward. It is refused if a live host listens on its ports, or if another machine answers for its address.
///
/// Adding one that exists changes nothing. A token with a scope can forward only what it lists.
#[utoipa::path(post, path = "/api/v1/net/forwards", tag = "net", operation_id = "add_forward",
    params(ForwardCreateQuery), request_body = ForwardCreate,
    responses((status = 201, body = Forward), (status = 200, body = Forward)))]
pub(super) async fn add(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    Query(query): Query<ForwardCreateQuery>,
    KeyedJson { key, body }: KeyedJson<ForwardCreate>,
) -> Result<Response, Failure> {
    let done = forward::add(&app, &caller, &caller.author(key), body, query).await?;
    Ok(changed(if query.dry_run { StatusCode::OK } else { StatusCode::CREATED }, done))
}

/// Delete a forward. Its open connections end.
#[utoipa::path(delete, path = "/api/v1/net/forwards/{id}", tag = "net", operation_id = "delete_forward",
    params(("id" = String, Path)), responses((status = 204)))]
pub(super) async fn delete(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    Path(id): Path<ForwardId>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    forward::delete(&app, &caller.author(key), id).await.map(gone)
}

/// Show whether the answering host listens on some ports, or whether another machine in its LAN answers for an address.
///
/// Nodes ask each other this before they add a forward.
#[utoipa::path(get, path = "/api/v1/net/obstacle", tag = "net", operation_id = "show_obstacle", params(ObstacleQuery),
    responses((status = 200, body = ForwardObstacle)))]
pub(super) async fn obstacle(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    Query(query): Query<ObstacleQuery>,
) -> Result<Json<ForwardObstacle>, Failure> {
    forward::own_obstacle(&app, &caller, query).await.map(Json)
}
