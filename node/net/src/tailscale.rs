//! Makes a running tailscaled advertise the guests' subnet and their foreign addresses, in addition to the routes that it already advertises.
//! Only its `AdvertiseRoutes` setting is changed, and routes of others are never removed. Also gets the machine's
//! certificate from it (`ipn/localapi/cert.go`).
//!
//! tailscaled's local API is HTTP on a UNIX socket: `GET` and `PATCH /localapi/v0/prefs`, which Tailscale calls
//! stable (`client/local`, `ipn.MaskedPrefs`: a field is only changed if its `…Set` is true). An advertised route
//! takes effect once the network's administrator approves it, or through an `autoApprovers` rule.

use super::OwnNetwork;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::net::UnixStream;

/// tailscaled's default socket on Linux.
pub const SOCKET: &str = "/var/run/tailscale/tailscaled.sock";
/// Where it keeps the certificates that it has got.
const CERTIFICATES: &str = "/var/lib/tailscale/certs";

/// The only host name that tailscaled accepts; it treats others as a DNS rebinding attack on a browser.
const HOST: &str = "local-tailscaled.sock";
const PREFS: &str = "/localapi/v0/prefs";
/// The deadline for a request. tailscaled answers from memory, but writes a change to disk.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline for a certificate, which tailscaled may first have to get from Let's Encrypt.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_mins(3);
/// The maximum size of an answer. The preferences are some hundred lines.
const ANSWER_MAX: usize = 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Advertised {
    NotRunning,
    /// The routes were already as requested.
    Already,
    Changed,
}

#[derive(Debug, thiserror::Error)]
pub enum TailscaleError {
    #[error(
        "{socket} cannot be used; waifud has to run as root, or as tailscale's operator (tailscale set --operator)",
        socket = .socket.display()
    )]
    Permission { socket: PathBuf },
    #[error("could not communicate with tailscaled")]
    Connection(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("tailscaled did not answer within {} s", .0.as_secs())]
    Hung(Duration),
    #[error("tailscaled refuses to {doing} ({status}): {message}")]
    Refused { doing: &'static str, status: StatusCode, message: String },
    #[error("could not parse tailscaled's answer")]
    Answer(#[source] serde_json::Error),
}

/// The part of tailscaled's preferences that we need. Routes are text, because some are IPv6.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Prefs {
    /// `null` if none were ever set.
    #[serde(default)]
    advertise_routes: Option<Vec<String>>,
}

/// The part of tailscaled's status that we need.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    /// The names for which it can get certificates; `null` unless the network has enabled HTTPS.
    #[serde(default)]
    cert_domains: Option<Vec<String>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    advertise_routes: Vec<String>,
    advertise_routes_set: bool,
}

#[derive(Debug, Clone)]
pub struct Tailscale {
    socket: PathBuf,
}

