//! `/templates`.

use crate::{
    app::{App, request_id::detached},
    auth::roles::{Operator, Viewer},
    ops::apps,
    ops::{
        answer::{changed, gone, part, shown},
        template_change, template_delete,
    },
    problem::Failure,
    request::forward::HOPS,
    request::{
        conditional::IfRevision,
        extract::{Path, Query},
        idempotency::{self, Keyed, KeyedJson},
        upload::upload,
    },
    view,
};
use axum::{
    Json,
    body::to_bytes,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode, header};
use waifud_api::{
    catalog::CatalogDownload,
    headers::{FILE_NAME, OCTET_STREAM},
    page::{Page, PageQuery},
    problem::Problem,
    template::{
        Refreshed, Template, TemplateQuery, TemplateSettings, TemplateVersion, VersionDownload, VersionUpdate,
        VersionUpload,
    },
};
use waifud_control::templates::{self, versions};
use waifud_model::name::TemplateName;

/// List the templates, by name, each with its versions.
#[utoipa::path(get, path = "/api/v1/templates", tag = "templates", operation_id = "list_templates",
    params(PageQuery::<TemplateName>),
    responses((status = 200, body = Vec<Template>)))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Query(query): Query<PageQuery<TemplateName>>,
) -> Result<Response, Failure> {
    Ok(part(Page::of(view::templates(&app.consensus, &app.observed(), caller.scope).await?, &query)))
}

/// Show one template.
#[utoipa::path(get, path = "/api/v1/templates/{name}", tag = "templates", operation_id = "show_template",
    params(("name" = String, Path)),
    responses((status = 200, body = Template), (status = 404, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn show(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
) -> Result<Response, Failure> {
    let (template, revision) = view::template(&app.consensus, &app.observed(), caller.scope, name).await?;
    Ok(shown(revision, Json(template).into_response()))
}

/// Change what is recorded about a version of a template, or make it the newest one.
#[utoipa::path(patch, path = "/api/v1/templates/{name}", tag = "templates", operation_id = "update_template",
    params(("name" = String, Path)), request_body = VersionUpdate,
    responses((status = 200, body = TemplateVersion)))]
pub(super) async fn update(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    expect: IfRevision,
    KeyedJson { key, body }: KeyedJson<VersionUpdate>,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, template_change::run(&app, &caller.author(key), name, body, expect).await?))
}

/// Delete a template, or one of its versions.
///
/// Refused while VMs use it. With `dry_run`, it only checks whether the template could be deleted.
#[utoipa::path(delete, path = "/api/v1/templates/{name}", tag = "templates", operation_id = "delete_template",
    params(("name" = String, Path), TemplateQuery),
    responses((status = 204)))]
pub(super) async fn delete(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    Query(query): Query<TemplateQuery>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    if query.dry_run {
        template_delete::preview(&app, name, query.version, expect).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    template_delete::run(&app, &caller.author(key), name, query.version, expect).await.map(gone)
}

/// Add a version to a template.
///
/// The body is either the image itself, or JSON with the URL from which to download it.
#[utoipa::path(post, path = "/api/v1/templates/{name}/versions", tag = "templates",
    params(("name" = String, Path), VersionUpload,
        ("Waifu-File-Name" = Option<String>, Header, nullable = false, description = "The name of the uploaded file")),
    request_body(content((VersionDownload = "application/json"), (Vec<u8> = "application/octet-stream"))),
    responses((status = 201, body = TemplateVersion),
        (status = 507, description = "The node's disk is full", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn add_version(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    Query(query): Query<VersionUpload>,
    request: Request,
) -> Result<Response, Failure> {
    let (parts, body) = request.into_parts();
    let seal = |body: &[u8]| {
        idempotency::seal(app.random.as_ref(), app.clock.now(), &parts.method, &parts.uri, &parts.headers, body)
    };
    let done = if idempotency::is_json(&parts.headers) {
        let limit = crate::BODY_LIMIT;
        let bytes = to_bytes(body, crate::BODY_LIMIT_BYTES).await.map_err(|_| Failure::TooLarge { limit })?;
        let add: VersionDownload = idempotency::parse(&bytes)?;
        // The caller must not believe that a checksum in the query was compared.
        if query != VersionUpload::default() && add.sha256.is_none() {
            return Err(Failure::Query("its parameters are for uploads; put them into the body".to_owned()));
        }
        let author = caller.author(seal(&bytes)?);
        detached(async move { Ok(templates::add::from_url(&app, &author, name, add).await?) }).await?
    } else if is_bytes(&parts.headers) {
        // The image is not hashed a second time for the key. Two uploads count as the same request if their target and
        // checksum are equal.
        let author = caller.author(seal(b"")?);
        let file_name = parts.headers.get(FILE_NAME).and_then(|name| name.to_str().ok()).unwrap_or_default();
        versions::upload(&app, &author, name, upload(body), file_name.to_owned(), query).await?
    } else {
        return Err(Failure::MediaType { wanted: "application/octet-stream or application/json" });
    };
    Ok(changed(StatusCode::CREATED, done))
}

/// Add the present image of a catalog entry to a template, which is refreshed from there afterwards.
#[utoipa::path(post, path = "/api/v1/templates/{name}/from-catalog", tag = "templates", operation_id = "add_from_catalog",
    params(("name" = String, Path)), request_body = CatalogDownload,
    responses((status = 201, body = TemplateVersion),
        (status = 507, description = "The node's disk is full", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn from_catalog(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    headers: http::HeaderMap,
    KeyedJson { key, body }: KeyedJson<CatalogDownload>,
) -> Result<Response, Failure> {
    let work = async move {
        let author = caller.author(key);
        if apps::template::is_recipe(&app, body.entry.as_ref().unwrap_or(&name), body.arch).await {
            return apps::template::build(&app, (&caller, &author), name, body.arch, headers.contains_key(HOPS)).await;
        }
        Ok(templates::add::from_catalog(&app, &author, name, body).await?)
    };
    Ok(changed(StatusCode::CREATED, detached(work).await?))
}

/// Add a version if the template's upstream publishes another file than last time.
#[utoipa::path(post, path = "/api/v1/templates/{name}/refresh", tag = "templates", operation_id = "refresh_template",
    params(("name" = String, Path)),
    responses((status = 200, body = Refreshed),
        (status = 507, description = "The node's disk is full", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn refresh(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let work = async move {
        let author = caller.author(key);
        let Some((last, _)) = apps::template::last_build(&app, &name).await? else {
            return Ok(templates::refresh::run(&app, &author, name).await?);
        };
        let built = apps::template::build(&app, (&caller, &author), name, None, false).await?;
        Ok(built.map(|newest| Refreshed { changed: newest.version != last.version, newest }))
    };
    Ok(changed(StatusCode::OK, detached(work).await?))
}

/// Replace the settings of a template. Unused versions that it no longer keeps are deleted.
#[utoipa::path(put, path = "/api/v1/templates/{name}/settings", tag = "templates", operation_id = "configure_template",
    params(("name" = String, Path)), request_body = TemplateSettings,
    responses((status = 200, body = Template)))]
pub(super) async fn configure(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(name): Path<TemplateName>,
    KeyedJson { key, body }: KeyedJson<TemplateSettings>,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, templates::change::configure(&app, &caller.author(key), name, body).await?))
}

pub(super) fn is_bytes(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == OCTET_STREAM)
}
