//! `/net`: subnets, the mesh, and the peers (outside machines that may reach the guests).

use crate::{
    app::App,
    auth::roles::{Admin, Viewer},
    ops::{
        answer::{changed, gone, located, part, shown, tagged},
        net_peer_change,
    },
    problem::Failure,
    request::{
        conditional::IfRevision,
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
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
    net::{Net, NetPeer, NetPeerCreate},
    page::{Page, PageQuery},
    paths,
    problem::Problem,
};
use waifud_model::name::PeerName;

/// Show the subnets and the mesh between the nodes.
#[utoipa::path(get, path = "/api/v1/net", tag = "net", operation_id = "show_net",
    responses((status = 200, body = Net)))]
pub(super) async fn show(Viewer(caller): Viewer, State(app): State<App>) -> Result<Json<Net>, Failure> {
    view::net(&app.consensus, &caller.scope).await.map(Json)
}

/// List the peers: machines that are not nodes but may reach the guests.
#[utoipa::path(get, path = "/api/v1/net/peers", tag = "net", params(PageQuery::<PeerName>),
    responses((status = 200, body = Vec<NetPeer>)))]
pub(super) async fn list_peers(
    _: Viewer,
    State(app): State<App>,
    Query(query): Query<PageQuery<PeerName>>,
) -> Result<Response, Failure> {
    Ok(part(Page::of(view::net_peers(&app.consensus).await?, &query)))
}

/// Add a peer: a machine that may reach the guests.
///
/// The machine keeps its private key; only the public key is sent.
#[utoipa::path(post, path = "/api/v1/net/peers", tag = "net", request_body = NetPeerCreate,
    responses((status = 201, body = NetPeer)))]
pub(super) async fn add_peer(
    Admin(caller): Admin,
    State(app): State<App>,
    KeyedJson { key, body }: KeyedJson<NetPeerCreate>,
) -> Result<Response, Failure> {
    let done = net_peer_change::add(&app, &caller.author(key), body).await?;
    let path = paths::net_peer(paths::NET_PEER, &done.value.name);
    let revision = view::net_peer_revision(&done.value)?;
    Ok(tagged(revision, located(&path, changed(StatusCode::CREATED, done))))
}

/// Show one peer.
#[utoipa::path(get, path = "/api/v1/net/peers/{name}", tag = "net", params(("name" = String, Path)),
    responses((status = 200, body = NetPeer), (status = 404, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show_peer(
    _: Viewer,
    State(app): State<App>,
    Path(name): Path<PeerName>,
) -> Result<Response, Failure> {
    let peer = view::net_peer(&app.consensus, name).await?;
    Ok(shown(view::net_peer_revision(&peer)?, Json(peer).into_response()))
}

/// Remove a peer, which can then no longer reach the guests.
#[utoipa::path(delete, path = "/api/v1/net/peers/{name}", tag = "net", params(("name" = String, Path)),
    responses((status = 204)))]
pub(super) async fn remove_peer(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<PeerName>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    net_peer_change::remove(&app, &caller.author(key), name, expect).await.map(gone)
}
