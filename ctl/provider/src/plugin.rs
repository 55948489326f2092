//! Serves gRPC to the OpenTofu that has started this program, as its library go-plugin expects.
//!
//! OpenTofu's client certificate has a P-521 key, which ring cannot verify. So the socket is in a directory that only this user can
//! enter, and clients need no certificate.

use crate::service::Service;
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    body::{Body, Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use nix::sys::signal::{SigSet, Signal};
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
use std::{
    error::Error,
    fs::Permissions,
    io::{self, Write as _},
    os::unix::{fs::PermissionsExt as _, process::parent_id},
    process::ExitCode,
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::UnixListener,
    task::{LocalSet, spawn_local},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// The status codes of gRPC.
const OK: u16 = 0;
const INVALID_ARGUMENT: u16 = 3;
const UNIMPLEMENTED: u16 = 12;
/// A message follows a flag for compression and its length.
const PREFIX: usize = 5;

/// Serves until OpenTofu ends.
pub fn run() -> ExitCode {
    let Err(error) = start() else { return ExitCode::SUCCESS };
    // A failure to print cannot be reported.
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

fn start() -> Result<(), Box<dyn Error>> {
    if std::env::var_os("TF_PLUGIN_MAGIC_COOKIE").is_none() {
        let version = env!("CARGO_PKG_VERSION");
        return Err(
            format!("This is waifud's provider {version}. OpenTofu starts it; see opentofu.md in the manual.").into()
        );
    }
    // Ctrl-C and a cancelled CI job signal the whole process group. OpenTofu then calls `StopProvider`, and still needs the answers
    // to its other calls. The threads that start later inherit this.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM]).thread_block()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let served = LocalSet::new().block_on(&runtime, serve());
    runtime.shutdown_background();
    served
}

async fn serve() -> Result<(), Box<dyn Error>> {
    let parent = parent_id();
    let directory = tempfile::Builder::new().prefix("waifud").permissions(Permissions::from_mode(0o700)).tempdir()?;
    let socket = directory.path().join("s");
    let listener = UnixListener::bind(&socket).map_err(|error| format!("{}: {error}", socket.display()))?;
    let (tls, certificate) = tls()?;
    writeln!(io::stdout(), "1|6|unix|{}|grpc|{certificate}", socket.display())?;
    let service = Rc::new(Service::default());
    let ended = CancellationToken::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(200));
    // An OpenTofu that is killed says nothing, and could not record what this program went on to do.
    while parent_id() == parent {
        let stream = tokio::select! {
            accepted = listener.accept() => accepted?.0,
            _ = ticks.tick() => continue,
            () = ended.cancelled() => break,
        };
        let (tls, service, ended) = (tls.clone(), service.clone(), ended.clone());
        spawn_local(async move {
            let stream = TokioIo::new(tls.accept(stream).await.ok()?);
            let answer = service_fn(move |request| answer(service.clone(), ended.clone(), request));
            http2::Builder::new(Local).serve_connection(stream, answer).await.ok()
        });
    }
    Ok(())
}

/// A new P-256 key, and its certificate for the handshake.
fn tls() -> Result<(TlsAcceptor, String), Box<dyn Error>> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let mut config = ServerConfig::builder_with_provider(waifud_common::tls::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Arc::new(config).into(), STANDARD_NO_PAD.encode(made.cert.der())))
}

async fn answer(
    service: Rc<Service>,
    ended: CancellationToken,
    request: Request<Incoming>,
) -> Result<Response<impl Body<Data = Bytes, Error = !>>, hyper::Error> {
    let (head, body) = request.into_parts();
    let Some(method) = head.uri.path().strip_prefix("/tfplugin6.Provider/") else {
        if head.uri.path() == "/plugin.GRPCController/Shutdown" {
            ended.cancel();
            return Ok(response(Ok(Vec::new())));
        }
        // The streams of go-plugin are optional, and their requests never end.
        return Ok(response(Err(UNIMPLEMENTED)));
    };
    let body = body.collect().await?.to_bytes();
    Ok(response(match service.answer(method, body.get(PREFIX..).unwrap_or_default()).await {
        Ok(message) => message.ok_or(UNIMPLEMENTED),
        Err(_) => Err(INVALID_ARGUMENT),
    }))
}

fn response(message: Result<Vec<u8>, u16>) -> Response<impl Body<Data = Bytes, Error = !>> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", message.as_ref().err().copied().unwrap_or(OK).into());
    let framed = |message: Vec<u8>| [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let frames =
        message.map(|message| Frame::data(framed(message).into())).into_iter().chain([Frame::trailers(trailers)]);
    let mut response = Response::new(StreamBody::new(stream::iter(frames.map(Ok))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Runs all calls on one thread, because they mostly wait for the cluster.
#[derive(Clone)]
struct Local;

impl<F: Future + 'static> hyper::rt::Executor<F> for Local {
    fn execute(&self, call: F) {
        spawn_local(call);
    }
}
