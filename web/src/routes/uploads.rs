//! `/imports/uploads`: imports for clients that cannot read the files of other hypervisors themselves, such as browsers.
//! The node keeps the files, and then does what `waifuctl import` does.

use super::{imports, templates::is_bytes};
use crate::{
    app::App,
    auth::roles::Operator,
    caller::Caller,
    ops::vm_import,
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
        upload::upload,
    },
};
use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;
use waifud_api::{
    headers::OCTET_STREAM,
    import::{ImportPlan, PlanPart, UploadImport, UploadQuery, Uploaded},
    paths,
    problem::ProblemCode,
    vm::Vm,
};
use waifud_control::{error::ControlError, ports::draw};
use waifud_import::{Error, Machine, Plan};
use waifud_model::{level, size::ByteSize};

/// How much is written between two checks of the pool's reserve. Other uploads and guests fill it too.
const CHECK_EVERY: u64 = 256 << 20;

/// Keep a file of a VM for its import.
///
/// Only this node and this caller know it. It is deleted with the import, after six hours, or when the daemon stops.
#[utoipa::path(post, path = "/api/v1/imports/uploads", tag = "vms", operation_id = "upload_for_import", params(UploadQuery),
    request_body(content((Vec<u8> = "application/octet-stream"))),
    responses((status = 201, body = Uploaded)))]
pub(super) async fn add(
    Operator(caller): Operator,
    State(app): State<App>,
    Query(UploadQuery { file: name, length }): Query<UploadQuery>,
    _: Keyed,
    request: Request,
) -> Result<Response, Failure> {
    if !is_bytes(request.headers()) {
        return Err(Failure::MediaType { wanted: OCTET_STREAM });
    }
    let not_kept = |why: &dyn std::fmt::Display| ControlError::Conflict {
        code: ProblemCode::TooLarge,
        detail: format!("{} cannot keep {name}: {why}", app.name),
        remedy: "open the panel of another node, or use waifuctl import, which needs no copy of the file".to_owned(),
    };
    let room_for = async |bytes| app.disk_copier.stage(ByteSize::bytes(bytes)).await.map_err(|error| not_kept(&error));
    let mut file = tokio::fs::File::from_std(room_for(length).await?);
    let (mut body, mut left) = (upload(request.into_body()), length);
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|_| Failure::BrokenOff)?;
        let rest = left.checked_sub(chunk.len() as u64).ok_or(Failure::TooLarge { limit: ByteSize::bytes(length) })?;
        if rest / CHECK_EVERY != left / CHECK_EVERY {
            room_for(rest).await?;
        }
        file.write_all(&chunk).await.map_err(|error| not_kept(&error))?;
        left = rest;
    }
    if left > 0 {
        return Err(Failure::BrokenOff);
    }
    file.flush().await.map_err(|error| not_kept(&error))?;
    let id = hex::encode::<[u8; 16]>(draw(app.random.as_ref()));
    app.uploads.keep(id.clone(), caller.actor, name, file.into_std().await);
    Ok((StatusCode::CREATED, Json(Uploaded { id })).into_response())
}

/// Delete an uploaded file.
#[utoipa::path(delete, path = "/api/v1/imports/uploads/{id}", tag = "vms", operation_id = "delete_upload",
    params(("id" = String, Path)), responses((status = 204)))]
pub(super) async fn delete(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(id): Path<String>,
    _: Keyed,
) -> Result<StatusCode, Failure> {
    hex::decode(&id).map_err(|_| ControlError::Field { field: "id", why: "is not the id of an upload".to_owned() })?;
    app.uploads.remove(&id, &caller.actor);
    Ok(StatusCode::NO_CONTENT)
}

/// Show what an import of uploaded files would create, and what it would lose.
#[utoipa::path(post, path = "/api/v1/imports/uploads/plan", tag = "vms", operation_id = "plan_upload_import",
    request_body = UploadImport, responses((status = 200, body = ImportPlan)))]
pub(super) async fn plan(
    Operator(caller): Operator,
    State(app): State<App>,
    KeyedJson { body, .. }: KeyedJson<UploadImport>,
) -> Result<Json<ImportPlan>, Failure> {
    let (_, plan) = read(&app, &caller, body).await?;
    let placed = vm_import::plan(&app, &caller, &plan.vm).await.map(|planned| planned.placement);
    let place = placed.as_ref().map_or_else(|_| "none".to_owned(), |placement| placement.node.to_string());
    let parts = plan.lines(&place).into_iter().map(|(title, lines)| PlanPart {
        title: title.to_owned(),
        lines: lines.into_iter().map(without_options).collect(),
    });
    let parts = parts.filter(|part| !part.lines.is_empty()).collect();
    Ok(Json(ImportPlan { vm: plan.vm, parts, obstacle: placed.err().map(|failure| failure.problem()) }))
}