impl Tailscale {
    /// The tailscaled that listens on `socket`, usually [`SOCKET`].
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self { socket: socket.into() }
    }

    /// Advertises the node's subnet and the `foreign` addresses of its guests, and no other addresses of the cluster. Call
    /// this from time to time: tailscaled may have been started since, or its routes may have been replaced. It succeeds if
    /// tailscaled is not running.
    pub async fn ensure(&self, own: &OwnNetwork, foreign: &[Ipv4Addr]) -> Result<Advertised, TailscaleError> {
        let wanted = foreign.iter().map(|ip| Ipv4Net::from(*ip)).chain([own.subnet.trunc()]).collect();
        self.change(|routes| replace_ours(routes, own, wanted)).await
    }

    /// Stops advertising all of these. It is no error if tailscaled does not run.
    pub async fn withdraw(&self, own: &OwnNetwork) -> Result<Advertised, TailscaleError> {
        self.change(|routes| replace_ours(routes, own, BTreeSet::new())).await
    }

    /// The machine's name, and its key and certificates as PEM. None if tailscaled does not run, or has none yet.
    pub async fn certificate(&self) -> Result<Option<(String, Vec<u8>)>, TailscaleError> {
        let path = "/localapi/v0/status?peers=false";
        let Some(status) = self.ask("tell its status", Method::GET, path, Vec::new(), TIMEOUT).await? else {
            return Ok(None);
        };
        let status: Status = serde_json::from_slice(&status).map_err(TailscaleError::Answer)?;
        // The first certificate publishes the name in the logs of Certificate Transparency, so a person must ask for it.
        let is_issued = |name: &String| Path::new(CERTIFICATES).join(format!("{name}.crt")).exists();
        let Some(name) = status.cert_domains.into_iter().flatten().find(is_issued) else { return Ok(None) };
        let path = format!("/localapi/v0/cert/{name}?type=pair");
        let pair = self.ask("give a certificate", Method::GET, &path, Vec::new(), CERTIFICATE_TIMEOUT).await?;
        Ok(pair.map(|pair| (name, pair)))
    }

    /// Reads the routes, and writes the result of `plan`. The protocol has no conditional update, so routes that
    /// somebody sets by hand between the two requests are lost. To make that unlikely, nothing is written if nothing
    /// changes.
    async fn change(&self, plan: impl FnOnce(&[String]) -> Option<Vec<String>>) -> Result<Advertised, TailscaleError> {
        let Some(prefs) = self.ask("tell its routes", Method::GET, PREFS, Vec::new(), TIMEOUT).await? else {
            tracing::debug!(socket = %self.socket.display(), "no tailscaled runs here");
            return Ok(Advertised::NotRunning);
        };
        let prefs: Prefs = serde_json::from_slice(&prefs).map_err(TailscaleError::Answer)?;
        let Some(advertise_routes) = plan(&prefs.advertise_routes.unwrap_or_default()) else {
            return Ok(Advertised::Already);
        };
        tracing::info!(routes = ?advertise_routes, "changing the routes that tailscaled advertises");
        let change = Change { advertise_routes, advertise_routes_set: true };
        let body = serde_json::to_vec(&change).map_err(TailscaleError::Answer)?;
        let done = self.ask("offer the guests' subnet", Method::PATCH, PREFS, body, TIMEOUT).await?;
        Ok(if done.is_some() { Advertised::Changed } else { Advertised::NotRunning })
    }

    /// Sends one request on a new connection; none if tailscaled does not run.
    async fn ask(
        &self,
        doing: &'static str,
        method: Method,
        path: &str,
        body: Vec<u8>,
        within: Duration,
    ) -> Result<Option<Vec<u8>>, TailscaleError> {
        let asked = async {
            let Some(stream) = connect(&self.socket).await? else { return Ok(None) };
            request(stream, doing, method, path, body).await.map(Some)
        };
        tokio::time::timeout(within, asked).await.map_err(|_| TailscaleError::Hung(within))?
    }
}

async fn connect(socket: &Path) -> Result<Option<UnixStream>, TailscaleError> {
    match UnixStream::connect(socket).await {
        Ok(stream) => Ok(Some(stream)),
        // tailscaled is not installed, or is stopped: it does not remove its socket.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(TailscaleError::Permission { socket: socket.to_owned() })
        }
        Err(error) => Err(broken(error)),
    }
}

async fn request(
    stream: UnixStream,
    doing: &'static str,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> Result<Vec<u8>, TailscaleError> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, HOST)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONNECTION, "close")
        .body(Full::<Bytes>::from(body))
        .map_err(broken)?;
    let answer = async {
        let answer = sender.send_request(request).await.map_err(broken)?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_MAX)
            .collect()
            .await
            .map_err(|error| broken(std::io::Error::other(error)))?
            .to_bytes();
        Ok((status, body))
    };
    // The connection is driven here and ends with the request. Its own error adds nothing to that of the answer.
    let (answer, _) = tokio::join!(answer, connection);
    let (status, body) = answer?;
    if status == StatusCode::OK {
        return Ok(body.to_vec());
    }
    Err(TailscaleError::Refused { doing, status, message: error_text(&body) })
}

fn broken(error: impl std::error::Error + Send + Sync + 'static) -> TailscaleError {
    TailscaleError::Connection(Box::new(error))
}

/// The error message. tailscaled usually sends it in JSON, and for early errors in plain text.
fn error_text(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct ErrorResponse {
        #[serde(alias = "Error")]
        error: String,
    }
    match serde_json::from_slice::<ErrorResponse>(body) {
        Ok(message) => message.error,
        Err(_) => String::from_utf8_lossy(body).trim().to_owned(),
    }
}

/// The routes of others, and the `wanted` ones; none if that changes nothing.
fn replace_ours(routes: &[String], own: &OwnNetwork, wanted: BTreeSet<Ipv4Net>) -> Option<Vec<String>> {
    let is_foreign = |net: &Ipv4Net| net.prefix_len() == 32 && own.cluster.contains(net) && !own.subnet.contains(net);
    let as_ours = |route: &String| route.parse().ok().filter(|net| *net == own.subnet.trunc() || is_foreign(net));
    let others = routes.iter().filter(|route| as_ours(route).is_none()).cloned();
    let ours: BTreeSet<_> = routes.iter().filter_map(as_ours).collect();
    (ours != wanted).then(|| others.chain(wanted.iter().map(ToString::to_string)).collect())
}

#[cfg(test)]
mod tests;
