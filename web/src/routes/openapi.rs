//! The OpenAPI document, generated from the handlers.

use super::describe;
use crate::{auth::roles::Viewer, problem::Failure};
use axum::{Extension, response::IntoResponse};
use bytes::Bytes;
use http::header;
use std::sync::{Arc, OnceLock};
use utoipa::OpenApi;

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
        (name = "net", description = "Subnets, the mesh between the nodes, and outside machines that may reach the \
                                      guests"),
        (name = "tokens", description = "API tokens"),
        (name = "events", description = "Events, history and the audit log"),
        (name = "health", description = "Liveness, readiness and metrics")
    )
)]
pub(super) struct Document;

/// The document, and its bytes from the first request on. Most daemons are never asked for them.
#[derive(Clone)]
pub(super) struct Rendered(Arc<(utoipa::openapi::OpenApi, OnceLock<Option<Bytes>>)>);

impl Rendered {
    pub(super) fn new(document: utoipa::openapi::OpenApi) -> Self {
        Self(Arc::new((document, OnceLock::new())))
    }

    fn bytes(&self) -> Option<Bytes> {
        let (document, bytes) = &*self.0;
        let render = || {
            let written = serde_json::to_value(document).and_then(|mut document| {
                describe::complete(&mut document);
                serde_json::to_vec(&document)
            });
            written.inspect_err(|error| tracing::error!(%error, "the OpenAPI document could not be written")).ok()
        };
        bytes.get_or_init(|| render().map(Bytes::from)).clone()
    }
}

pub(super) async fn serve(_: Viewer, Extension(document): Extension<Rendered>) -> Result<impl IntoResponse, Failure> {
    let document = document.bytes().ok_or(Failure::Internal("the OpenAPI document could not be written"))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], document))
}
