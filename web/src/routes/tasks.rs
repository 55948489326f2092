//! `/tasks`.

use super::answer::gone;
use crate::{
    app::App,
    caller::{Caller, Operator, Viewer},
    extract::Path,
    idempotency::Keyed,
    ops::{Author, snapshots, upstream::change},
    owner::OwnerRequest,
    problem::{Failure, Missing},
    view,
};
use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use waifud_api::{problem::Problem, task::Task};
use waifud_model::ids::TaskId;

/// List the running tasks.
#[utoipa::path(get, path = "/api/v1/tasks", tag = "cluster", operation_id = "list_tasks",
    responses((status = 200, body = Vec<Task>), (status = "4XX", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn list(Viewer(caller): Viewer, request: OwnerRequest) -> Result<Response, Failure> {
    Ok(Json(view::task::list(&request.app, &caller, request.is_forwarded()).await?).into_response())
}

/// Show a running task.
#[utoipa::path(get, path = "/api/v1/tasks/{id}", tag = "cluster", operation_id = "show_task",
    params(("id" = String, Path)),
    responses((status = 200, body = Task), (status = "4XX", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show(
    Viewer(caller): Viewer,
    request: OwnerRequest,
    Path(id): Path<TaskId>,
) -> Result<Response, Failure> {
    Ok(Json(find(&request, &caller, id).await?.ok_or(Failure::Missing(Missing::Task(id)))?).into_response())
}

async fn find(request: &OwnerRequest, caller: &Caller, id: TaskId) -> Result<Option<Task>, Failure> {
    Ok(view::task::list(&request.app, caller, request.is_forwarded()).await?.into_iter().find(|task| task.id == id))
}

/// Cancel a task.
#[utoipa::path(delete, path = "/api/v1/tasks/{id}", tag = "cluster", operation_id = "cancel_task",
    params(("id" = String, Path)),
    responses((status = 204), (status = "4XX", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn cancel(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(id): Path<TaskId>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = Author::new(caller.clone(), key);
    let task = find(&request, &caller, id).await?.filter(|task| task.kind != view::task::DOWNLOAD);
    match task.and_then(|task| task.node.parse().ok()) {
        Some(node) => {
            let work = async move |app: App| {
                app.backups.cancel(id);
                snapshots::cancel(&app, &author, id).await.map(gone)
            };
            request.answer_on(&caller, Some(node), work).await
        }
        None => change::cancel(&request.app, &author, id).await.map(gone),
    }
}
