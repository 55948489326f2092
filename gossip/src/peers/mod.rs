//! The endpoint for all traffic between nodes. It accepts and opens connections on a single UDP port.
//!
//! Every stream belongs to a member whose key is in the [`PeerTable`]. There is one connection to each peer. It is
//! opened when first needed, kept while it is used, and shared by all protocols and both sides, no matter which side
//! opened it. A name, an address or a valid certificate chain alone is never trusted. Connections of nodes that left
//! the table are closed. No caller waits longer than [`DIAL_TIMEOUT`] for a peer that cannot be reached.
//!
//! ```text
//!   open/call ──> link (pool, backoff) ──> dial ──TLS, key in table, welcome──┐
//!                                                                             ├──> serve: streams to services
//!   UDP port  ──> accept (limits, retry) ──TLS, key in table──> welcome ──────┘
//!                     └── ALPN waifud-join/2 ──> join handler
//! ```
//!
//! A member that moved is dialled at all addresses where it was seen, has announced itself, or was reported by
//! others. It is identified by its key, never by its address.

mod accept;
mod admission;
mod batches;
mod bulk;
mod dial;
mod error;
mod failures;
mod introduced;
mod link;
mod members;
mod protocol;
mod runs;
mod runtime;
mod serve;
mod server_check;
mod socket;
mod tls;
mod transport;
mod unknown_nodes;

pub use bulk::BulkConnection;
pub use dial::DIAL_TIMEOUT;
pub use error::{BindError, PeerError};
pub use failures::{Acceptance, Failures};
pub use protocol::{AnsweredFlag, PeerStream, Protocol, RequestSender, Service};
pub use unknown_nodes::{UnknownNode, UnknownNodes};

pub(crate) use protocol::JOIN_ALPN;
pub(crate) use server_check::{ServerCheck, Verifier};
pub(crate) use transport::client_transport;

use crate::{
    identity::Identity,
    join::JoinHandler,
    table::{PeerTable, PeerTableWatch},
};
use bytes::Bytes;
use link::Links;
use members::Members;
use parking_lot::RwLock;
use protocol::CloseCode;
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;
use waifud_model::ids::NodeId;

/// How long [`Peers::shutdown`] waits until the peers have acknowledged the close.
const FAREWELL: Duration = Duration::from_millis(500);

/// Receives gossip messages, each with its sender.
pub(crate) type GossipInbox = mpsc::Sender<(NodeId, Bytes)>;

/// A service, and the runtime that its streams are served on, unless that is the endpoint's.
type Registered = (Arc<dyn Service>, Option<Handle>);

/// The endpoint. Clones refer to the same one.
#[derive(Clone)]
pub struct Peers {
    inner: Arc<Inner>,
}

struct Inner {
    endpoint: quinn::Endpoint,
    /// Drives the endpoint, and the connections that it accepts or dials for its pool.
    runtime: Handle,
    socket: Arc<socket::Socket>,
    identity: watch::Receiver<Arc<Identity>>,
    members: Arc<Members>,
    links: Links,
    errors: failures::Errors,
    refused: unknown_nodes::Refused,
    runs: runs::DaemonRuns,
    duplicate: watch::Sender<Option<SocketAddr>>,
    /// How far the state that the table comes from has applied the log.
    applied: AtomicU64,
    /// The history that refusals name.
    history: AtomicU64,
    services: RwLock<BTreeMap<Protocol, Registered>>,
    gossip: RwLock<Option<GossipInbox>>,
    handler: RwLock<Option<Arc<dyn JoinHandler>>>,
    stop: CancellationToken,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("identity", &*self.inner.identity.borrow()).finish_non_exhaustive()
    }
}

impl Peers {
    /// Listens on `listen` with the identity from `identity`, and admits the members in `table`. A new identity is
    /// used for new connections and does not affect open ones; a new table applies at once. Must be called within a
    /// runtime.
    pub fn bind(
        listen: SocketAddr,
        identity: watch::Receiver<Arc<Identity>>,
        table: PeerTableWatch,
    ) -> Result<Self, BindError> {
        let current = identity.borrow().clone();
        let members = Arc::new(Members::new(table));
        let (endpoint, socket) = tls::endpoint(listen, &current, &members)?;
        let inner = Arc::new(Inner {
            endpoint,
            runtime: Handle::current(),
            socket,
            identity,
            members,
            links: Links::default(),
            errors: failures::Errors::default(),
            refused: unknown_nodes::Refused::default(),
            runs: runs::DaemonRuns::default(),
            duplicate: watch::channel(None).0,
            applied: AtomicU64::default(),
            history: AtomicU64::default(),
            services: RwLock::default(),
            gossip: RwLock::default(),
            handler: RwLock::default(),
            stop: CancellationToken::new(),
        });
        tokio::spawn(accept::run(inner.clone()));
        tokio::spawn(follow_table(inner.clone()));
        tokio::spawn(follow_identity(inner.clone()));
        Ok(Self { inner })
    }

