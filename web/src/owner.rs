//! Asks a VM's owner for details that only it knows: the last error, the number of attempts, and the newest
//! observation of the guest.
//!
//! If this node is the owner, it adds the details itself. Otherwise it requests the same VM from the owner, and waits
//! at most half a second. If the owner is silent, the answer has only what this node knows. Requests are forwarded
//! only once: the header [`HOPS`] prevents two nodes with different replicas from asking each other forever.

use crate::{
    app::App,
    caller::Caller,
    ports::{ForwardError, OwnerDetails},
    problem::Failure,
};
use axum::body::{Body, to_bytes};
use http::{HeaderMap, Method, Request, Response};
use std::time::Duration;
use waifud_api::{headers::IDEMPOTENCY_KEY, paths, vm as wire};
use waifud_model::{node::Node, observed::VmState, vm::Vm};

/// The header of a forwarded request.
pub(crate) const HOPS: &str = "waifu-hops";

/// How long to wait for the owner. It must not noticeably delay a person who looks at ten VMs.
const TIMEOUT: Duration = Duration::from_millis(500);

/// How long the owner waits for a guest's agent. This is less than [`TIMEOUT`], so that the owner's answer still
/// arrives.
const AGENT_WITHIN: Duration = Duration::from_millis(300);

/// The largest answer accepted. One VM in JSON needs much less, even with many labels and keys.
const ANSWER_MAX: usize = 1 << 20;

/// How long another node may take to change something about its disks.
pub(crate) const WORK_WITHIN: Duration = Duration::from_secs(20);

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
    let silent = |why: String| Failure::Silent { node: node.name.clone(), why };
    if headers.contains_key(HOPS) {
        return Err(silent("two nodes disagree about which of them is responsible".to_owned()));
    }
    let mut request = Request::builder().method(method).uri(path).header(HOPS, "1");
    if let Some(key) = headers.get(IDEMPOTENCY_KEY) {
        request = request.header(IDEMPOTENCY_KEY, key);
    }
    let request = request.body(Body::empty()).map_err(|_| Failure::Internal("a path is invalid"))?;
    match tokio::time::timeout(within, app.forward(node.id, caller, request)).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(silent(error.source.to_string())),
        Err(_) => Err(silent(format!("no answer within {} s", within.as_secs()))),
    }
}

/// Completes `shown` with what the owner of `vm` knows.
pub(crate) async fn complete(app: &App, caller: &Caller, headers: &HeaderMap, vm: &Vm, shown: &mut wire::Vm) {
    if vm.node == app.node {
        if let Some(OwnerDetails { last_error, changes, doing, held, restarts }) = app.tasks.details(vm.id) {
            let status = &mut shown.status;
            (status.last_error, status.changes, status.doing) = (last_error, changes, doing);
            (status.held, status.restarts) = (held, restarts);
        }
        if shown.status.state == VmState::Fetching
            && let Ok(image) = crate::view::stored_image(&app.consensus, shown.template.clone()).await
        {
            shown.status.fetching = app.images.fetching(image);
        }
        if shown.status.state == VmState::Running {
            let agent = tokio::time::timeout(AGENT_WITHIN, app.agents.info(vm.id)).await;
            shown.status.agent = agent.ok().flatten();
        }
        return;
    }
    if headers.contains_key(HOPS) || !worth_asking(shown) {
        return;
    }
    match tokio::time::timeout(TIMEOUT, ask(app, caller, vm)).await {
        // Only the status is taken over, and only for the same generation: this answer is not about a newer one.
        Ok(Ok(owners)) if owners.id == shown.id && owners.generation == shown.generation => {
            shown.status = owners.status
        }
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            let error = &error as &dyn std::error::Error;
            tracing::debug!(error, vm = %vm.name, "the owner could not be asked for the status of its VM");
        }
        Err(_) => tracing::debug!(vm = %vm.name, "the owner took too long to send the status of its VM"),
    }
}

/// A silent owner cannot be asked. If a VM is in its desired state and does not run, there are no further details. For
/// a running VM, only the owner knows the guest's agent.
fn worth_asking(shown: &wire::Vm) -> bool {
    let status = &shown.status;
    let settled = status.state == VmState::of(shown.desired);
    status.silent.is_none()
        && (status.pending || !settled || status.state == VmState::Running || !status.waits.is_empty())
}

/// Why there is no usable answer from the owner.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("the request could not be made")]
    Request(#[from] http::Error),
    #[error("the owner could not be reached")]
    Forward(#[from] ForwardError),
    #[error("the owner answered {0}")]
    Status(http::StatusCode),
    #[error("the answer is incomplete")]
    Body(#[from] axum::Error),
    #[error("the answer could not be parsed")]
    Json(#[from] serde_json::Error),
}

async fn ask(app: &App, caller: &Caller, vm: &Vm) -> Result<wire::Vm, AskError> {
    let request = Request::get(paths::vm(paths::VM, &vm.name)).header(HOPS, "1").body(Body::empty())?;
    let response = app.forward(vm.node, caller, request).await?;
    if !response.status().is_success() {
        return Err(AskError::Status(response.status()));
    }
    Ok(serde_json::from_slice(&to_bytes(response.into_body(), ANSWER_MAX).await?)?)
}
