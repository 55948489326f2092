//! The layers around every request: they add an id and a deadline, count requests, and give all errors one form.
//!
//! Panics, timeouts and errors of libraries become problems, and each problem gets the request's id. Nothing here
//! depends on what a request is about.
//!
//! ```text
//!   observed ( id, span, panic, problem form, count ) ──> deadline ──> freshness (see there) ──> handler
//! ```

use super::unread_body::UnreadBody;
use crate::{
    app::{App, request_id},
    problem::{Failure, SentProblem, respond},
};
use axum::{
    body::{Body, to_bytes},
    extract::{MatchedPath, Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures::FutureExt;
use http::{HeaderValue, header};
use std::{panic::AssertUnwindSafe, time::Duration};
use tokio::time::Instant;
use tracing::Instrument;
use waifud_api::headers::PROBLEM_JSON;

/// How long a request may take, unless it is a transfer. A proposal answers within two seconds, and creating a VM may
/// need several.
const DEADLINE: Duration = Duration::from_secs(15);

/// How much of a library's error text is read.
const TEXT_MAX: usize = 4096;

/// The outermost layer.
pub(crate) async fn observed(State(app): State<App>, mut request: Request, next: Next) -> Response {
    let began = Instant::now();
    let id = request_id::take(app.random.as_ref(), request.headers());
    // A handler that forwards the request sends this id along, and the other node uses it too.
    request_id::put(request.headers_mut(), &id);
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().map_or("(panel)", MatchedPath::as_str).to_owned();
    let uri = request.uri().clone();
    let span = tracing::info_span!("request", %id, %method, path = uri.path());
    let (unread_body, request) = UnreadBody::of(request);
    let inner = AssertUnwindSafe(request_id::within(id.clone(), next.run(request))).catch_unwind();
    let response = async {
        match inner.await {
            Ok(response) => in_form(response).await,
            // The panic hook has already logged the panic's message.
            Err(_) => Failure::Panicked.into_response(),
        }
    }
    .instrument(span)
    .await;
    let (status, took) = (response.status(), began.elapsed());
    unread_body.drain();
    tracing::debug!(%id, %method, path = uri.path(), route, status = status.as_u16(), ?took, "answered");
    app.metrics.count(&method, &route, status, took);
    inert(with_request_id(response, &id))
}

/// Keeps a browser from running an answer that is not a page of the panel. It may be a guest's log or file.
fn inert(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let policy = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(policy);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Ends requests that take too long. Not used for uploads, downloads and event streams.
pub(crate) async fn deadline(request: Request, next: Next) -> Response {
    match tokio::time::timeout(DEADLINE, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Failure::TimedOut(DEADLINE).into_response(),
    }
}

/// The errors of the router and of extractors are plain text or empty. This turns them into problems.
async fn in_form(response: Response) -> Response {
    let status = response.status();
    let is_problem = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == PROBLEM_JSON);
    if is_problem || !(status.is_client_error() || status.is_server_error()) {
        return response;
    }
    let (parts, body) = response.into_parts();
    let text = to_bytes(body, TEXT_MAX).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&text).into_owned();
    let mut response = match status {
        http::StatusCode::METHOD_NOT_ALLOWED => Failure::Method("this method".to_owned()).into_response(),
        _ => Failure::Plain { status, text }.into_response(),
    };
    if let Some(allow) = parts.headers.get(header::ALLOW) {
        response.headers_mut().insert(header::ALLOW, allow.clone());
    }
    response
}

/// Adds the id to the response headers, and to the problem if the response is one.
fn with_request_id(mut response: Response, id: &str) -> Response {
    if let Some(SentProblem(mut problem)) = response.extensions_mut().remove::<SentProblem>() {
        problem.request_id = Some(id.to_owned());
        let (parts, body): (_, Body) = respond(*problem).into_parts();
        for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE] {
            if let Some(value) = parts.headers.get(&name) {
                response.headers_mut().insert(name, value.clone());
            }
        }
        *response.body_mut() = body;
    }
    request_id::put(response.headers_mut(), id);
    response
}
