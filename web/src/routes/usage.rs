//! `/vms/{name}/usage`: the last hour of a guest.

use crate::{app::App, auth::roles::Viewer, ops::owner::OwnerRequest, problem::Failure, request::vm_ref::VmRef};
use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use waifud_api::usage::UsageHistory;
use waifud_model::vm::Vm;

/// Show what a guest has used in the last hour: CPU, memory, disks and network.
#[utoipa::path(get, path = "/api/v1/vms/{name}/usage", tag = "vms", operation_id = "show_vm_usage",
    params(("name" = String, Path)),
    responses((status = 200, body = UsageHistory)))]
pub(super) async fn show(Viewer(caller): Viewer, request: OwnerRequest, name: VmRef) -> Result<Response, Failure> {
    let work = async |app: App, vm: Vm| Ok(Json(app.observer.usage_history(vm.id)).into_response());
    request.answer(&caller, name, work).await
}
