//! A client of `/api/v1`, over a node's local socket or HTTPS.
//!
//! A client has a list of [`Endpoint`]s, and keeps using the first one that answers. It can have a token and a pinned
//! CA. Each call is one method. It returns an [`Answer`], which says how fresh the data is, or a [`ClientError`] with
//! the reason of each endpoint.
//!
//! ```text
//!   calls.rs   one method a call ──> request.rs  send: endpoint after endpoint, round after round ──> reqwest
//!   cloud_init.rs, disks.rs, … ──>       │
//!   events.rs  the live stream   ──>     │             (same Idempotency-Key each time)
//!   relay.rs   the panel's proxy ──>     └── answer.rs  headers, JSON, problems
//!   pin.rs     the first login: which certificates an endpoint presents
//! ```
//!
//! A write is only repeated automatically if it cannot take effect twice: it has a key, and the server remembers keys.
//! The client can read its own writes on any node, because it sends the highest index it has seen with every request.

mod agent;
mod answer;
mod app;
mod backup;
mod backups;
mod batch;
mod calls;
mod cloud_init;
mod console;
mod devices;
mod disks;
mod doctor;
mod domains;
mod endpoint;
mod error;
mod events;
mod history;
mod import;
mod known_vms;
mod migration;
mod net;
mod newer;
mod objects;
mod page;
mod pin;
mod power;
mod relay;
mod replica;
mod request;
mod session;
mod settings;
mod snapshots;
mod sse;
mod sso;
mod tls;
mod upload;
mod upstreams;
mod vm_change;

pub use agent::Exec;
pub use answer::{Answer, Freshness};
pub use backup::Backup;
pub use calls::IdempotencyKey;
pub use console::{ConsoleEnd, ConsoleReader, ConsoleWriter, Frame, Logs};
pub use endpoint::{Endpoint, EndpointError};
pub use error::{ClientError, Refusal, SetupError, UNTRUSTED};
pub use pin::presented;
pub use relay::{RelayBody, RelayRequest};
pub use reqwest;
pub use tls::trusting;

use parking_lot::Mutex;
use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize},
    },
    time::Duration,
};

#[derive(Clone)]
pub struct Config {
    /// The endpoints, in the order in which they are tried. The one that answered last is tried first the next time.
    pub endpoints: Vec<Endpoint>,
    /// An API token. It is only sent to HTTPS endpoints, because on a local socket the kernel identifies the caller.
    pub token: Option<String>,
    /// One or more CA certificates in PEM. If given, HTTPS endpoints must present a certificate from one of these CAs,
    /// and the host's own trust store is ignored.
    pub ca_pem: Option<Vec<u8>>,
    /// How long connecting to an endpoint may take.
    pub connect_timeout: Duration,
    /// How long an endpoint may take to begin its answer. Uploads, and downloads into the cluster, have no such limit.
    pub answer_timeout: Duration,
    /// For how long a request is repeated if it may succeed a moment later.
    pub retry_for: Duration,
    /// Request answers that include every write acknowledged before.
    pub linearizable: bool,
}

impl Config {
    /// A configuration with these endpoints, default timeouts and no token.
    pub fn new(endpoints: Vec<Endpoint>) -> Self {
        Self {
            endpoints,
            token: None,
            ca_pem: None,
            // A node in the same building answers in milliseconds, and one on another continent within half a second.
            connect_timeout: Duration::from_secs(3),
            // Servers answer within about a second. A node that takes longer hangs.
            answer_timeout: Duration::from_secs(10),
            // A new leader is elected within 2 s. After five times that, something else is wrong.
            retry_for: Duration::from_secs(10),
            linearizable: false,
        }
    }
}

impl fmt::Debug for Config {
    /// Without the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

/// A client of the cluster. Clones are cheap. They share connections, the current endpoint, and the index of the last
/// write.
#[derive(Debug, Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// Whether writes have the header [`UNCHECKED`](crate::headers::UNCHECKED).
    unchecked: bool,
    known_vms: Option<Arc<known_vms::KnownVms>>,
    /// The last header [`PLANNED`](crate::headers::PLANNED), if this client passes it on.
    planned: Option<Arc<Mutex<Option<String>>>>,
    /// The requests that wait for the next batch, if this client makes batches.
    queue: Option<Arc<Mutex<batch::Queue>>>,
}

#[derive(Debug)]
struct Inner {
    config: Config,
    hosts: Vec<Host>,
    /// The host that answered last.
    preferred: AtomicUsize,
    /// The highest log index in any answer.
    index: AtomicU64,
    /// The CAs in the first answer over HTTPS.
    cas: OnceLock<Vec<Vec<u8>>>,
}

