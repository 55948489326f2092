//! `/nodes/{name}/devices`. Only the node itself can look at its devices, so it gets those requests.

use super::domains::path_of;
use crate::{
    app::App,
    auth::roles::Admin,
    objects::device::{choose, find_host},
    ops::node_change,
    problem::Failure,
    request::{
        conditional::IfRevision,
        extract::{Pair, Path, Query},
        forward::{WHILE_ALIVE, at_node},
        idempotency::Keyed,
    },
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method, Uri};
use waifud_api::{
    device::{DeviceChoice, FoundDevice},
    node::Node,
    problem::ProblemCode,
};
use waifud_control::error::ControlError;
use waifud_model::{
    command::Command,
    host::HostCommand,
    name::{DeviceName, NodeName},
};

/// List the PCI devices, USB devices and disks of a node's machine, and why a VM cannot have some of them.
#[utoipa::path(get, path = "/api/v1/nodes/{name}/devices", tag = "nodes", operation_id = "scan_devices",
    params(("name" = String, Path)), responses((status = 200, body = Vec<FoundDevice>)))]
pub(super) async fn scan(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let node = find_host(&app, name).await?;
    if node.id != app.node {
        return at_node(&app, &caller, &node, Method::GET, path_of(&uri), &headers, WHILE_ALIVE).await;
    }
    Ok(Json(app.hardware.scan(node.host).await.map_err(|_| Failure::Panicked)?).into_response())
}

/// Name a device of a node, so that VMs can ask for it. Devices that are alike may have one name on several nodes.
#[utoipa::path(post, path = "/api/v1/nodes/{name}/devices/{device}", tag = "nodes", operation_id = "add_device",
    params(("name" = String, Path), ("device" = String, Path), DeviceChoice), responses((status = 200, body = Node)))]
pub(super) async fn add(
    Admin(caller): Admin,
    State(app): State<App>,
    Pair((name, device)): Pair<NodeName, DeviceName>,
    Query(choice): Query<DeviceChoice>,
    uri: Uri,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let node = find_host(&app, name.clone()).await?;
    if node.id != app.node {
        return at_node(&app, &caller, &node, Method::POST, path_of(&uri), &headers, WHILE_ALIVE).await;
    }
    // The checks need the node's newest names.
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let may_replace = choice.replace;
    let (node, source) = choose(&app, &device, choice).await?;
    let old = node.host.devices.get(&device).cloned();
    if let Some(old) = old.filter(|old| *old != source && !may_replace) {
        let detail = format!("{name} has a device {device} already: {old}");
        let remedy = "choose another name, or put this one in its place with --replace".to_owned();
        return Err(ControlError::Conflict { code: ProblemCode::NameTaken, detail, remedy }.into());
    }
    let command = |node| Command::Host(HostCommand::AddDevice(node, device, source));
    let done = node_change::change(&app, &caller.author(key), name, IfRevision::ANY, command).await?;
    Ok(super::nodes::node_changed(done))
}

/// Take the name from a device that no VM has. The device and its data stay as they are.
#[utoipa::path(delete, path = "/api/v1/nodes/{name}/devices/{device}", tag = "nodes", operation_id = "remove_device",
    params(("name" = String, Path), ("device" = String, Path)), responses((status = 200, body = Node)))]
pub(super) async fn remove(
    Admin(caller): Admin,
    State(app): State<App>,
    Pair((name, device)): Pair<NodeName, DeviceName>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let command = |node| Command::Host(HostCommand::RemoveDevice(node, device));
    let done = node_change::change(&app, &caller.author(key), name, IfRevision::ANY, command).await?;
    Ok(super::nodes::node_changed(done))
}