    /// Registers the service for streams of `protocol`; it replaces an earlier one. Raft is served on the runtime of the
    /// endpoint, and all others on that of the caller, if it has one.
    pub fn register(&self, protocol: Protocol, service: Arc<dyn Service>) {
        let runtime = Handle::try_current().ok().filter(|_| protocol != Protocol::Raft);
        self.inner.services.write().insert(protocol, (service, runtime));
    }

    /// Allows machines to join through this node from now on.
    pub fn accept_joins(&self, handler: Arc<dyn JoinHandler>) {
        *self.inner.handler.write() = Some(handler);
    }

    /// Opens a stream to a member. There may still be a connection to a peer that has just died, so callers should
    /// set their own timeout for reading from the stream. A failure takes at most a little longer than [`DIAL_TIMEOUT`],
    /// and is immediate if the peer was unreachable a moment ago.
    pub async fn open(&self, to: NodeId, protocol: Protocol) -> Result<PeerStream, PeerError> {
        dial::open(&self.inner, to, protocol).await
    }

    /// Sends one request and reads the whole reply, which may have at most `max_reply` bytes. `timeout` covers everything
    /// together. After an error the request may have been carried out, unless the peer could not be reached. Data that has
    /// not arrived by then is withdrawn and never arrives.
    pub async fn call(
        &self,
        to: NodeId,
        protocol: Protocol,
        request: Bytes,
        timeout: Duration,
        max_reply: usize,
    ) -> Result<Bytes, PeerError> {
        let exchange = async {
            let PeerStream { send, mut recv } = self.open(to, protocol).await?;
            let mut sender = RequestSender::on(send);
            let lost = |why: &dyn fmt::Display| PeerError::Lost { node: to, why: why.to_string() };
            sender.send.write_chunk(request).await.map_err(|e| lost(&e))?;
            sender.send.finish().map_err(|e| lost(&e))?;
            match recv.read_to_end(max_reply).await {
                Ok(reply) => {
                    sender.answered().set();
                    Ok(Bytes::from(reply))
                }
                Err(quinn::ReadToEndError::TooLong) => Err(PeerError::TooLong { node: to, limit: max_reply }),
                Err(quinn::ReadToEndError::Read(quinn::ReadError::Reset(code))) => {
                    Err(PeerError::Reset { node: to, code: code.into_inner() })
                }
                Err(quinn::ReadToEndError::Read(e)) => Err(lost(&e)),
            }
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(PeerError::Timeout { node: to, after: timeout }))
    }

    pub fn me(&self) -> NodeId {
        self.inner.me()
    }

    pub fn table(&self) -> PeerTableWatch {
        self.inner.members.replicated()
    }

    /// The last connection error of each member that is not connected.
    pub fn failures(&self) -> watch::Receiver<Arc<Failures>> {
        self.inner.errors.subscribe()
    }

    /// Nodes with a certificate of the cluster's CA that were refused because they are not in the table.
    pub fn unknown_nodes(&self) -> watch::Receiver<Arc<UnknownNodes>> {
        self.inner.refused.subscribe()
    }

    /// Waits until a certificate of an unknown CA has been refused since the last call. It may be that of a stranger, or
    /// of a node that joined after the cluster replaced its CA.
    pub async fn refused_unknown_ca(&self) {
        self.inner.members.unknown_ca.notified().await;
    }

    /// Temporarily admits those of `members` that are not in the table yet. They must have been reported by a member.
    /// Must be called within a runtime.
    pub fn introduce(&self, members: PeerTable) {
        self.inner.members.introduce(members);
        self.inner.refused.forget_members(&self.inner.table());
        let inner = self.inner.clone();
        tokio::spawn(async move {
            let end = tokio::time::sleep(introduced::VALID);
            if inner.stop.run_until_cancelled(end).await.is_some() {
                let table = inner.table();
                inner.links.keep_members(&table, &table);
            }
        });
    }

    /// How the other members treat this node.
    pub fn acceptance(&self) -> Acceptance {
        let inner = &self.inner;
        if inner.links.any() { Acceptance::Connected } else { inner.errors.acceptance(inner.me(), inner.applied()) }
    }

    /// Records how far this node has applied the log. If two nodes disagree about who is a member, the one that has
    /// applied more is right.
    pub fn note_applied(&self, index: u64) {
        self.inner.applied.store(index, Ordering::Relaxed);
    }

    /// Connects to a member, unless it is connected. A failure also appears in [`failures`](Self::failures).
    pub async fn connect(&self, to: NodeId) -> Result<(), PeerError> {
        dial::connection(&self.inner, to).await.map(drop)
    }

    /// Makes refusals of nodes that are no members name this history, or none for zero. They then count as removed
    /// however much they have applied, so name it only while the table is known to be current.
    pub fn note_history(&self, history: u64) {
        self.inner.history.store(history, Ordering::Relaxed);
    }