/// An endpoint and the connections to it.
#[derive(Debug)]
struct Host {
    endpoint: Endpoint,
    http: reqwest::Client,
    /// A second client for WebSockets, which need HTTP/1.1. It is created on first use.
    upgrading: OnceLock<reqwest::Client>,
    /// `http://localhost` or `https://host:port`, without a slash at the end.
    base: String,
}

impl Client {
    /// Creates a client, which does not connect yet.
    ///
    /// If there is no endpoint, or if the token or the certificates are invalid.
    pub fn new(config: Config) -> Result<Self, SetupError> {
        if config.endpoints.is_empty() {
            return Err(SetupError::NoEndpoint);
        }
        let hosts = config.endpoints.iter().map(|e| Host::new(e.clone(), &config)).collect::<Result<_, _>>()?;
        let (preferred, index) = (AtomicUsize::new(0), AtomicU64::new(0));
        let inner = Inner { config, hosts, preferred, index, cas: OnceLock::new() };
        Ok(Self { inner: Arc::new(inner), unchecked: false, known_vms: None, planned: None, queue: None })
    }

    /// With `true`, this client stores the user-data and network-config of VMs even if they fail the checks.
    #[must_use]
    pub fn unchecked(self, unchecked: bool) -> Self {
        Self { unchecked, ..self }
    }

    /// A client whose dry runs count the VMs that its earlier ones have placed. They must follow each other, or be
    /// [batched](Self::batching).
    #[must_use]
    pub fn planning(self) -> Self {
        Self { planned: Some(Arc::default()), ..self }
    }

    /// The endpoint that answered last, or the first.
    pub fn endpoint(&self) -> &Endpoint {
        let preferred = self.inner.preferred.load(std::sync::atomic::Ordering::Relaxed);
        &self.inner.hosts[preferred % self.inner.hosts.len()].endpoint
    }

    /// The certificates (DER) of the CAs that clients should trust, as announced by the first node that answered over
    /// HTTPS. None if no node has announced any.
    pub fn announced_cas(&self) -> Option<&[Vec<u8>]> {
        self.inner.cas.get().map(Vec::as_slice)
    }
}

impl Host {
    fn new(endpoint: Endpoint, config: &Config) -> Result<Self, SetupError> {
        let base = match &endpoint {
            Endpoint::Unix(_) => "http://localhost".to_owned(),
            Endpoint::Https { host, port } => format!("https://{host}:{port}"),
        };
        let http = Self::http(&endpoint, config, tls::Versions::Any)?;
        Ok(Self { endpoint, http, upgrading: OnceLock::new(), base })
    }

    /// The HTTP client for WebSockets.
    fn upgrading(&self, config: &Config) -> Result<&reqwest::Client, ClientError> {
        if let Some(made) = self.upgrading.get() {
            return Ok(made);
        }
        // The same settings have already worked with more HTTP versions, so this should not fail.
        let made = Self::http(&self.endpoint, config, tls::Versions::Http1);
        let made = made.map_err(|e| ClientError::Protocol { endpoint: self.endpoint.clone(), what: e.to_string() })?;
        Ok(self.upgrading.get_or_init(|| made))
    }

    fn http(endpoint: &Endpoint, config: &Config, versions: tls::Versions) -> Result<reqwest::Client, SetupError> {
        let mut headers = reqwest::header::HeaderMap::new();
        // On a local socket the kernel identifies the caller. Sending the token there would only add a risk of leaking
        // it.
        let token = config.token.as_ref().filter(|_| matches!(endpoint, Endpoint::Https { .. }));
        if let Some(token) = token {
            let mut value: reqwest::header::HeaderValue =
                format!("Bearer {token}").parse().map_err(|_| SetupError::Token)?;
            value.set_sensitive(true);
            headers.insert(reqwest::header::AUTHORIZATION, value);
        }
        let builder = reqwest::Client::builder()
            .user_agent(concat!("waifud-api/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .connect_timeout(config.connect_timeout)
            // A redirect could send the token to another host, and the API has no redirects.
            .redirect(reqwest::redirect::Policy::none())
            // Nodes are reached directly. A proxy from the environment usually cannot reach hosts in a home network.
            .no_proxy()
            .tls_backend_preconfigured(tls::config(endpoint, config.ca_pem.as_deref(), versions)?);
        let builder = match endpoint {
            Endpoint::Unix(path) => builder.unix_socket(path.clone()),
            Endpoint::Https { .. } => builder,
        };
        builder.build().map_err(|e| SetupError::Http(error::plain(&e)))
    }
}
