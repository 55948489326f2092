//! Serves HTTP/1 on each accepted connection, with limits on the size and duration of requests.
//!
//! The stack limits the number of connections; see [`Limits`](crate::stack::Limits).

use crate::stack::{Listener, Peer, Stream};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::Service;

/// The deadline for the headers of the next request, from the end of the previous response or the start of the
/// connection.
const HEADERS_WITHIN: Duration = Duration::from_secs(5);
/// The maximum size of a request's line and headers. Tokens and user agents are short.
const HEADER_BYTES: usize = 16 * 1024;
const HEADERS: usize = 64;
/// How long responses in progress may take after the service was asked to stop.
const GRACE: Duration = Duration::from_secs(1);

/// Serves until `stop` is cancelled, or until the stack ends because the channel of packets is closed.
pub async fn run(mut listener: Listener, router: Router, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            next = listener.next() => match next {
                Some((stream, peer)) => {
                    connections.spawn(serve(stream, peer, router.clone(), stop.clone()));
                }
                None => break,
            },
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "a connection of the metadata service failed");
                }
            }
        }
    }
    let ended = tokio::time::timeout(GRACE, async { while connections.join_next().await.is_some() {} }).await;
    if ended.is_err() {
        tracing::debug!(connections = connections.len(), "responses were cut off");
    }
}

async fn serve(stream: Stream, peer: Peer, router: Router, stop: CancellationToken) {
    let reach = stream.reach();
    let service = hyper::service::service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        // The answer is a session token. As in EC2 (`HttpPutResponseHopLimit`), it must not leave the guest through a
        // misconfigured router. Other answers may, so that containers in the guest get them.
        if *request.method() == http::Method::PUT {
            reach.limit_to_guest();
        }
        request.extensions_mut().insert(peer);
        // A router is always ready.
        router.clone().call(request)
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEADERS_WITHIN).max_headers(HEADERS).max_buf_size(HEADER_BYTES);
    // `nc` and other clients close their sending side before they read the response.
    server.half_close(true);
    let connection = server.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::trace!(%error, peer = %peer.0, "a connection ended early");
    }
}

#[cfg(test)]
mod tests;
