//! Redis as a shared cache of rendered cloud-config. It is only used for VMs that are not in the replica yet.
//!
//! A node writes the entries of the VMs it owns when they are created or edited. It reads the entries of VMs whose
//! record its replica does not have yet, and accepts them only if a node of this cluster wrote them and they are
//! recent enough. Redis may be absent, hang, be full or return wrong data: a read takes at most [`READ_WITHIN`], and
//! no time at all shortly after a failure; writes are queued in memory.
//!
//! The format in Redis, and how operators can read it, are described in `node/docs/cache.md`; the authentication in
//! [`entry`].

pub mod entry;
mod link;
#[cfg(test)]
mod tests;
mod writer;

use entry::{Entry, EntryError, FIELDS, Seal};
use link::{CallError, Link};
use std::{net::Ipv4Addr, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::ids::{ClusterId, Generation, VmId};
use writer::{Change, Queue};

pub use writer::QueueFull;

/// The deadline for a read. It is short, so that a guest that waits for the answer does not time out; guests retry
/// after some seconds.
pub const READ_WITHIN: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub struct CacheSettings {
    /// `redis://`, `rediss://` (TLS) or `redis+unix://`, with user, password and database as in Redis clients.
    pub url: String,
    /// The CA certificates (PEM) for the server's certificate with `rediss://`; none means the host's trust store.
    pub ca: Option<Vec<u8>>,
    /// The cluster's id, which is part of every key.
    pub cluster: ClusterId,
    /// How long an entry is valid after it was written. Its owner writes it again well before that.
    pub ttl: Duration,
}

/// Omits the URL, which may contain a password.
impl std::fmt::Debug for CacheSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CacheSettings").field("cluster", &self.cluster).field("ttl", &self.ttl).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error("the cache's settings are invalid")]
    Settings(#[source] redis::RedisError),
    #[error("the cache is not available: {0}")]
    Unavailable(&'static str),
    #[error("the cache failed")]
    Redis(#[source] redis::RedisError),
    #[error("the cache contains an unusable entry")]
    Entry(#[source] EntryError),
}

impl From<CallError> for CacheError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Open => Self::Unavailable("Redis failed a moment ago"),
            CallError::TooSlow => Self::Unavailable("Redis did not respond in time"),
            CallError::Failed(error) | CallError::Refused(error) => Self::Redis(error),
        }
    }
}

/// The cache. When it is dropped, pending writes are discarded.
pub struct Cache {
    seal: Seal,
    link: Arc<Link>,
    queue: Arc<Queue>,
    _writer: DropGuard,
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache").field("queue", &self.queue).finish_non_exhaustive()
    }
}

impl Cache {
    /// Starts the task that writes. It connects on demand, so no server needs to be available yet.
    ///
    /// `secret` is the cluster's secret. It must be the same on all nodes and have 256 bits of randomness.
    pub fn connect(settings: &CacheSettings, secret: &[u8]) -> Result<Self, CacheError> {
        // redis uses the process's default TLS provider. If one is already installed, it is the same one: the
        // workspace has no other.
        if rustls::crypto::CryptoProvider::get_default().is_none()
            && Arc::unwrap_or_clone(waifud_common::tls::provider()).install_default().is_err()
        {
            tracing::debug!("another task installed the TLS provider first");
        }
        let client = match &settings.ca {
            Some(ca) if settings.url.starts_with("rediss:") => {
                let certificates = redis::TlsCertificates { client_tls: None, root_cert: Some(ca.clone()) };
                redis::Client::build_with_tls(settings.url.as_str(), certificates)
            }
            _ => redis::Client::open(settings.url.as_str()),
        };
        let link = Arc::new(Link::new(client.map_err(CacheError::Settings)?));
        let seal = Seal::new(settings.cluster, secret);
        let (queue, stop) = (Arc::<Queue>::default(), CancellationToken::new());
        tokio::spawn(writer::run(queue.clone(), link.clone(), seal.clone(), settings.ttl, stop.clone()));
        Ok(Self { seal, link, queue, _writer: stop.drop_guard() })
    }

    /// Uses another secret from now on. Entries that were written with the previous one are ignored and replaced.
    pub fn use_secret(&self, secret: &[u8]) {
        self.seal.use_secret(secret);
    }

    /// Queues an entry to be written as soon as possible. Only the latest entry of each VM is written.
    pub fn put(&self, entry: Entry) -> Result<(), QueueFull> {
        self.queue.push(entry.vm, Change::Put(Arc::new(entry)))
    }

    /// Queues the removal of a deleted VM's entry.
    pub fn forget(&self, vm: VmId, ip: Ipv4Addr) -> Result<(), QueueFull> {
        self.queue.push(vm, Change::Forget(ip))
    }

    /// Waits until all queued writes are done. That lasts as long as Redis is unavailable, so use a timeout.
    pub async fn drained(&self) {
        self.queue.drained().await;
    }

    /// Checks whether Redis responds and accepts our credentials. Always sends a request, whatever the state of the
    /// breaker.
    pub async fn answers(&self) -> Result<(), CacheError> {
        let mut commands = redis::pipe();
        commands.cmd("PING");
        let (_pong,): (String,) = self.link.call(&commands, Instant::now() + READ_WITHIN).await?;
        Ok(())
    }

    /// The entry of a VM, if it is from this generation or a later one. An entry that no node of this cluster wrote is an
    /// error.
    pub async fn get_by_vm(&self, vm: VmId, at_least: Generation) -> Result<Option<Entry>, CacheError> {
        self.get(vm, at_least, Instant::now() + READ_WITHIN).await
    }

    /// The entry of the VM with this IP address, according to the cache.
    ///
    /// After a VM is deleted, its address may be assigned to another VM, and the cache may be out of date. Before any
    /// of this is shown to a guest, compare the entry's VM with the one that has the address on this node.
    pub async fn get_by_ip(&self, ip: Ipv4Addr) -> Result<Option<Entry>, CacheError> {
        let deadline = Instant::now() + READ_WITHIN;
        self.link.admit(Instant::now())?;
        let mut commands = redis::pipe();
        commands.cmd("GET").arg(self.seal.ip_key(ip));
        let (found,): (Option<Vec<u8>>,) = self.link.call(&commands, deadline).await?;
        let Some(found) = found else { return Ok(None) };
        let vm = std::str::from_utf8(&found).ok().and_then(|text| text.parse().ok());
        let vm = vm.ok_or(CacheError::Entry(EntryError::Field("vm")))?;
        let entry = self.get(vm, Generation(0), deadline).await?;
        Ok(entry.filter(|entry| entry.ip == ip))
    }

    async fn get(&self, vm: VmId, at_least: Generation, deadline: Instant) -> Result<Option<Entry>, CacheError> {
        self.link.admit(Instant::now())?;
        let mut commands = redis::pipe();
        // Request the fields by name, so that unknown fields in the hash are not even transferred.
        commands.cmd("HMGET").arg(self.seal.vm_key(vm)).arg(&FIELDS);
        let (fields,): (Vec<Option<Vec<u8>>>,) = self.link.call(&commands, deadline).await?;
        let entry = self.seal.read(&fields, seconds_now()).map_err(CacheError::Entry)?;
        // An entry of another VM is also authentic, but must not be shown to this one.
        Ok(entry.filter(|entry| entry.vm == vm && entry.generation >= at_least))
    }
}

fn seconds_now() -> u64 {
    SystemClock.now().0 / 1000
}
