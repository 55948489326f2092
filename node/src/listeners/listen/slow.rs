//! Slow clients and clients with an old TLS version, on real sockets. With tokio's clock paused, time jumps to the next timer.

use super::*;
use crate::{config::Config, listeners::own_certificate::OwnCertificate};
use axum::routing::{get, post};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, pki_types::ServerName, version};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    time::{Instant, sleep},
};
use tokio_rustls::TlsConnector;
use waifud_model::ca::CertificateAuthority;
use waifud_model::{
    node::{Arch, Capacity, Node},
    size::ByteSize,
    time::Timestamp,
};

fn router() -> Router {
    Router::new().route("/", get(async || "here")).route("/", post(async |body: String| body.len().to_string()))
}

/// Serves a local socket in a temporary directory, which must be kept.
fn local() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("api.sock");
    let socket = LocalSocket::bind(&path, None).unwrap();
    tokio::spawn(socket.serve(NodeId::from_random(1), router(), CancellationToken::new()));
    (dir, path)
}

/// Everything that the server sends until the connection ends, and how long that takes.
async fn until_the_end(mut stream: impl AsyncRead + Unpin) -> (String, Duration) {
    let (began, mut output) = (Instant::now(), Vec::new());
    // A reset connection has ended too.
    let _ = stream.read_to_end(&mut output).await;
    (String::from_utf8(output).unwrap(), began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn connection_with_incomplete_request_head_is_closed() {
    let (_dir, path) = local();
    for begun in ["", "GET / HTTP/1.1\r\nhost: n1\r\nx-slow: ", "GET / HTTP/1.1\r\nhost: n1\r\n\r\n"] {
        let mut stream = UnixStream::connect(&path).await.unwrap();
        stream.write_all(begun.as_bytes()).await.unwrap();
        let (output, took) = until_the_end(stream).await;
        assert!((30..32).contains(&took.as_secs()), "{begun:?}: {took:?}");
        assert_eq!(output.contains("here"), begun.ends_with("\r\n\r\n"), "{begun:?}: {output}");
    }
    // Sending single bytes does not extend the limit either.
    let (answers, mut dribble) = UnixStream::connect(&path).await.unwrap().into_split();
    let dribbling = tokio::spawn(async move {
        for byte in b"GET / HTTP/1.1\r\nhost: n1\r\nx-slow: ".iter().chain(std::iter::repeat(&b'x')) {
            if dribble.write_all(&[*byte]).await.is_err() {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
    });
    let (_, took) = until_the_end(answers).await;
    assert!((30..33).contains(&took.as_secs()), "{took:?}");
    dribbling.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_request_body_is_read_to_the_end() {
    let (_dir, path) = local();
    let mut stream = UnixStream::connect(&path).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nhost: n1\r\nconnection: close\r\ncontent-length: 10\r\n\r\n").await.unwrap();
    for _ in 0..10 {
        sleep(Duration::from_secs(25)).await;
        stream.write_all(b"x").await.unwrap();
    }
    let (output, _) = until_the_end(stream).await;
    assert!(output.starts_with("HTTP/1.1 200") && output.ends_with("10"), "{output}");
}

/// Serves HTTPS with the operator's own certificate, and returns its address and the trust roots for clients.
async fn https(dir: &Path) -> (SocketAddr, RootCertStore) {
    https_with(dir, CONNECTIONS).await
}

async fn https_with(dir: &Path, limits: Limits) -> (SocketAddr, RootCertStore) {
    let made = rcgen::generate_simple_self_signed(["n1".to_owned()]).unwrap();
    let mut config = Config::default();
    for (name, text, place) in [
        ("cert.pem", made.cert.pem(), &mut config.api.tls_cert),
        ("key.pem", made.signing_key.serialize_pem(), &mut config.api.tls_key),
    ] {
        let path = dir.join(name);
        std::fs::write(&path, text).unwrap();
        *place = Some(path);
    }
    let size = ByteSize::gib(1);
    let node = Node {
        pools: Default::default(),
        id: NodeId::from_random(1),
        name: "n1".parse().unwrap(),
        advertise: SocketAddr::from(([192, 0, 2, 1], 7443)),
        fingerprint: waifud_model::digest::Fingerprint([1; 32]),
        labels: Default::default(),
        cordoned: false,
        evacuation: None,
        host: Default::default(),
        capacity: Capacity {
            cpus: 1,
            threads: 1,
            memory: size,
            disk: size,
            arch: Arch::X86_64,
            kvm: true,
            bridges: vec![],
        },
        subnet: waifud_model::network::DEFAULT_CIDR,
        mesh: None,
        joined_at: Timestamp(0),
        platform: None,
    };
    let ca = CertificateAuthority { certificate: made.cert.der().to_vec(), key: made.signing_key.serialize_der() };
    let (cas, table) =
        (tokio::sync::watch::channel(Arc::new(vec![ca])).1, tokio::sync::watch::channel(Arc::default()).1);
    let floating = tokio::sync::watch::channel(Arc::default()).1;
    let own = OwnCertificate::of(&config);
    let tls = Acceptors::new(own.as_ref(), cas, floating, &node, table, Default::default()).unwrap();
    let https_listener = Https { limits, ..Https::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap() };
    let address = https_listener.listener.local_addr().unwrap();
    tokio::spawn(https_listener.serve(tls, router(), CancellationToken::new()));
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    (address, roots)
}

#[tokio::test]
async fn only_tls_1_3_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let (address, roots) = https(dir.path()).await;
    let greet = async |version: &'static SupportedProtocolVersion| {
        let config = ClientConfig::builder_with_provider(waifud_common::tls::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let stream = TcpStream::connect(address).await.unwrap();
        TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("n1").unwrap(), stream).await
    };
    let mut spoken = greet(&version::TLS13).await.unwrap();
    spoken.write_all(b"GET / HTTP/1.1\r\nhost: n1\r\nconnection: close\r\n\r\n").await.unwrap();
    assert!(until_the_end(spoken).await.0.ends_with("here"));
    let refused = greet(&version::TLS12).await.unwrap_err().to_string();
    assert!(refused.contains("ProtocolVersion"), "{refused}");
}

#[tokio::test]
async fn connection_without_tls_hello_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let (address, _) = https(dir.path()).await;
    tokio::time::pause();
    let (output, took) = until_the_end(TcpStream::connect(address).await.unwrap()).await;
    assert_eq!(output, "");
    assert!((10..12).contains(&took.as_secs()), "{took:?}");
}

#[tokio::test]
async fn connections_over_the_limit_are_closed_before_the_handshake() {
    let dir = tempfile::tempdir().unwrap();
    let (address, roots) = https_with(dir.path(), Limits { all: 10, address: 2 }).await;
    let first = TcpStream::connect(address).await.unwrap();
    let _second = TcpStream::connect(address).await.unwrap();
    let mut refused = TcpStream::connect(address).await.unwrap();
    let ended = tokio::time::timeout(TLS_HANDSHAKE / 2, refused.read(&mut [0; 1])).await;
    assert!(matches!(ended.expect("closed at once"), Ok(0) | Err(_)));
    drop(first);
    // The place becomes free as soon as the server notices the end of the first connection.
    let config = ClientConfig::builder_with_provider(waifud_common::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));
    let connected = tokio::time::timeout(TLS_HANDSHAKE / 2, async {
        loop {
            let stream = TcpStream::connect(address).await.unwrap();
            if connector.connect(ServerName::try_from("n1").unwrap(), stream).await.is_ok() {
                break;
            }
        }
    });
    connected.await.expect("a new connection is accepted");
}

#[tokio::test(start_paused = true)]
async fn busy_connection_is_kept_only_with_a_token() {
    for (path, is_kept) in [("/", false), ("/token", true)] {
        let accept = async |axum::Extension(Authenticated(connection))| connection.notify_one();
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let remote = Some(Ipv4Addr::LOCALHOST.into());
        tokio::spawn(serve_connection(
            server,
            None,
            remote,
            router().route("/token", get(accept)),
            CancellationToken::new(),
        ));
        let mut is_open = true;
        for _ in 0..10 {
            is_open = client.write_all(format!("GET {path} HTTP/1.1\r\nhost: n1\r\n\r\n").as_bytes()).await.is_ok();
            sleep(HEADERS / 4).await;
        }
        assert_eq!(is_open, is_kept, "{path}");
    }
}
