//! `/objects`: the same routes for every kind of setting. The kind says which role they need.

use crate::{
    app::App,
    auth::roles::Viewer,
    objects::{self, Entry, Request},
    ops::answer::{changed, shown, tagged, uncached},
    problem::Failure,
    request::{
        conditional::{desired, if_match},
        extract::{Pair, Path, Query},
        idempotency::{Keyed, KeyedJson},
    },
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, StatusCode};
use waifud_api::{
    object::{
        ClusterObject, Object, ObjectAction, ObjectBatch, ObjectChange, ObjectChanges, ObjectKind, ObjectQuery,
        ObjectSpec,
    },
    vm_change::DryRunQuery,
};

/// List the kinds of objects, with their fields and the caller's rights.
#[utoipa::path(get, path = "/api/v1/objects", tag = "objects", operation_id = "list_object_kinds",
    responses((status = 200, body = Vec<ObjectKind>)))]
pub(super) async fn kinds(Viewer(caller): Viewer) -> Json<Vec<ObjectKind>> {
    Json(objects::kinds(&caller))
}

/// List the objects of a kind, by name.
#[utoipa::path(get, path = "/api/v1/objects/{kind}", tag = "objects", operation_id = "list_objects",
    params(("kind" = String, Path)), responses((status = 200, body = Vec<ClusterObject>)))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Path(kind): Path<String>,
) -> Result<Response, Failure> {
    let kind = Entry::find(&caller, &kind)?;
    Ok(guarded(&kind, Json(kind.list(&app, &caller).await?).into_response()))
}

/// Create, change and delete several objects of a kind. A dry run that finds no difference needs only the right to read.
#[utoipa::path(post, path = "/api/v1/objects/{kind}", tag = "objects", operation_id = "change_objects",
    params(("kind" = String, Path), ObjectQuery), request_body = ObjectBatch,
    responses((status = 200, body = ObjectChanges)))]
pub(super) async fn change(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Path(kind): Path<String>,
    Query(query): Query<ObjectQuery>,
    headers: HeaderMap,
    KeyedJson { key, body: batch }: KeyedJson<ObjectBatch>,
) -> Result<Response, Failure> {
    let kind = Entry::find(&caller, &kind)?;
    Ok(changed(StatusCode::OK, kind.change(Request { app, caller, key, headers, query, batch, name: None }).await?))
}

/// Show one object.
#[utoipa::path(get, path = "/api/v1/objects/{kind}/{name}", tag = "objects", operation_id = "show_object",
    params(("kind" = String, Path), ("name" = String, Path)), responses((status = 200, body = ClusterObject)))]
pub(super) async fn show(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Pair((kind, name)): Pair<String, String>,
) -> Result<Response, Failure> {
    let kind = Entry::find(&caller, &kind)?;
    let found = kind.list(&app, &caller).await?.into_iter().find(|object| object.name == name);
    let object = found.ok_or_else(|| kind.missing(&name))?;
    Ok(guarded(&kind, shown(object.revision.clone(), Json(object).into_response())))
}

/// Create or change an object. The answer has the difference.
#[utoipa::path(put, path = "/api/v1/objects/{kind}/{name}", tag = "objects", operation_id = "put_object",
    params(("kind" = String, Path), ("name" = String, Path), ObjectQuery), request_body = ObjectSpec,
    responses((status = 200, body = ObjectChange)))]
pub(super) async fn put(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Pair((kind, name)): Pair<String, String>,
    Query(query): Query<ObjectQuery>,
    headers: HeaderMap,
    KeyedJson { key, mut body }: KeyedJson<ObjectSpec>,
) -> Result<Response, Failure> {
    let kind = Entry::find(&caller, &kind)?;
    // The path is enough to identify an object that exists, or that has no other key than its name.
    if let Some(Object { spec, .. }) = kind.list(&app, &caller).await?.into_iter().find(|object| object.name == name) {
        for (field, value) in spec.0.into_iter().filter(|(field, _)| kind.info.keys.contains(&field.as_str())) {
            body.0.entry(field).or_insert(value);
        }
    } else if kind.info.keys == ["name"] {
        body.0.entry("name").or_insert(name.clone().into());
    }
    let batch = ObjectBatch { put: vec![body], ..ObjectBatch::default() };
    one(kind, Request { app, caller, key, headers, query, batch, name: Some(name) }).await
}

/// Delete an object. If there is none, the action in the answer is `unchanged`.
#[utoipa::path(delete, path = "/api/v1/objects/{kind}/{name}", tag = "objects", operation_id = "delete_object",
    params(("kind" = String, Path), ("name" = String, Path), DryRunQuery),
    responses((status = 200, body = ObjectChange)))]
pub(super) async fn delete(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Pair((kind, name)): Pair<String, String>,
    Query(DryRunQuery { dry_run }): Query<DryRunQuery>,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let kind = Entry::find(&caller, &kind)?;
    let batch = ObjectBatch { delete: vec![name.clone()], ..ObjectBatch::default() };
    let query = ObjectQuery { dry_run, exact: false };
    one(kind, Request { app, caller, key, headers, query, batch, name: Some(name) }).await
}

async fn one(kind: Entry, mut request: Request) -> Result<Response, Failure> {
    if let Some((name, tags)) = request.name.clone().zip(if_match(&request.headers)?) {
        // The prefix keeps an empty tag from meaning that there must be no object.
        let tags = Vec::from_iter(tags.iter().map(|tag| format!("r{}", desired(tag).trim_prefix('r'))));
        request.batch.revisions.insert(name, tags.join(","));
    }
    let is_dry = request.query.dry_run;
    let done = kind.change(request).await?.map(|all| all.changes.into_iter().next().unwrap_or_default());
    let is_present = !is_dry || done.value.action == ObjectAction::Unchanged;
    Ok(match done.value.object.as_ref().filter(|_| is_present) {
        Some(object) => tagged(object.revision.clone(), changed(StatusCode::OK, done)),
        None => changed(StatusCode::OK, done),
    })
}

/// No cache may keep a cloud-init document.
fn guarded(kind: &Entry, response: Response) -> Response {
    if kind.info.documents.is_empty() { response } else { uncached(response) }
}
