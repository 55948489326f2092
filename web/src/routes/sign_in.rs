//! `/sign-in`: the ways to a session that need no token. `/session/codes`: approving a program's code.

use crate::{
    app::{
        App,
        sign_ins::{Decision, WAITS_FOR},
    },
    auth::{bearer::Remote, cookie, roles::AnyRole},
    ops::{
        login_codes::{self, Code},
        owner::OwnerRequest,
        session, sign_in,
    },
    problem::Failure,
    request::{
        extract::Path,
        idempotency::{Keyed, KeyedJson},
    },
    view,
};
use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, HeaderName, Method, StatusCode, Uri, header};
use waifud_api::{
    client::reqwest::Url,
    session::Session,
    sso::{LoginCode, LoginOutcome, LoginPoll, LoginRequest, SignInBegun, SignInReturn, SignInWays, WaitingLogin},
};
use waifud_control::propose::Author;

/// Another site could otherwise sign the browser in as someone else.
fn from_own_page(uri: &Uri, headers: &HeaderMap) -> Result<(), Failure> {
    cookie::is_own_request(&Method::POST, uri, headers).then_some(()).ok_or(Failure::Unauthenticated)
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Show whether people can sign in with a provider.
#[utoipa::path(get, path = "/api/v1/sign-in", tag = "tokens", operation_id = "show_sign_in_ways",
    responses((status = 200, body = SignInWays)))]
pub(super) async fn ways(State(app): State<App>) -> Result<Json<SignInWays>, Failure> {
    let sso = app.consensus.read(|view| view.sso()).await?;
    let provider = sso.issuer().and_then(|issuer| Some(Url::parse(issuer).ok()?.host_str()?.to_owned()));
    Ok(Json(SignInWays { provider }))
}

/// Begin a browser's sign-in with the provider.
///
/// The request must come from a page of this node. The answer sets a cookie that the last step needs.
#[utoipa::path(post, path = "/api/v1/sign-in/begin", tag = "tokens", operation_id = "begin_sign_in",
    responses((status = 200, body = SignInBegun)))]
pub(super) async fn begin(
    State(app): State<App>,
    remote: Option<Extension<Remote>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    from_own_page(&uri, &headers)?;
    // Sign-ins in several tabs share the cookie.
    let own =
        cookie::values(&headers, cookie::SIGN_IN).next().map_or_else(|| sign_in::random_text(&app), str::to_owned);
    let url = sign_in::begin(&app, text(&headers, header::ORIGIN), &own, remote.map(|remote| remote.0.0)).await?;
    Ok((cookie::set(cookie::SIGN_IN, &own, WAITS_FOR), Json(SignInBegun { url: url.into() })).into_response())
}

/// Finish a browser's sign-in with the provider.
///
/// It must be sent to the node at which it began, within ten minutes. The answer sets the cookie of the session.
#[utoipa::path(post, path = "/api/v1/sign-in/finish", tag = "tokens", operation_id = "finish_sign_in",
    request_body = SignInReturn, responses((status = 200, body = Session)))]
pub(super) async fn finish(
    State(app): State<App>,
    uri: Uri,
    headers: HeaderMap,
    request: Result<KeyedJson<SignInReturn>, Failure>,
) -> Result<Response, Failure> {
    from_own_page(&uri, &headers)?;
    let own = cookie::values(&headers, cookie::SIGN_IN).next();
    let (secret, caller) = sign_in::finish(&app, &request?.body.query, own).await?;
    Ok((cookie::header(Some(&secret)), Json(session::show(&app, caller, true).await?)).into_response())
}

/// Create a code with which a person can log a program in.
#[utoipa::path(post, path = "/api/v1/sign-in/codes", tag = "tokens", operation_id = "create_login_code",
    request_body = LoginRequest, responses((status = 201, body = LoginCode)))]
pub(super) async fn create_code(
    State(app): State<App>,
    remote: Option<Extension<Remote>>,
    uri: Uri,
    headers: HeaderMap,
    request: KeyedJson<LoginRequest>,
) -> Result<Response, Failure> {
    let host = uri.authority().map_or(text(&headers, header::HOST), |host| host.as_str());
    let asked = Url::parse(&format!("https://{host}")).map(|url| view::sso::origin(&url)).unwrap_or_default();
    let code = login_codes::create(&app, request.body.client, asked, remote.map(|remote| remote.0.0)).await?;
    Ok((StatusCode::CREATED, Json(code)).into_response())
}

/// Ask whether a code was approved, at the node that has created it.
#[utoipa::path(post, path = "/api/v1/sign-in/codes/poll", tag = "tokens", operation_id = "poll_login_code",
    request_body = LoginPoll, responses((status = 200, body = LoginOutcome)))]
pub(super) async fn poll(State(app): State<App>, request: KeyedJson<LoginPoll>) -> Result<Json<LoginOutcome>, Failure> {
    login_codes::poll(&app, &request.body).map(Json)
}

/// Show what waits for approval under a code.
#[utoipa::path(get, path = "/api/v1/session/codes/{code}", tag = "tokens", operation_id = "show_login_code",
    params(("code" = String, Path)), responses((status = 200, body = WaitingLogin)))]
pub(super) async fn show_code(
    AnyRole(caller): AnyRole,
    request: OwnerRequest,
    Path(code): Path<Code>,
) -> Result<Response, Failure> {
    let node = Some(code.node.clone());
    request.answer_on(&caller, node, async move |app| Ok(Json(login_codes::show(&app, &code)?).into_response())).await
}

/// Approve a code.
///
/// Its program gets a session with the caller's rights, which ends with the caller's.
#[utoipa::path(post, path = "/api/v1/session/codes/{code}", tag = "tokens", operation_id = "approve_login_code",
    params(("code" = String, Path)), responses((status = 204)))]
pub(super) async fn approve(
    AnyRole(caller): AnyRole,
    request: OwnerRequest,
    Path(code): Path<Code>,
    _: Keyed,
) -> Result<Response, Failure> {
    let (node, actor) = (Some(code.node.clone()), caller.actor.clone());
    let work = async move |app: App| {
        login_codes::approve(&app, &Author::once(&app, actor), &code).await?;
        Ok(StatusCode::NO_CONTENT.into_response())
    };
    request.answer_on(&caller, node, work).await
}

/// Refuse a code.
#[utoipa::path(delete, path = "/api/v1/session/codes/{code}", tag = "tokens", operation_id = "refuse_login_code",
    params(("code" = String, Path)), responses((status = 204)))]
pub(super) async fn refuse(
    AnyRole(caller): AnyRole,
    request: OwnerRequest,
    Path(code): Path<Code>,
    _: Keyed,
) -> Result<Response, Failure> {
    let node = Some(code.node.clone());
    let work = async move |app: App| {
        login_codes::decide(&app, &code, Decision::Refused).map(|()| StatusCode::NO_CONTENT.into_response())
    };
    request.answer_on(&caller, node, work).await
}
