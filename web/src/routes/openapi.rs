//! The OpenAPI document, generated from the handlers.

use super::describe;
use crate::{app::App, auth::roles::Viewer, problem::Failure};
use axum::{extract::State, response::IntoResponse};
use bytes::Bytes;
use http::header;
use std::sync::OnceLock;
use utoipa::OpenApi;
use waifud_control::error::ControlError;

/// The parts of the document that are not paths.
#[derive(Debug, OpenApi)]
#[openapi(
    info(
        title = "waifud",
        description = "Any node answers for the whole cluster. Changes take an Idempotency-Key, failures are problem documents \
                       (RFC 9457), and a VM's ETag begins with its generation."
    ),
    // WebSocket frames, which no path refers to.
    components(schemas(waifud_api::console::FromConsole, waifud_api::console::ToConsole)),
    // Types that only query parameters use, which utoipa does not collect.
    components(schemas(waifud_api::console::Replay)),
    tags(
        (name = "vms", description = "Virtual machines"),
        (name = "templates", description = "Disk images from which VMs are created"),
        (name = "disks", description = "The disk files on the nodes"),
        (name = "backups", description = "Backups, their targets and their schedules"),
        (name = "nodes", description = "The machines that run the VMs"),
        (name = "cluster", description = "The cluster as a whole"),
        (name = "objects", description = "Settings of every kind, as `waifuctl apply` has them"),
        (name = "net", description = "Subnets, the mesh between the nodes, and outside machines that may reach the \
                                      guests"),
        (name = "tokens", description = "API tokens"),
        (name = "events", description = "Events, history and the audit log"),
        (name = "health", description = "Liveness, readiness and metrics")
    )
)]
pub(super) struct Document;

/// Built at the first request: it takes megabytes, and most daemons are never asked for it.
static RENDERED: OnceLock<Option<Bytes>> = OnceLock::new();

fn render(app: &App) -> Option<Bytes> {
    let written = serde_json::to_value(super::api(app).into_openapi()).and_then(|mut document| {
        describe::complete(&mut document);
        serde_json::to_vec(&document)
    });
    written
        .inspect_err(|error| tracing::error!(%error, "the OpenAPI document could not be written"))
        .ok()
        .map(Bytes::from)
}

pub(super) async fn serve(_: Viewer, State(app): State<App>) -> Result<impl IntoResponse, Failure> {
    let document = tokio::task::spawn_blocking(move || RENDERED.get_or_init(|| render(&app)).clone()).await;
    let document =
        document.ok().flatten().ok_or(ControlError::Internal("the OpenAPI document could not be written"))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], document))
}
