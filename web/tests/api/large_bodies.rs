//! Bodies over the limit: every client gets the answer, also those that are still sending.

use crate::fixture::{Cluster, DEADLINE, Node};
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Request, StatusCode};
use hyper::{body::Incoming, client::conn::http2};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    sync::oneshot,
    time::timeout,
};
use tower::ServiceExt;
use waifud_model::{command::Actor, scope::Scope, token::Role};
use waifud_web::Caller;

/// A chunk of a body, and how many of them make 8 MiB.
static CHUNK: [u8; 1 << 16] = [b' '; 1 << 16];
const CHUNKS: usize = 128;

/// A connection over which the node speaks HTTP/1.1 or HTTP/2, as its HTTPS listener does.
fn connect(node: &Node) -> DuplexStream {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let caller =
        Caller { actor: Actor::Local { node: node.app.node, uid: 0 }, role: Role::Admin, scope: Scope::default() };
    let router = node.router.clone();
    let service = tower::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(caller.clone());
        router.clone().oneshot(request)
    });
    tokio::spawn(async move {
        let server = auto::Builder::new(TokioExecutor::new());
        // The client may end the connection in any way.
        let _ = server.serve_connection(TokioIo::new(theirs), TowerToHyperService::new(service)).await;
    });
    ours
}

#[tokio::test]
async fn http2_stream_is_not_reset_while_the_client_sends() {
    let cluster = Cluster::start(1).await;
    let io = TokioIo::new(connect(&cluster.nodes[0]));
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let (read_to_end, ended) = oneshot::channel();
    let chunks = stream::iter((0..CHUNKS).map(|_| Ok::<_, !>(Bytes::from_static(&CHUNK))));
    let end = stream::once(async move {
        read_to_end.send(()).unwrap();
        Ok(Bytes::new())
    });
    let request = Request::post("http://n1/api/v1/vms").header("content-type", "application/json");
    let request = request.body(Body::from_stream(chunks.chain(end))).unwrap();
    let answer = timeout(DEADLINE, sender.send_request(request)).await.expect("an answer in time").unwrap();
    assert_eq!(answer.status(), StatusCode::PAYLOAD_TOO_LARGE);
    timeout(DEADLINE, ended).await.expect("the rest is read in time").expect("the whole body is read");
}

#[tokio::test]
async fn http1_client_that_sends_everything_first_gets_the_answer() {
    let cluster = Cluster::start(1).await;
    let mut stream = connect(&cluster.nodes[0]);
    let length = CHUNKS * CHUNK.len();
    let head = format!(
        "POST /api/v1/vms HTTP/1.1\r\nhost: n1\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    for _ in 0..CHUNKS {
        stream.write_all(&CHUNK).await.expect("the connection stays open");
    }
    let mut status = [0; 12];
    timeout(DEADLINE, stream.read_exact(&mut status)).await.expect("an answer in time").unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
}
