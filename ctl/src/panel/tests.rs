//! Tests a WebSocket through the panel's address, to a node that returns its input in upper case.

use super::*;
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UnixListener},
};
use waifud_api::client::{Config, Endpoint};

/// A node that accepts every upgrade, and records the request headers.
async fn node(listener: UnixListener, asked: Arc<Mutex<Vec<http::HeaderMap>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let asked = Arc::clone(&asked);
        let service = service_fn(move |mut request: Request<Incoming>| {
            asked.lock().push(request.headers().clone());
            let upgraded = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let mut line = TokioIo::new(upgraded.await.unwrap());
                let mut heard = [0; 5];
                line.read_exact(&mut heard).await.unwrap();
                line.write_all(&heard.to_ascii_uppercase()).await.unwrap();
            });
            let mut answer = Response::new(Empty::<bytes::Bytes>::new());
            *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            for (name, value) in [("connection", "Upgrade"), ("upgrade", "websocket"), ("sec-websocket-accept", "yes")]
            {
                answer.headers_mut().insert(name, value.parse().unwrap());
            }
            async move { Ok::<_, !>(answer) }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service).with_upgrades());
    }
}

#[tokio::test]
async fn websocket_is_forwarded_until_the_node_closes_it() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("api.sock");
    let asked = Arc::new(Mutex::new(Vec::new()));
    tokio::spawn(node(UnixListener::bind(&socket).unwrap(), Arc::clone(&asked)));
    let client = Client::new(Config::new(vec![Endpoint::Unix(socket)])).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let access = Access::new(address);
    let cookie = access.set_cookie();
    let cookie = cookie.split(';').next().unwrap();
    tokio::spawn(serve(listener, access, client));

    let greet = |cookie: &str| {
        format!(
            "GET /api/v1/vms/web-1/console HTTP/1.1\r\nhost: {address}\r\ncookie: {cookie}\r\norigin: http://{address}\r\n\
             connection: keep-alive, Upgrade\r\nupgrade: WebSocket\r\nsec-websocket-key: key\r\n\r\n"
        )
    };
    let mut browser = TcpStream::connect(address).await.unwrap();
    browser.write_all(greet(cookie).as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(browser.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_ascii_lowercase();
    for part in ["http/1.1 101", "connection: upgrade", "upgrade: websocket", "sec-websocket-accept: yes"] {
        assert!(head.contains(part), "{part} in {head}");
    }
    browser.write_all(b"hello").await.unwrap();
    let mut heard = String::new();
    browser.read_to_string(&mut heard).await.unwrap();
    assert_eq!(heard, "HELLO", "forwarded in both directions, and closed by the node");
    let headers = asked.lock().remove(0);
    assert_eq!(
        (&headers["sec-websocket-key"], &headers["upgrade"]),
        (&"key".parse().unwrap(), &"websocket".parse().unwrap())
    );
    assert!(!headers.contains_key("cookie") && !headers.contains_key("origin"), "{headers:?}");

    let mut stranger = TcpStream::connect(address).await.unwrap();
    stranger.write_all(greet("waifu=0").replace("keep-alive, Upgrade", "close, Upgrade").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stranger.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
    assert!(asked.lock().is_empty(), "refused requests are not forwarded");
}
