//! `/vms/{name}/app`: the Compose stack of an app, which only the VM's owner can reach.

use super::agent::{START_WITHIN, body, lines};
use crate::{
    app::App,
    auth::roles::{Viewer, VmOperator},
    console::{self, Place, Reader, pass_whole},
    ops::{apps, owner::OwnerRequest},
    problem::Failure,
    request::vm_ref::VmRef,
};
use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use futures::StreamExt as _;
use http::header;
use waifud_api::{
    agent::NDJSON,
    app::{self as wire, AppLine, AppRequest},
    problem::Problem,
};

/// Show the stack of an app: its health, its containers and its last update.
#[utoipa::path(get, path = "/api/v1/vms/{name}/app", tag = "vms", operation_id = "show_app", params(("name" = String, Path)),
    responses((status = 200, body = wire::App),
        (status = 409, description = "The VM is no app", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show(Viewer(caller): Viewer, request: OwnerRequest, name: VmRef) -> Result<Response, Failure> {
    request.answer(&caller, name, async |app, vm| Ok(Json(apps::watch::show(&app, &vm).await?).into_response())).await
}

/// Check, start, update, roll back or stop the stack of an app.
///
/// The answer is a stream with one JSON value a line; the last one is `done` or `failed`. Empty lines have no meaning. The work
/// is a task, and continues if the client disconnects.
#[utoipa::path(post, path = "/api/v1/vms/{name}/app", tag = "vms", operation_id = "change_app",
    params(("name" = String, Path)), request_body = AppRequest,
    responses((status = 200, body = AppLine, content_type = "application/x-ndjson"),
        (status = 409, description = "The VM is no app, or other work on its stack \
                                      runs", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn change(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    request: Request,
) -> Result<Response, Failure> {
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_whole(&app, &caller, vm, owner, request, Some(START_WITHIN)).await;
    }
    let reader = Reader::new(&app, caller.clone(), vm.id);
    let output = apps::change(&app, &caller, vm, body(request).await?)?;
    let lines = lines(output).take_until(async move { reader.forbidden().await });
    let headers = [(header::CONTENT_TYPE, NDJSON), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, Body::from_stream(lines)).into_response())
}