    /// The addresses of nodes of this cluster that are no members, and have tried to connect in the last seconds.
    pub fn former_members(&self) -> Vec<SocketAddr> {
        self.inner.refused.recent(&self.inner.table())
    }

    /// The address of another machine with this node's identity that a member has refused.
    pub fn duplicate(&self) -> Option<SocketAddr> {
        *self.inner.duplicate.borrow()
    }

    /// The address where the endpoint listens. If port 0 was requested, it contains the assigned port.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.inner.endpoint.local_addr()
    }

    /// Closes all connections and stops. Peers notice this at once instead of after a timeout.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        CloseCode::ShuttingDown.close_endpoint(&self.inner.endpoint);
        // It does not matter if the close does not arrive.
        let _ = tokio::time::timeout(FAREWELL, self.inner.endpoint.wait_idle()).await;
    }

    /// Sends a gossip message on its own stream and waits until it has arrived.
    pub(crate) async fn send_gossip(&self, to: NodeId, message: Bytes) -> Result<(), PeerError> {
        dial::send_uni(&self.inner, to, Protocol::Gossip, message).await
    }

    /// Records that other members hear from this one again, so that it is dialled without a pause.
    pub(crate) fn heard_again(&self, node: NodeId) {
        self.inner.links.reset_backoff(node);
        // Only a dial shows whether its last error still holds.
        if self.failures().borrow().contains_key(&node) {
            self.connect_soon(node);
        }
    }

    pub(crate) fn connect_soon(&self, node: NodeId) {
        let peers = self.clone();
        tokio::spawn(async move { peers.connect(node).await });
    }

    pub(crate) fn direct_gossip(&self, inbox: GossipInbox) {
        *self.inner.gossip.write() = Some(inbox);
    }

    /// The cluster's id, from the certificate.
    pub(crate) fn cluster(&self) -> waifud_model::ids::ClusterId {
        self.inner.identity.borrow().subject().cluster
    }
}

impl Inner {
    fn me(&self) -> NodeId {
        self.identity.borrow().node()
    }

    fn table(&self) -> Arc<PeerTable> {
        self.members.table()
    }

    /// How far the state that the table comes from has applied the log.
    fn applied(&self) -> u64 {
        self.applied.load(Ordering::Relaxed)
    }

    /// Whether this is the second of two machines with the same identity. If both are connected to some members, the
    /// one at the recorded address stays.
    fn is_copy(&self) -> bool {
        self.errors.duplicate().is_some_and(|first| {
            let record = self.table().get(&self.me()).map(|peer| peer.addr);
            !self.links.any() || record == Some(first)
        })
    }

    /// Records why `node` could not be connected. If this is the second of two machines with the same identity, it
    /// stops communicating until it is restarted. Otherwise it would replace the first one when that restarts, with
    /// an older state.
    fn note_failure(&self, node: NodeId, error: &PeerError) {
        self.errors.note(node, error);
        if self.is_copy() && !self.stop.is_cancelled() {
            tracing::error!(%error, "this machine is a copy of a running node, and takes no part in the cluster");
            self.stop.cancel();
            CloseCode::ShuttingDown.close_endpoint(&self.endpoint);
        }
    }

    /// Handles a message of `from`: another machine with this node's identity has connected from `addr`.
    fn note_duplicate(&self, from: NodeId, addr: &str) {
        let Ok(addr) = addr.parse() else {
            return tracing::warn!(%from, addr, "received an invalid address of another machine");
        };
        if self.duplicate.send_replace(Some(addr)) != Some(addr) {
            tracing::error!(%addr, "another machine has this node's identity; it was refused");
        }
    }

    fn service(&self, protocol: Protocol) -> Option<Registered> {
        self.services.read().get(&protocol).cloned()
    }

    fn gossip(&self) -> Option<GossipInbox> {
        self.gossip.read().clone()
    }

    fn handler(&self) -> Option<Arc<dyn JoinHandler>> {
        self.handler.read().clone()
    }
}

/// Closes the connections of nodes that leave the table.
async fn follow_table(inner: Arc<Inner>) {
    let mut table = inner.members.replicated();
    let mut before = inner.table();
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return,
            changed = table.changed() => if changed.is_err() { return },
        }
        let current = inner.table();
        inner.links.keep_members(&before, &current);
        inner.errors.keep_members(&current);
        inner.refused.forget_members(&current);
        before = current;
    }
}

/// Uses the newest certificate for new connections.
async fn follow_identity(inner: Arc<Inner>) {
    let mut identity = inner.identity.clone();
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return,
            changed = identity.changed() => if changed.is_err() { return },
        }
        let current = identity.borrow_and_update().clone();
        match tls::server_config(&current, &inner.members) {
            Ok(config) => inner.endpoint.set_server_config(Some(config)),
            Err(error) => tracing::error!(?error, "the new identity cannot be used; the old one stays in use"),
        }
    }
}
