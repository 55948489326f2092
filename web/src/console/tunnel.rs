//! Forwards a request to a VM's owner, including WebSocket upgrades.
//!
//! This node has already checked the caller and the origin of the request. The owner's answer is returned unchanged.
//! After an upgrade, bytes are copied in both directions until either side ends. If the owner is silent, the client of
//! a console waits at most a second.

use super::OWNER_WITHIN;
use crate::{app::App, caller::Caller, problem::Failure, request::forward::HOPS};
use axum::{
    body::Body,
    extract::Request,
    response::{IntoResponse, Response},
};
use http::{HeaderName, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::time::Duration;
use tokio::{
    io::{AsyncWriteExt as _, ReadHalf, WriteHalf, copy, split},
    time::timeout,
};
use waifud_api::headers::VM_ID;
use waifud_control::error::ControlError;
use waifud_model::{ids::NodeId, name::NodeName, vm::Vm};

/// The headers that are forwarded to the owner.
const PASSED: [HeaderName; 9] = [
    HeaderName::from_static(HOPS),
    header::ACCEPT,
    header::CONTENT_TYPE,
    header::CONNECTION,
    header::UPGRADE,
    header::SEC_WEBSOCKET_KEY,
    header::SEC_WEBSOCKET_PROTOCOL,
    header::SEC_WEBSOCKET_VERSION,
    header::SEC_WEBSOCKET_EXTENSIONS,
];

/// How long the other side may continue after one side has ended. A viewer that vanished sends nothing at all.
const LINGER: Duration = Duration::from_secs(5);

/// Forwards the request about `vm` to `owner`, without its body.
pub(crate) async fn pass_on(
    app: &App,
    caller: &Caller,
    vm: Vm,
    owner: (NodeId, NodeName),
    request: Request,
) -> Result<Response, Failure> {
    pass_whole(app, caller, vm, owner, request.map(|_| Body::empty()), Some(OWNER_WITHIN)).await
}

/// Forwards the request about `vm` to `owner`, with its body. `within` limits the time until the answer begins. Without
/// it, only a lost connection ends the wait: an upload is answered after its last byte.
pub(crate) async fn pass_whole(
    app: &App,
    caller: &Caller,
    vm: Vm,
    (owner, node): (NodeId, NodeName),
    mut request: Request,
    within: Option<Duration>,
) -> Result<Response, Failure> {
    let viewer = request.extensions_mut().remove::<OnUpgrade>();
    let (parts, body) = request.into_parts();
    // The connection to the peer needs a path, even if the client sent an absolute URI.
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let mut passed = http::Request::builder().method(parts.method).uri(path).header(VM_ID, vm.id.to_string());
    let vm = vm.name;
    for name in &PASSED {
        for value in parts.headers.get_all(name) {
            passed = passed.header(name, value);
        }
    }
    let passed = passed.body(body).map_err(|_| ControlError::Internal("a request cannot be passed on"))?;
    let forwarded = app.forward(owner, caller, passed);
    let answered = match within {
        Some(within) => timeout(within, forwarded).await.ok(),
        None => Some(forwarded.await),
    };
    let mut response = match answered {
        Some(Ok(response)) => response,
        Some(Err(error)) => {
            tracing::debug!(error = &error as &dyn std::error::Error, %vm, "the owner cannot be reached");
            return Err(Failure::OwnerSilent { vm, node });
        }
        None => return Err(Failure::OwnerSilent { vm, node }),
    };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let owners = response.extensions_mut().remove::<OnUpgrade>();
        let (Some(viewer), Some(owners)) = (viewer, owners) else {
            return Err(ControlError::Internal("a connection that cannot be upgraded was").into());
        };
        tokio::spawn(async move {
            match tokio::try_join!(viewer, owners) {
                Ok((viewer, owners)) => carry(viewer, owners).await,
                Err(error) => tracing::debug!(%error, "an upgrade failed"),
            }
        });
    }
    Ok(response.into_response())
}

async fn carry(viewer: Upgraded, owner: Upgraded) {
    let (from_viewer, to_viewer) = split(TokioIo::new(viewer));
    let (from_owner, to_owner) = split(TokioIo::new(owner));
    let there = copy_bytes(from_viewer, to_owner);
    let back = copy_bytes(from_owner, to_viewer);
    tokio::pin!(there, back);
    // The two ends decide how the connection ends. A slow side only loses its last bytes.
    let _ = tokio::select! {
        () = &mut there => timeout(LINGER, back).await,
        () = &mut back => timeout(LINGER, there).await,
    };
}

async fn copy_bytes(mut from: ReadHalf<TokioIo<Upgraded>>, mut to: WriteHalf<TokioIo<Upgraded>>) {
    if let Err(error) = copy(&mut from, &mut to).await {
        tracing::debug!(%error, "a console's connection broke");
    }
    // The end of the stream is passed on too.
    let _ = to.shutdown().await;
}