/// Create a VM from uploaded files.
#[utoipa::path(post, path = "/api/v1/imports/uploads/import", tag = "vms", operation_id = "import_uploads",
    request_body = UploadImport, responses((status = 201, body = Vm)))]
pub(super) async fn import(
    Operator(caller): Operator,
    State(app): State<App>,
    mut headers: HeaderMap,
    KeyedJson { body, .. }: KeyedJson<UploadImport>,
) -> Result<Response, Failure> {
    // A client that leaves has nothing more to send, so the import goes on.
    crate::app::request_id::detached(async move {
        let ids = body.uploads.clone();
        let (machine, plan) = read(&app, &caller, body).await?;
        let line = serde_json::to_string(&plan.vm).map_err(|_| ControlError::Internal("a plan is not JSON"))? + "\n";
        let damage = Arc::new(Damage::default());
        let blocks = waifud_import::blocks(Arc::new(machine), damage.clone());
        let mut request = Request::new(Body::from_stream(stream::iter([Ok(Bytes::from(line))]).chain(blocks)));
        headers.remove(header::CONTENT_LENGTH);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(OCTET_STREAM));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static(paths::IMPORTS);
        *request.headers_mut() = headers;
        let answer = imports::import(Operator(caller.clone()), State(app.clone()), request).await;
        if let Some(error) = damage.0.lock().take() {
            return Err(refused(error));
        }
        if answer.as_ref().is_ok_and(|answer| answer.status().is_success()) {
            ids.iter().for_each(|id| app.uploads.remove(id, &caller.actor));
        }
        answer
    })
    .await
}

async fn read(app: &App, caller: &Caller, wanted: UploadImport) -> Result<(Machine, Plan), Failure> {
    let files: Option<_> = wanted.uploads.iter().map(|id| app.uploads.open(id, &caller.actor)).collect();
    let why = || "this node no longer has one of the files; upload them again".to_owned();
    let files = files.ok_or_else(|| ControlError::Field { field: "uploads", why: why() })?;
    let read = tokio::task::spawn_blocking(move || {
        let mut machine = waifud_import::read_uploads(files, &wanted.without_disks)?;
        Plan::new(&mut machine, wanted.choices).map(|plan| (machine, plan))
    });
    let (machine, mut plan) = read.await.map_err(|_| Failure::Panicked)?.map_err(refused)?;
    if app.consensus.check_level(level::FIFTH).is_err() {
        plan.keep_to_fourth_level();
    }
    Ok((machine, plan))
}

/// The reader's advice names options of `waifuctl import`. These texts replace it from the given words on.
const ADVICE: [(&str, &str); 8] = [
    ("copy the disk there", "upload it together with its disks"),
    ("name the file: --disk", "upload it together with its disks"),
    ("add one with --disk", "upload it together with its disks"),
    ("leave it out with --without-disk", "name it among the disks to leave out"),
    ("give its disk: waifuctl", "upload its vmdk"),
    ("waifuctl template add", "add it as a template, and create a VM from that"),
    ("use --name", "choose one"),
    ("each --bridge", "each bridge that you choose keeps one"),
];

fn without_options(text: String) -> String {
    let found = ADVICE.iter().find_map(|(words, other)| Some(text.split_once(words)?.0.to_owned() + other));
    found.unwrap_or(text)
}

fn refused(error: Error) -> Failure {
    let detail = without_options(error.to_string());
    match error {
        Error::Refused { remedy, .. } => {
            ControlError::Conflict { code: ProblemCode::BadImage, detail, remedy: without_options(remedy) }.into()
        }
        _ => ControlError::Field { field: "choices", why: detail }.into(),
    }
}

/// What is wrong with a file, if that shows only while its data is read.
#[derive(Default)]
struct Damage(Mutex<Option<Error>>);

impl waifud_import::Progress for Damage {
    fn read(&self, _: u64, _: u64) {}

    fn ended(&self, result: Result<(), Error>) {
        *self.0.lock() = result.err();
    }
}
