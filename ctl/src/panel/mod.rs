//! Serves the web panel on a local address, and forwards all requests to the API.
//!
//! ```text
//!   browser ── HTTP/1, 127.0.0.1:port, cookie ──> access.rs ──> proxy.rs ── socket or HTTPS ──> a node
//! ```
//!
//! One browser gets the permissions of this user's API client, after it opened a one-time link. Other users of the machine and other
//! web sites must not get them: see `access.rs`.

mod access;
mod proxy;
#[cfg(test)]
mod tests;

pub(crate) use access::Access;

use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{io, sync::Arc, time::Duration};
use tokio::net::TcpListener;
use waifud_api::client::Client;

/// How long a browser may take to send a request header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed accept, usually because there are no free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until the task is dropped.
pub(crate) async fn serve(listener: TcpListener, access: Access, client: Client) -> io::Result<()> {
    let access = Arc::new(access);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (access, client) = (Arc::clone(&access), client.clone());
        tokio::spawn(async move {
            let service = service_fn(move |request| {
                let (access, client) = (Arc::clone(&access), client.clone());
                async move { Ok::<_, !>(proxy::handle(&access, &client, request).await) }
            });
            // Errors of the browser's connection are ignored.
            let _ = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service)
                .with_upgrades()
                .await;
        });
    }
}
