//! `/tasks`.

use super::answer::gone;
use crate::{
    app::App,
    caller::{Operator, Viewer},
    extract::Path,
    idempotency::Keyed,
    ops::{Author, upstream::change},
    problem::{Failure, Missing},
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use waifud_api::{problem::Problem, task::Task};
use waifud_model::ids::TaskId;

/// List the running tasks.
#[utoipa::path(get, path = "/api/v1/tasks", tag = "cluster", operation_id = "list_tasks",
    responses((status = 200, body = Vec<Task>), (status = "4XX", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn list(_: Viewer, State(app): State<App>) -> Result<Response, Failure> {
    Ok(Json(view::task::list(&app).await?).into_response())
}

/// Show a running task.
#[utoipa::path(get, path = "/api/v1/tasks/{id}", tag = "cluster", operation_id = "show_task",
    params(("id" = String, Path)),
    responses((status = 200, body = Task), (status = "4XX", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show(_: Viewer, State(app): State<App>, Path(id): Path<TaskId>) -> Result<Response, Failure> {
    let task = view::task::list(&app).await?.into_iter().find(|task| task.id == id);
    Ok(Json(task.ok_or(Failure::Missing(Missing::Task(id)))?).into_response())
}

/// Cancel a task.
#[utoipa::path(delete, path = "/api/v1/tasks/{id}", tag = "cluster", operation_id = "cancel_task",
    params(("id" = String, Path)),
    responses((status = 204), (status = "4XX", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn cancel(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(id): Path<TaskId>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    change::cancel(&app, &Author::new(caller, key), id).await.map(gone)
}
