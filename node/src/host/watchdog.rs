//! The service manager's watchdog: reports this daemon as alive as long as it answers a client.
//!
//! In: the local socket and the manager's timeout (`WatchdogSec=`). Out: `WATCHDOG=1`, or nothing, and then the manager restarts the
//! daemon while guests keep running. The check takes the path of every client through socket, router and replica, so it detects a
//! runtime whose threads are all stuck and a socket that accepts no connections. It must not judge the answer: a node without quorum
//! or with a full disk still has useful answers to give, and a restart would fix neither.

use http::{Request, StatusCode, header};
use http_body_util::Empty;
use hyper::{body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use std::{
    future::Future,
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    net::UnixStream,
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;

/// The path to request: every node answers it from its local replica, in every state.
const QUESTION: &str = "/api/v1/cluster";
/// Checks in each timeout of the manager: two may fail before it restarts the daemon.
const QUESTIONS: u32 = 3;

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("could not connect to the local socket")]
    Connect(#[source] io::Error),
    #[error("the connection was closed before an answer came")]
    Http(#[from] hyper::Error),
    #[error("no answer within {} s", .0.as_secs())]
    Late(Duration),
}

/// Checks and reports until `stop`. Returns at once if the manager has set no watchdog.
pub(crate) async fn maintain(socket: PathBuf, notify: impl Fn(), stop: CancellationToken) {
    let Some(patience) = sd_notify::watchdog_enabled() else { return };
    let pace = patience / QUESTIONS;
    tokio::select! {
        () = stop.cancelled() => {}
        () = notify_while_alive(pace, || ask_within(&socket, pace), notify) => {}
    }
}

async fn notify_while_alive<F>(pace: Duration, ask: impl Fn() -> F, notify: impl Fn())
where
    F: Future<Output = Result<(), CheckError>>,
{
    let mut ticks = interval(pace);
    // After a slow check, missed ones are not repeated.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        match ask().await {
            Ok(()) => notify(),
            Err(error) => tracing::error!(
                error = &error as &dyn std::error::Error,
                "this daemon does not answer its own request; if this continues, the service manager restarts it"
            ),
        }
    }
}

async fn ask_within(socket: &Path, patience: Duration) -> Result<(), CheckError> {
    timeout(patience, ask(socket)).await.map_err(|_| CheckError::Late(patience))?.map(drop)
}

/// Opens a new connection each time, because accepting connections is part of what is checked.
async fn ask(socket: &Path) -> Result<StatusCode, CheckError> {
    let stream = UnixStream::connect(socket).await.map_err(CheckError::Connect)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.uri_mut() = http::Uri::from_static(QUESTION);
    request.headers_mut().insert(header::HOST, http::HeaderValue::from_static("localhost"));
    let answer = async { Ok(sender.send_request(request).await?.status()) };
    tokio::select! {
        answer = answer => answer,
        // The connection lives as long as the sender; if it ends early, the request reports the error too.
        Err(error) = connection => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{Router, routing::get};
    use std::cell::Cell;
    use tokio::net::UnixListener;

    #[tokio::test]
    async fn any_http_status_counts_as_alive() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        let listener = UnixListener::bind(&socket).unwrap();
        let router = Router::new().route(QUESTION, get(async || StatusCode::SERVICE_UNAVAILABLE));
        tokio::spawn(async move { axum::serve(listener, router).await });
        assert_eq!(ask(&socket).await.unwrap(), StatusCode::SERVICE_UNAVAILABLE);
        ask_within(&socket, Duration::from_secs(30)).await.unwrap();
    }

    #[tokio::test]
    async fn missing_socket_and_missing_answer_are_failures() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        assert!(matches!(ask(&socket).await, Err(CheckError::Connect(_))));
        let _listener = UnixListener::bind(&socket).unwrap();
        let asked = ask_within(&socket, Duration::from_millis(50)).await;
        assert!(matches!(asked, Err(CheckError::Late(_))), "{asked:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn watchdog_is_notified_only_after_an_answer() {
        let (asked, notified) = (Cell::new(0), Cell::new(0));
        let pace = Duration::from_secs(20);
        let ask = || {
            asked.set(asked.get() + 1);
            let answers = asked.get() != 2;
            async move { answers.then_some(()).ok_or(CheckError::Late(pace)) }
        };
        let watch = notify_while_alive(pace, ask, || notified.set(notified.get() + 1));
        assert!(timeout(pace * 3 + pace / 2, watch).await.is_err());
        assert_eq!((asked.get(), notified.get()), (4, 3));
    }
}
