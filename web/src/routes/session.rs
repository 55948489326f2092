//! `/session`: who the caller is, and signing a browser in and out.

use crate::{
    app::App,
    auth::{cookie, roles::AnyRole},
    ops::{
        answer::{changed, warned},
        session,
    },
    problem::Failure,
    request::idempotency::{Keyed, KeyedJson},
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method, StatusCode, Uri};
use waifud_api::session::{Session, SignIn, SignInLink};

/// Show who the caller is, and what it may do.
#[utoipa::path(get, path = "/api/v1/session", tag = "tokens", operation_id = "show_session",
    responses((status = 200, body = Session)))]
pub(super) async fn show(
    AnyRole(caller): AnyRole,
    State(app): State<App>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    Ok(Json(session::show(&app, caller, cookie::presented(&headers).is_some()).await?).into_response())
}

/// Sign a browser in.
///
/// The answer sets a cookie that takes the place of `Authorization` for the pages of this node. The request must come
/// from such a page, too.
#[utoipa::path(post, path = "/api/v1/session", tag = "tokens", operation_id = "sign_in", request_body = SignIn,
    responses((status = 200, body = Session)))]
pub(super) async fn sign_in(
    State(app): State<App>,
    uri: Uri,
    headers: HeaderMap,
    request: Result<KeyedJson<SignIn>, Failure>,
) -> Result<Response, Failure> {
    // Another site could otherwise sign the browser in with a token of its own.
    if !cookie::is_own_request(&Method::POST, &uri, &headers) {
        return Err(Failure::Unauthenticated);
    }
    let (secret, caller) = session::open(&app, &request?.body.token).await?;
    Ok((cookie::header(Some(&secret)), Json(session::show(&app, caller, true).await?)).into_response())
}

/// Sign a browser out.
///
/// A session from a one-time link is revoked, with those that its own links have opened. An API token stays valid.
#[utoipa::path(delete, path = "/api/v1/session", tag = "tokens", operation_id = "sign_out",
    responses((status = 204)))]
pub(super) async fn sign_out(AnyRole(caller): AnyRole, State(app): State<App>, Keyed(key): Keyed) -> Response {
    let answer = (StatusCode::NO_CONTENT, cookie::header(None)).into_response();
    match session::close(&app, &caller.author(key)).await {
        Ok(()) => answer,
        Err(error) => warned(&format!("this browser is signed out, but its session was not revoked: {error}"), answer),
    }
}

/// Create a link that signs one browser in with the caller's rights.
///
/// It can be used once, within ten minutes. The session is listed as an API token, and is revoked with the caller's.
#[utoipa::path(post, path = "/api/v1/session/links", tag = "tokens", operation_id = "create_sign_in_link",
    responses((status = 201, body = SignInLink)))]
pub(super) async fn create_link(
    AnyRole(caller): AnyRole,
    State(app): State<App>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::CREATED, session::create_link(&app, &caller.author(key)).await?))
}
