//! `/cluster` and its join tokens.

use crate::{
    app::App,
    auth::roles::{Admin, Viewer},
    ops::{
        answer::{changed, gone, part},
        https_ca_change, join_token_create, node_ca_replace, token_change,
    },
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
    },
    view,
};
use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{StatusCode, header};
use std::{ops::RangeInclusive, sync::Arc, time::Duration};
use tokio_util::io::ReaderStream;
use waifud_api::{
    cluster::{ClusterBackup, ClusterStatus, ClusterUpgrade, HttpsCas, NodeFind, NodeFound, UpgradeQuery},
    headers::OCTET_STREAM,
    page::{Page, PageQuery},
    token::{JoinToken, JoinTokenCreate, JoinTokenCreated},
};
use waifud_consensus::backup::Backup;
use waifud_control::{error::ControlError, feature_level, ports::finder::Finder};
use waifud_model::ids::TokenId;

/// The allowed length of a backup's password, in characters.
const PASSWORD: RangeInclusive<usize> = 8..=1024;
/// How long a backup waits until this node has applied all changes.
const NEWEST_WITHIN: Duration = Duration::from_secs(1);

/// Show the status of the cluster, as this node sees it.
#[utoipa::path(get, path = "/api/v1/cluster", tag = "cluster", responses((status = 200, body = ClusterStatus)))]
pub(super) async fn status(Viewer(caller): Viewer, State(app): State<App>) -> Result<Json<ClusterStatus>, Failure> {
    let mut status =
        view::cluster_status(&app.consensus, &app.digests, &app.observed(), &caller.scope, app.clock.now()).await?;
    // The reasons may name any VM.
    if caller.scope.is_whole() {
        status.advice.splice(0..0, view::power::advice(&app).await?);
    }
    Ok(Json(status))
}

/// Connect this node to the member at an address, whichever member it is.
///
/// For clusters whose nodes have lost each other. The other nodes reconnect by themselves, because nodes share the
/// addresses they know. Needs no quorum.
#[utoipa::path(post, path = "/api/v1/cluster/find", tag = "cluster", request_body = NodeFind,
    responses((status = 200, body = NodeFound)))]
pub(super) async fn find(
    _: Admin,
    State(app): State<App>,
    Extension(finder): Extension<Arc<dyn Finder>>,
    KeyedJson { body, .. }: KeyedJson<NodeFind>,
) -> Result<Json<NodeFound>, Failure> {
    let found = finder.find(&body.address).await;
    let (node, address) = found.map_err(|error| ControlError::Field { field: "address", why: error.to_string() })?;
    let record = app.consensus.read(move |view| view.node(node)).await?;
    let name = record.ok_or(ControlError::Internal("a node that answered is not in the state"))?.name;
    Ok(Json(NodeFound { name, address }))
}

/// Raise the feature level, which enables what new versions of waifud add.
///
/// Nodes with an older version cannot follow, and it cannot be undone. Without this request, the cluster raises the
/// level itself some time after the last node was upgraded.
#[utoipa::path(post, path = "/api/v1/cluster/upgrade", tag = "cluster", params(UpgradeQuery),
    responses((status = 200, body = ClusterUpgrade)))]
pub(super) async fn upgrade(
    Admin(caller): Admin,
    State(app): State<App>,
    Query(query): Query<UpgradeQuery>,
    Keyed(key): Keyed,
) -> Result<Json<ClusterUpgrade>, Failure> {
    Ok(feature_level::run(&app, &caller.author(key), query.dry_run).await.map(Json)?)
}

/// Generate the CA that will replace the one for HTTPS.
///
/// Nodes keep using the old CA until it is retired. Meanwhile they announce both in the header `Waifu-Cas`, so that
/// clients can store the new one. Replaces a CA that was generated before and is not in use yet.
#[utoipa::path(post, path = "/api/v1/cluster/https-ca", tag = "cluster",
    responses((status = 200, body = HttpsCas)))]
pub(super) async fn add_https_ca(
    Admin(caller): Admin,
    State(app): State<App>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let done = https_ca_change::add(&app, &caller.author(key)).await?;
    Ok(changed(StatusCode::OK, done))
}

