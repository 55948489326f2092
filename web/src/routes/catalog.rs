//! `/catalog`.

use crate::{
    app::App,
    auth::roles::{Operator, Viewer},
    ops::{
        answer::{changed, gone, with_warning},
        apps,
    },
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
    },
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::StatusCode;
use waifud_api::{
    catalog::{CatalogCheck, CatalogEntry, CatalogEntrySet, CheckQuery},
    problem::Problem,
};
use waifud_control::templates::{catalog, change, locate};
use waifud_model::name::TemplateName;

/// List the images that can be added by their name.
#[utoipa::path(get, path = "/api/v1/catalog", tag = "templates", operation_id = "list_catalog",
    responses((status = 200, body = Vec<CatalogEntry>)))]
pub(super) async fn list(_: Viewer, State(app): State<App>) -> Result<Response, Failure> {
    let nodes = app.consensus.read(|view| view.hosts()).await?;
    let entries = catalog::entries(&app).await?.into_iter().map(|(entry, origin)| catalog::show(entry, origin, &nodes));
    let mut entries = Vec::from_iter(entries);
    let built = apps::template::entry(catalog::own_arch(&app).await?);
    entries.extend(
        built.filter(|built| entries.iter().all(|entry| (&entry.name, entry.arch) != (&built.name, built.arch))),
    );
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(entries).into_response())
}

/// Add an entry to the cluster's own catalog, or change one. The fields that are left out then stay as they are.
#[utoipa::path(put, path = "/api/v1/catalog/{name}", tag = "templates", operation_id = "set_catalog_entry",
    params(("name" = String, Path)), request_body = CatalogEntrySet,
    responses((status = 200, body = CatalogEntry)))]
pub(super) async fn set(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    KeyedJson { key, body }: KeyedJson<CatalogEntrySet>,
) -> Result<Response, Failure> {
    let (done, warning) = change::set_entry(&app, &caller.author(key), name, body).await?;
    Ok(with_warning(warning, changed(StatusCode::OK, done)))
}

/// Delete the cluster's own entries with this name. Templates stay.
#[utoipa::path(delete, path = "/api/v1/catalog/{name}", tag = "templates", operation_id = "delete_catalog_entry",
    params(("name" = String, Path)),
    responses((status = 204)))]
pub(super) async fn delete(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(change::delete_entry(&app, &caller.author(key), name).await.map(gone)?)
}

/// Ask the server of an entry for its checksum and the beginning of its image.
#[utoipa::path(get, path = "/api/v1/catalog/{name}/check", tag = "templates", operation_id = "check_catalog_entry",
    params(("name" = String, Path), CheckQuery),
    responses((status = 200, body = CatalogCheck),
        (status = 502, description = "The server failed", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn check(
    _: Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    Query(query): Query<CheckQuery>,
) -> Result<Response, Failure> {
    let name = if apps::template::is_recipe(&app, &name, query.arch).await { apps::template::base()? } else { name };
    let (entry, _) = catalog::find(&app, &name, query.arch).await?;
    Ok(Json(locate::check(&app, &entry.location).await?).into_response())
}
