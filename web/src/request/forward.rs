//! Sends a request on to another node.

use crate::{app::App, caller::Caller, problem::Failure};
use axum::body::{Body, to_bytes};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use serde::de::DeserializeOwned;
use std::time::Duration;
use waifud_api::headers::{IDEMPOTENCY_KEY, PLANNED, VM_ID};
use waifud_control::error::ControlError;
use waifud_model::{ids::NodeId, node::Node};

/// The header of a forwarded request.
pub(crate) const HOPS: &str = "waifu-hops";

/// The time limit for work that takes as long as it takes: the wait ends when the node is silent.
pub(crate) const WHILE_ALIVE: Duration = Duration::MAX;

/// The largest answer accepted. One VM in JSON needs much less, even with many labels and keys.
pub(crate) const ANSWER_MAX: usize = 1 << 20;

/// Reads a list that each node has only for itself. None if the node does not answer.
pub(crate) async fn list_of<T: DeserializeOwned>(app: &App, caller: &Caller, node: NodeId, path: &str) -> Option<T> {
    /// Ten thousand disks need less.
    const LIST_MAX: usize = 16 << 20;
    const LIST_WITHIN: Duration = Duration::from_secs(4);
    app.observed().alive(node)?;
    let ask = async {
        let request = Request::get(path).header(HOPS, "1").body(Body::empty()).ok()?;
        let response =
            app.forward(node, caller, request).await.ok().filter(|response| response.status().is_success())?;
        serde_json::from_slice(&to_bytes(response.into_body(), LIST_MAX).await.ok()?).ok()
    };
    tokio::time::timeout(LIST_WITHIN, ask).await.ok()?
}

/// Forwards a request to the only node that can answer it, and waits `within` this time. Refuses a request that was
/// already forwarded.
pub(crate) async fn at_node(
    app: &App,
    caller: &Caller,
    node: &Node,
    method: Method,
    path: String,
    headers: &HeaderMap,
    within: Duration,
) -> Result<Response<Body>, Failure> {
    let request = Request::builder().method(method).uri(path).body(Body::empty());
    send_to(app, caller, node, request.map_err(|_| ControlError::Internal("a path is invalid"))?, headers, within).await
}

/// Like [`at_node`], for a request that may have a body. `headers` are those of the client's request.
pub(crate) async fn send_to(
    app: &App,
    caller: &Caller,
    node: &Node,
    mut request: Request<Body>,
    headers: &HeaderMap,
    within: Duration,
) -> Result<Response<Body>, Failure> {
    let silent = |why: String| Failure::Silent { node: node.name.clone(), why };
    if headers.contains_key(HOPS) {
        return Err(silent("two nodes disagree about which of them is responsible".to_owned()));
    }
    request.headers_mut().insert(HOPS, HeaderValue::from_static("1"));
    for name in [IDEMPOTENCY_KEY, PLANNED, VM_ID, "if-match"] {
        if let Some(value) = headers.get(name) {
            request.headers_mut().insert(name, value.clone());
        }
    }
    let mut observed = app.observer.observed();
    let goes_silent =
        async { observed.wait_for(|now| now.seen(node.id).is_some_and(|seen| !seen.alive)).await.is_ok() };
    let answer = tokio::select! {
        answer = tokio::time::timeout(within, app.forward(node.id, caller, request)) => answer,
        true = goes_silent, if within == WHILE_ALIVE => return Err(silent("it is silent".to_owned())),
    };
    match answer {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(silent(error.source.to_string())),
        Err(_) => Err(silent(format!("no answer within {} s", within.as_secs()))),
    }
}