/// Retire the old CA for HTTPS: nodes use the new one from then on.
///
/// Clients that do not know the new CA no longer trust the nodes.
#[utoipa::path(post, path = "/api/v1/cluster/https-ca/retire", tag = "cluster",
    responses((status = 200, body = HttpsCas)))]
pub(super) async fn retire_https_ca(
    Admin(caller): Admin,
    State(app): State<App>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let done = https_ca_change::retire(&app, &caller.author(key)).await?;
    Ok(changed(StatusCode::OK, done))
}

/// Replace the CA that signs the nodes' certificates for each other, and revoke all join tokens.
///
/// All nodes get new certificates, also those that are off now, when they return.
#[utoipa::path(post, path = "/api/v1/cluster/node-ca", tag = "cluster",
    responses((status = 204)))]
pub(super) async fn replace_node_ca(
    Admin(caller): Admin,
    State(app): State<App>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    node_ca_replace::run(&app, &caller.author(key)).await.map(gone)
}

/// Back up the cluster's state in one encrypted file.
///
/// The file is encrypted with a password in the format of age (<https://age-encryption.org>). `waifud restore` creates
/// a cluster from it. It contains the cluster's keys. Needs no quorum; the response headers say how old this node's
/// copy of the state is.
#[utoipa::path(post, path = "/api/v1/cluster/backup", tag = "cluster", request_body = ClusterBackup,
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream")))]
pub(super) async fn backup(
    Admin(caller): Admin,
    State(app): State<App>,
    KeyedJson { body: ClusterBackup { password }, .. }: KeyedJson<ClusterBackup>,
) -> Result<Response, Failure> {
    if !PASSWORD.contains(&password.chars().count()) {
        let why = format!("it must have {} to {} characters", PASSWORD.start(), PASSWORD.end());
        return Err(ControlError::Field { field: "password", why }.into());
    }
    // Without a quorum there is nothing newer to wait for.
    if let Err(error) = app.consensus.linearize(NEWEST_WITHIN).await {
        tracing::warn!(%error, "the backup may lack the newest changes");
    }
    let Backup { file, bytes, applied } = app.consensus.backup(password).await.map_err(Failure::Backup)?;
    tracing::info!(actor = %caller.actor, index = applied.index, bytes, "a backup of the cluster's state is sent");
    let headers = [
        (header::CONTENT_TYPE, OCTET_STREAM.to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"waifud-cluster.age\"".to_owned()),
    ];
    let body = Body::from_stream(ReaderStream::new(tokio::fs::File::from_std(file)));
    Ok((headers, body).into_response())
}

/// List the join tokens.
#[utoipa::path(get, path = "/api/v1/cluster/join-tokens", tag = "cluster", params(PageQuery::<TokenId>),
    responses((status = 200, body = Vec<JoinToken>)))]
pub(super) async fn list_join_tokens(
    _: Admin,
    State(app): State<App>,
    Query(query): Query<PageQuery<TokenId>>,
) -> Result<Response, Failure> {
    Ok(part(Page::of(view::join_tokens(&app.consensus).await?, &query)))
}

/// Create a join token, with which machines can join the cluster.
///
/// The token's text is only in this answer, and it is never shown again.
#[utoipa::path(post, path = "/api/v1/cluster/join-tokens", tag = "cluster", request_body = JoinTokenCreate,
    responses((status = 201, body = JoinTokenCreated)))]
pub(super) async fn create_join_token(
    Admin(caller): Admin,
    State(app): State<App>,
    KeyedJson { key, body }: KeyedJson<JoinTokenCreate>,
) -> Result<Response, Failure> {
    let done = join_token_create::run(&app, &caller.author(key), body).await?;
    Ok(changed(StatusCode::CREATED, done))
}

/// Revoke a join token.
#[utoipa::path(delete, path = "/api/v1/cluster/join-tokens/{id}", tag = "cluster", params(("id" = String, Path)),
    responses((status = 204)))]
pub(super) async fn revoke_join_token(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(id): Path<TokenId>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    token_change::revoke_join(&app, &caller.author(key), id).await.map(gone)
}
