//! `/nodes`.

use crate::{
    app::App,
    auth::roles::{Admin, Viewer, WholeViewer},
    ops::{
        answer::{changed, gone, part, shown, tagged},
        node_change,
    },
    problem::Failure,
    request::{
        conditional::{IfRevision, Revision},
        extract::{Path, Query},
        idempotency::{Keyed, KeyedPatch},
        lookup::look_up_newest,
        merge_patch::without,
    },
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::StatusCode;
use waifud_api::{
    drive::Drive,
    node::{Node, NodeRemoveQuery, NodeUpdate},
    page::{Page, PageQuery},
    problem::Problem,
};
use waifud_control::propose::Done;
use waifud_model::name::NodeName;

/// List the nodes, by name.
#[utoipa::path(get, path = "/api/v1/nodes", tag = "nodes", operation_id = "list_nodes", params(PageQuery::<NodeName>),
    responses((status = 200, body = Vec<Node>)))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Query(query): Query<PageQuery<NodeName>>,
) -> Result<Response, Failure> {
    let mut nodes = view::nodes(&app).await?;
    view::limit_to_scope(&app, &caller.scope, &mut nodes).await?;
    Ok(part(Page::of(nodes, &query)))
}

/// Show one node.
#[utoipa::path(get, path = "/api/v1/nodes/{name}", tag = "nodes", operation_id = "show_node",
    params(("name" = String, Path)),
    responses((status = 200, body = Node), (status = 404, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Path(name): Path<NodeName>,
) -> Result<Response, Failure> {
    let (mut node, revision) = view::node(&app, name).await?;
    view::limit_to_scope(&app, &caller.scope, std::slice::from_mut(&mut node)).await?;
    Ok(shown(revision, Json(node).into_response()))
}

pub(super) fn node_changed(done: Done<(Node, Revision)>) -> Response {
    let revision = done.value.1.clone();
    tagged(revision, changed(StatusCode::OK, done.map(|(node, _)| node)))
}

/// Remove a node from the cluster permanently.
///
/// With `force`, this works even if VMs are placed on the node, and they are lost with it. With `dry_run`, it only
/// checks whether the node could be removed.
#[utoipa::path(delete, path = "/api/v1/nodes/{name}", tag = "nodes", params(("name" = String, Path), NodeRemoveQuery),
    responses((status = 204)))]
pub(super) async fn remove(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    Query(query): Query<NodeRemoveQuery>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    if query.dry_run {
        node_change::preview_remove(&app, name, query.force, expect).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    node_change::remove(&app, &caller.author(key), name, query.force, expect).await.map(gone)
}

/// Change the labels of a node. Labels that the request does not name stay as they are.
///
/// With the media type `application/merge-patch+json`, `null` instead of the labels removes all of them (RFC 7396).
#[utoipa::path(patch, path = "/api/v1/nodes/{name}", tag = "nodes", operation_id = "update_node",
    params(("name" = String, Path)),
    request_body(content((NodeUpdate = "application/json"), (NodeUpdate = "application/merge-patch+json"))),
    responses((status = 200, body = Node)))]
pub(super) async fn update(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    expect: IfRevision,
    KeyedPatch { key, mut body, removes_labels }: KeyedPatch<NodeUpdate>,
) -> Result<Response, Failure> {
    if removes_labels {
        let name = name.clone();
        // If there is no such node, the operation reports it.
        if let Ok(node) = look_up_newest(&app, move |view| view::find_node(view, &name)).await? {
            body.labels = without(&node.labels);
        }
    }
    let done = node_change::update(&app, &caller.author(key), name, body, expect).await?;
    Ok(node_changed(done))
}

/// Cordon a node: it gets no new VMs, and those that it has keep running.
#[utoipa::path(post, path = "/api/v1/nodes/{name}/cordon", tag = "nodes", params(("name" = String, Path)),
    responses((status = 200, body = Node)))]
pub(super) async fn cordon(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let done = node_change::cordon(&app, &caller.author(key), name, true, expect).await?;
    Ok(node_changed(done))
}

/// Uncordon a node, so that it can get new VMs again.
#[utoipa::path(post, path = "/api/v1/nodes/{name}/uncordon", tag = "nodes", params(("name" = String, Path)),
    responses((status = 200, body = Node)))]
pub(super) async fn uncordon(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let done = node_change::cordon(&app, &caller.author(key), name, false, expect).await?;
    Ok(node_changed(done))
}

/// List the drives, md arrays and ZFS pools of all hosts that answer.
#[utoipa::path(get, path = "/api/v1/drives", tag = "nodes", operation_id = "list_drives", responses((status = 200, body = Vec<Drive>)))]
pub(super) async fn drives(_: WholeViewer, State(app): State<App>) -> Json<Vec<Drive>> {
    let observed = app.observed();
    let mut all =
        Vec::from_iter(observed.nodes.values().filter(|seen| seen.alive).flat_map(|seen| seen.drives.clone()));
    all.sort_by(|a, b| a.node.cmp(&b.node));
    Json(all)
}
