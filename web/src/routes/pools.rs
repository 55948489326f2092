//! `/nodes/{name}/pools`. Pools themselves are [objects](crate::objects).

use super::domains::path_of;
use crate::{
    app::App,
    auth::roles::Admin,
    objects::{device::find_host, pool::try_here},
    problem::Failure,
    request::{
        extract::{Pair, Query},
        forward::{WHILE_ALIVE, at_node},
    },
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method, Uri};
use waifud_api::object::{PoolTrial, PoolTrialQuery};
use waifud_control::error::ControlError;
use waifud_model::{
    name::{NodeName, PoolName},
    storage::PoolSource,
};

/// Let a host try a place for a pool. Adding, changing and deleting a pool do this by themselves.
#[utoipa::path(post, path = "/api/v1/nodes/{name}/pools/{pool}/trial", tag = "nodes", operation_id = "try_pool",
    params(("name" = String, Path), ("pool" = String, Path), PoolTrialQuery), responses((status = 200, body = PoolTrial)))]
pub(super) async fn trial(
    Admin(caller): Admin,
    State(app): State<App>,
    Pair((name, pool)): Pair<NodeName, PoolName>,
    Query(PoolTrialQuery { kind, place }): Query<PoolTrialQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let source = PoolSource::new(kind, &place).map_err(|why| ControlError::Field { field: "place", why })?;
    let node = find_host(&app, name).await?;
    if node.id != app.node {
        return at_node(&app, &caller, &node, Method::POST, path_of(&uri), &headers, WHILE_ALIVE).await;
    }
    Ok(Json(try_here(&app, &node, pool, source).await).into_response())
}
