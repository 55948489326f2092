//! `/vms/{name}/usage` and `/nodes/{name}/usage`: what a guest or a node has used lately.

use crate::{
    app::App,
    auth::roles::Viewer,
    ops::owner::OwnerRequest,
    problem::Failure,
    request::{
        extract::{Path, Query},
        vm_ref::VmRef,
    },
};
use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use waifud_api::usage::{UsageHistory, UsageQuery};
use waifud_model::{name::NodeName, vm::Vm};

/// Show what a guest has used in the last hour, day or week: CPU, memory, disks and network.
#[utoipa::path(get, path = "/api/v1/vms/{name}/usage", tag = "vms", operation_id = "show_vm_usage",
    params(("name" = String, Path), UsageQuery),
    responses((status = 200, body = UsageHistory)))]
pub(super) async fn show(
    Viewer(caller): Viewer,
    request: OwnerRequest,
    name: VmRef,
    Query(UsageQuery { span }): Query<UsageQuery>,
) -> Result<Response, Failure> {
    let work = async move |app: App, vm: Vm| Ok(Json(app.observer.usage_history(Some(vm.id), span)).into_response());
    request.answer(&caller, name, work).await
}

/// Show what a node has used in the last hour, day or week.
#[utoipa::path(get, path = "/api/v1/nodes/{name}/usage", tag = "nodes", operation_id = "show_node_usage",
    params(("name" = String, Path), UsageQuery),
    responses((status = 200, body = UsageHistory)))]
pub(super) async fn of_node(
    Viewer(caller): Viewer,
    request: OwnerRequest,
    Path(name): Path<NodeName>,
    Query(UsageQuery { span }): Query<UsageQuery>,
) -> Result<Response, Failure> {
    let work = async move |app: App| Ok(Json(app.observer.usage_history(None, span)).into_response());
    request.answer_on(&caller, Some(name), work).await
}
