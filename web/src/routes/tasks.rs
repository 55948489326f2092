//! `/tasks`.

use crate::{
    app::App,
    auth::roles::{Operator, Viewer},
    ops::{answer::gone, migration, owner::OwnerRequest},
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::Keyed,
    },
    view,
};
use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use waifud_api::{
    headers::SILENT,
    task::{Task, TaskList, TasksQuery},
};
use waifud_control::{
    error::{ControlError, Missing},
    propose::Done,
    templates::change,
};
use waifud_model::{command::Command, ids::TaskId};
use waifud_tasks::Object;

/// List the running tasks, or with `all` also those that ended in the last day.
#[utoipa::path(get, path = "/api/v1/tasks", tag = "cluster", operation_id = "list_tasks", params(TasksQuery),
    responses((status = 200, body = Vec<Task>,
        headers(("Waifu-Silent" = String, description = "The nodes that did not answer, separated by commas")))))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    request: OwnerRequest,
    Query(query): Query<TasksQuery>,
) -> Result<Response, Failure> {
    let TaskList { tasks, silent } = view::task::list(&request.app, &caller, query, request.is_forwarded()).await?;
    let silent: Vec<_> = silent.iter().map(|node| node.as_str()).collect();
    Ok(((!silent.is_empty()).then(|| [(SILENT, silent.join(","))]), Json(tasks)).into_response())
}

/// Show a running task. The list has the finished ones.
#[utoipa::path(get, path = "/api/v1/tasks/{id}", tag = "cluster", operation_id = "show_task",
    params(("id" = String, Path)),
    responses((status = 200, body = Task)))]
pub(super) async fn show(
    Viewer(caller): Viewer,
    request: OwnerRequest,
    Path(id): Path<TaskId>,
) -> Result<Response, Failure> {
    let query = TasksQuery { id: Some(id), ..TasksQuery::default() };
    let task = view::task::list(&request.app, &caller, query, request.is_forwarded()).await?.tasks.pop();
    Ok(Json(task.ok_or(ControlError::Missing(Missing::Task(id)))?).into_response())
}

/// Cancel a task.
#[utoipa::path(delete, path = "/api/v1/tasks/{id}", tag = "cluster", operation_id = "cancel_task",
    params(("id" = String, Path)),
    responses((status = 204)))]
pub(super) async fn cancel(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(id): Path<TaskId>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    if let Some(done) = migration::cancel_task(&request.app, &author, id).await? {
        return Ok(gone(done));
    }
    let query = TasksQuery { all: true, running: true, id: Some(id) };
    let TaskList { mut tasks, mut silent } =
        view::task::list(&request.app, &caller, query, request.is_forwarded()).await?;
    let task = tasks.pop();
    let is_claimed = request.app.consensus.read(|view| view.claims()).await?.iter().any(|claim| claim.id == id);
    if let Some(node) = silent.pop().filter(|_| task.is_none() && !is_claimed) {
        return Err(Failure::Silent { node, why: "the task may be there; no other node runs it".to_owned() });
    }
    let Some(node) = task.filter(|_| !is_claimed).and_then(|task| task.node.parse().ok()) else {
        return Ok(change::cancel(&request.app, &author, id).await.map(gone)?);
    };
    let work = async move |app: App| {
        if let Some((Object::Vm(vm), undo)) = app.tasks.undo(id) {
            author.propose(&app.consensus, Command::ChangeVm { vm, change: Box::new(undo), expect: None }).await?;
        } else {
            app.tasks.cancel(|task| task.id == id);
        }
        Ok(gone(Done::unchanged(&app.consensus, ())))
    };
    request.answer_on(&caller, Some(node), work).await
}
