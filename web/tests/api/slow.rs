//! Clients that send their bodies slowly over HTTP/1.1. The tests use tokio's paused clock, which jumps to the next timer.

use crate::fixture::Cluster;
use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waifud_model::{command::Actor, scope::Scope, token::Role};
use waifud_web::Caller;

/// Sends `chunks` chunks with a pause before each. Unless `end` is true, the body then stays open forever.
async fn send(
    cluster: &Cluster,
    path: &str,
    kind: &str,
    chunks: usize,
    pause: Duration,
    end: bool,
) -> (Response<Incoming>, Duration) {
    let node = &cluster.nodes[0];
    let actor = Actor::Local { node: node.app.node, uid: 0 };
    let caller = Caller { actor, role: Role::Admin, scope: Scope::default() };
    let (mut sender, _serving) = node.connect(caller).await;
    let body = stream::unfold(0, move |sent| async move {
        match sent < chunks {
            true => sleep(pause).await,
            false if end => return None,
            false => std::future::pending().await,
        }
        Some((Ok::<_, !>(Bytes::from_static(b" ")), sent + 1))
    });
    let request =
        Request::post(path).header("host", "n1").header("content-type", kind).body(Body::from_stream(body)).unwrap();
    let began = Instant::now();
    (sender.send_request(request).await.unwrap(), began.elapsed())
}

async fn code(response: Response<Incoming>) -> serde_json::Value {
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    serde_json::from_slice::<serde_json::Value>(&bytes).unwrap()["code"].clone()
}

#[tokio::test]
async fn stalled_json_body_times_out() {
    let cluster = Cluster::start(1).await;
    tokio::time::pause();
    let second = Duration::from_secs(1);
    for (chunks, pause) in [(0, second), (3, second), (30, second)] {
        let (answer, took) = send(&cluster, "/api/v1/vms", "application/json", chunks, pause, false).await;
        assert_eq!(answer.status(), StatusCode::REQUEST_TIMEOUT);
        assert!((10..12).contains(&took.as_secs()), "{chunks}: {took:?}");
        assert_eq!(code(answer).await, "timed_out");
    }
    // A slow body that ends in time is read completely. It consists of spaces, so parsing it as JSON fails.
    let (answer, took) = send(&cluster, "/api/v1/vms", "application/json", 8, second, true).await;
    assert_eq!(answer.status(), StatusCode::BAD_REQUEST, "{took:?}");
}

#[tokio::test]
async fn slow_upload_succeeds_and_stalled_upload_fails() {
    let cluster = Cluster::start(1).await;
    tokio::time::pause();
    let path = "/api/v1/templates/slow/versions";
    let half = Duration::from_secs(25);
    let (answer, took) = send(&cluster, path, "application/octet-stream", 3, half, false).await;
    assert_eq!(code(answer).await, "invalid");
    assert!((105..107).contains(&took.as_secs()), "thirty seconds after the last byte: {took:?}");
    assert!(cluster.nodes[0].images.held.lock().len() == 1, "nothing of the upload is kept");
    // The upload takes ten times the idle limit, but it is never idle for so long, so it succeeds.
    let (_, took) = send(&cluster, path, "application/octet-stream", 12, half, true).await;
    assert!(took >= 12 * half, "{took:?}");
    assert_eq!(cluster.nodes[0].images.held.lock().len(), 2);
}
