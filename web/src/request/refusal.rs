//! A write is refused only from a state that is known to be current.
//!
//! Handlers look objects up in the local replica, which may be behind. So if one of them finds that an object is missing,
//! has changed or does not fit, these layers ask the leader. Without an answer, the client gets 503 instead.

use crate::{
    app::App,
    problem::{Failure, FromReplica},
};
use axum::{
    body::Body,
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use bytes::BytesMut;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use waifud_control::error::ControlError;

const CONFIRMED_WITHIN: Duration = Duration::from_secs(1);

fn is_doubtful(response: &Response) -> bool {
    response.extensions().get::<FromReplica>().is_some()
}

/// For small requests. It asks only after a refusal, and handles the request again if the replica was behind.
pub(crate) async fn confirm_after(State(app): State<App>, request: Request, next: Next) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let before = app.consensus.applied().borrow().index;
    let (parts, body) = request.into_parts();
    let read = Arc::new(Mutex::new(BytesMut::new()));
    let copy = Arc::clone(&read);
    let body = body.map_frame(move |frame| {
        copy.lock().extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        frame
    });
    let response = next.clone().run(Request::from_parts(parts.clone(), Body::new(body))).await;
    if !is_doubtful(&response) {
        return response;
    }
    if let Err(error) = app.consensus.linearize(CONFIRMED_WITHIN).await {
        return Failure::from(ControlError::Linearize(error)).into_response();
    }
    if app.consensus.applied().borrow().index == before {
        return response;
    }
    let body = read.lock().split().freeze();
    next.run(Request::from_parts(parts, body.into())).await
}

/// For requests that cannot be handled twice. It asks first. Those that need no quorum still succeed without one.
pub(crate) async fn confirm_before(State(app): State<App>, request: Request, next: Next) -> Response {
    if request.method().is_safe() || request.extensions().get::<crate::Caller>().is_none() {
        return next.run(request).await;
    }
    let confirmed = app.consensus.linearize(CONFIRMED_WITHIN).await;
    let response = next.run(request).await;
    match confirmed {
        Err(error) if is_doubtful(&response) => Failure::from(ControlError::Linearize(error)).into_response(),
        _ => response,
    }
}
