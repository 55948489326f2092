//! Builds the responses that several routes share.

use crate::request::conditional;
use axum::{
    Json,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use std::fmt;
use waifud_api::{
    headers::{INDEX, NEXT, WARNING},
    page::{Listed, Page},
    vm::Vm,
};
use waifud_control::propose::Done;

/// The response to a change: the object in its new state.
pub(crate) fn changed<T: Serialize>(status: StatusCode, done: Done<T>) -> Response {
    indexed(done.index, (status, Json(done.value)).into_response())
}

/// The response to a change that leaves no object to show.
pub(crate) fn gone(done: Done<()>) -> Response {
    indexed(done.index, StatusCode::NO_CONTENT.into_response())
}

/// A page of a list, with the header that says where the next page begins.
pub(crate) fn part<T: Listed + Serialize>(Page { items, next }: Page<T>) -> Response {
    let mut response = Json(items).into_response();
    if let Some(value) = next.and_then(|next| HeaderValue::try_from(next.to_string()).ok()) {
        response.headers_mut().insert(NEXT, value);
    }
    response
}

pub(crate) fn vm_changed(status: StatusCode, done: Done<Vm>) -> Response {
    tagged(conditional::of_vm(done.value.id, done.value.generation), changed(status, done))
}

/// The same for an answer that no command has led to.
pub(crate) fn vm_unchanged(vm: Vm) -> Response {
    tagged(conditional::of_vm(vm.id, vm.generation), Json(vm).into_response())
}

/// Adds the `ETag` header to the answer to a change, or to one without observations.
pub(crate) fn tagged(of: impl fmt::Display, mut response: Response) -> Response {
    conditional::tag(response.headers_mut(), of);
    response
}

/// Makes the conditional layer add an `ETag` that covers the object's desired state `of` and the whole answer.
pub(crate) fn shown(of: impl fmt::Display, mut response: Response) -> Response {
    conditional::tag_shown(response.extensions_mut(), of);
    response
}

/// Forbids caching: only this caller may read the answer.
pub(crate) fn uncached(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub(crate) fn located(path: &str, mut response: Response) -> Response {
    if let Ok(value) = HeaderValue::try_from(path) {
        response.headers_mut().insert(header::LOCATION, value);
    }
    response
}

pub(crate) fn warned(warning: &str, mut response: Response) -> Response {
    if let Ok(value) = HeaderValue::try_from(warning) {
        response.headers_mut().insert(WARNING, value);
    }
    response
}

pub(crate) fn with_warning(warning: Option<String>, response: Response) -> Response {
    // A header cannot have line breaks, and clients read only ASCII.
    let plain = |warning: String| warning.replace(|character: char| !(' '..='~').contains(&character), " ");
    match warning {
        Some(warning) => warned(&plain(warning), response),
        None => response,
    }
}

fn indexed(index: u64, mut response: Response) -> Response {
    response.headers_mut().insert(INDEX, HeaderValue::from(index));
    response
}
