//! The routes for the settings of the cluster and of its nodes.

use crate::{
    app::App,
    auth::roles::{Admin, Viewer},
    caller::Caller,
    objects::settings,
    ops::{answer::changed, windows::spell_zone},
    problem::Failure,
    request::{extract::Path, idempotency::KeyedJson},
    view,
};
use axum::{Json, extract::State, response::Response};
use http::StatusCode;
use waifud_api::settings::{ClusterSettings, Overcommit, SettingsUpdate};
use waifud_control::{error::ControlError, propose::Done};
use waifud_model::{
    cluster_settings::SettingsChange, command::Command, host::HostCommand, ids::NodeId, name::NodeName,
};

async fn change(
    app: &App,
    caller: &Caller,
    node: Option<NodeId>,
    KeyedJson { key, body }: KeyedJson<SettingsUpdate>,
) -> Result<Done<SettingsChange>, Failure> {
    let SettingsUpdate { mut time_zone, running_only, overcommit_disk: disk, heal_after, ipv6 } = body;
    time_zone.iter_mut().try_for_each(|zone| spell_zone(app, zone))?;
    let value = SettingsChange { time_zone, running_only, disk, heal_after, ipv6 };
    let command = Command::Host(HostCommand::Configure(node, value.clone()));
    let done = caller.author(key).propose(&app.consensus, command).await?;
    Ok(Done { index: done.index, replayed: done.replayed, value })
}

/// Show the settings of the cluster.
#[utoipa::path(get, path = "/api/v1/cluster/settings", tag = "cluster", operation_id = "show_cluster_settings",
    responses((status = 200, body = ClusterSettings)))]
pub(super) async fn show(_: Viewer, State(app): State<App>) -> Result<Json<ClusterSettings>, Failure> {
    settings::of_cluster(&app).await.map(Json)
}

/// Change the cluster's time zone, whether VMs have IPv6, when it replaces a lost replica, or how all its nodes promise more than they have.
#[utoipa::path(patch, path = "/api/v1/cluster/settings", tag = "cluster", operation_id = "set_cluster_settings",
    request_body = SettingsUpdate, responses((status = 200, body = ClusterSettings)))]
pub(super) async fn of_cluster(
    Admin(caller): Admin,
    State(app): State<App>,
    request: KeyedJson<SettingsUpdate>,
) -> Result<Response, Failure> {
    let done = change(&app, &caller, None, request).await?;
    let settings = settings::of_cluster(&app).await?;
    Ok(changed(StatusCode::OK, done.map(|_| settings)))
}

/// Change how a node promises more than it has.
#[utoipa::path(patch, path = "/api/v1/nodes/{name}/settings", tag = "nodes", operation_id = "set_node_settings",
    params(("name" = String, Path)), request_body = SettingsUpdate, responses((status = 200, body = Overcommit)))]
pub(super) async fn of_node(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    request: KeyedJson<SettingsUpdate>,
) -> Result<Response, Failure> {
    let node = app.consensus.read(move |view| view::find_node(view, &name)).await?.map_err(ControlError::Missing)?;
    let done = change(&app, &caller, Some(node.id), request).await?;
    Ok(changed(StatusCode::OK, done.map(|change| Overcommit::from(change.applied(node.host.overcommit)))))
}
