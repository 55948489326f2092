//! `/schema/…`: descriptions of what users write.

use crate::auth::roles::Viewer;
use axum::{Extension, Json, response::IntoResponse};
use bytes::Bytes;
use http::header;
use waifud_api::setting::VmSetting;

/// The schema of the files of `waifuctl apply`, serialized once.
#[derive(Debug, Clone)]
pub(super) struct Apply(Bytes);

impl Default for Apply {
    fn default() -> Self {
        Self(waifud_api::document::json_schema().to_string().into())
    }
}

/// Show the JSON Schema (2020-12) of the files for `waifuctl apply`. Editors can use it.
#[utoipa::path(get, path = "/api/v1/schema/apply.json", tag = "cluster",
    responses((status = 200, description = "The schema", content_type = "application/schema+json", body = serde_json::Value)))]
pub(super) async fn apply(_: Viewer, Extension(Apply(schema)): Extension<Apply>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/schema+json")], schema)
}

/// List the plain settings of VMs, with their meanings, defaults and choices.
#[utoipa::path(get, path = "/api/v1/schema/vm-settings", tag = "cluster", operation_id = "list_vm_settings",
    responses((status = 200, body = Vec<VmSetting>)))]
pub(super) async fn vm_settings(_: Viewer) -> Json<Vec<VmSetting>> {
    Json(VmSetting::all())
}
