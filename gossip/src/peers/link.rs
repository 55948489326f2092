//! The connection pool: the connections to each member, whether a dial is in progress, and when the next one is
//! allowed.
//!
//! ```text
//!   none ──open──> dialling ──welcome──> connected ──closed──> none
//!                     └──failed──> backing off ──time──> none
//! ```
//!
//! [`book`] and [`search`] choose the addresses for dialling a member. [`survey`], [`announce`] and [`connect_to`] find
//! it after it has moved.
//!
//! If both sides dial at the same time, there are two connections. Each side uses the newest that it knows, and both
//! are served. This module only keeps records under a lock that is held briefly; it never waits and never dials.

mod addresses;
pub(super) mod announce;
mod book;
pub(super) mod connect_to;
pub(super) mod search;
mod survey;

pub(super) use book::canonical;

use super::{error::PeerError, protocol::CloseCode};
use crate::{addresses::ObservedAddresses, table::PeerTable};
use book::AddressBook;
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use waifud_model::ids::NodeId;

/// Most connections to one peer. Two are normal if both sides dial at once. There are more only if a peer does not
/// notice that its old ones still work.
const CONNECTIONS_MAX: usize = 4;
/// The pause after the first failed dial.
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
/// The longest pause. A peer that comes back dials by itself, so this matters only if just this node can establish
/// the connection.
const BACKOFF_MAX: Duration = Duration::from_secs(3);
/// If many peers are unreachable, the longest pause increases, so that there is at most one dial in this time. Each
/// dial is a TLS handshake that is sent several times to a peer that most likely is not there.
const DIAL_EVERY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Links {
    links: Mutex<BTreeMap<NodeId, Link>>,
    added: Notify,
    /// Addresses of members in addition to those in the table.
    pub(super) book: AddressBook,
    /// The addresses that were found for moved members.
    pub(super) observed_addresses: watch::Sender<Arc<ObservedAddresses>>,
}

#[derive(Default)]
struct Link {
    /// The newest one is last.
    connections: Vec<quinn::Connection>,
    /// Closed when the current dial ends.
    dialling: Option<watch::Receiver<()>>,
    failures: u32,
    /// The error of the last dial, and until when callers get it without a new attempt.
    backing_off: Option<(Instant, PeerError)>,
}

pub(super) enum Next {
    Use(quinn::Connection),
    /// Another caller is already dialling: try again when this closes.
    Wait(watch::Receiver<()>),
    /// Dial, and drop the sender when done, because others wait on its receiver.
    Dial(watch::Sender<()>),
    /// The last dial has just failed.
    Fail(PeerError),
}

impl Links {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Link>> {
        self.links.lock()
    }

    pub(super) fn next(&self, node: NodeId, now: Instant) -> Next {
        let mut links = self.lock();
        let link = links.entry(node).or_default();
        link.connections.retain(is_open);
        if let Some(connection) = link.connections.last() {
            return Next::Use(connection.clone());
        }
        // If a dialling task died (because of a panic or the end of the runtime), its channel is closed.
        if let Some(dialling) = link.dialling.as_ref().filter(|dialling| dialling.has_changed().is_ok()) {
            return Next::Wait(dialling.clone());
        }
        match &link.backing_off {
            Some((until, error)) if now < *until => Next::Fail(error.clone()),
            _ => {
                let (done, dialling) = watch::channel(());
                link.dialling = Some(dialling);
                Next::Dial(done)
            }
        }
    }

    /// Stores a connection to or from `node` if `still_member` returns true. That is checked under the lock, so that
    /// [`keep_members`](Self::keep_members) cannot miss a connection.
    pub(super) fn add(&self, node: NodeId, connection: &quinn::Connection, still_member: impl Fn() -> bool) -> bool {
        let mut links = self.lock();
        if !still_member() {
            return false;
        }
        let link = links.entry(node).or_default();
        link.connections.retain(is_open);
        if link.connections.len() >= CONNECTIONS_MAX {
            CloseCode::Surplus.close(&link.connections.remove(0));
        }
        link.connections.push(connection.clone());
        link.reset_backoff();
        self.added.notify_one();
        true
    }

    /// Waits until a connection was added since the last call.
    pub(super) async fn added(&self) {
        self.added.notified().await;
    }

    /// The current address of each member, from its newest connection. QUIC keeps a connection if the peer's address
    /// changes.
    pub(super) fn seen(&self) -> BTreeMap<NodeId, SocketAddr> {
        let links = self.lock();
        let newest = |link: &Link| link.connections.iter().rfind(|connection| is_open(connection)).cloned();
        links.iter().filter_map(|(node, link)| Some((*node, canonical(newest(link)?.remote_address())))).collect()
    }

    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.lock().get(&node).is_some_and(|link| link.connections.iter().any(is_open))
    }

    /// Records a failed dial. Callers get the same error until the next attempt is allowed.
    pub(super) fn failed(&self, node: NodeId, error: PeerError, now: Instant) {
        let mut links = self.lock();
        let silent = links.iter().filter(|(other, link)| **other != node && link.failures > 0).count() + 1;
        let link = links.entry(node).or_default();
        link.dialling = None;
        link.backing_off = Some((now + backoff(link.failures, silent), error));
        link.failures = link.failures.saturating_add(1);
    }

    /// Allows dialling `node` at once, because other members hear from it.
    pub(super) fn reset_backoff(&self, node: NodeId) {
        if let Some(link) = self.lock().get_mut(&node) {
            link.reset_backoff();
        }
    }

    pub(super) fn any(&self) -> bool {
        self.lock().values().any(|link| link.connections.iter().any(is_open))
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        self.lock().get(&node).is_some_and(|link| link.connections.iter().any(is_open))
    }

    /// Records a successful dial; the connection was [added](Self::add).
    pub(super) fn dialled(&self, node: NodeId) {
        self.lock().entry(node).or_default().dialling = None;
    }

    /// Closes and removes the links to nodes that are not in `table`. Nodes with a different address or key than
    /// `before` can be dialled again at once. Connections that were authenticated with a rotated key stay open; if a
    /// key was stolen, the node must be removed.
    pub(super) fn keep_members(&self, before: &PeerTable, table: &PeerTable) {
        self.book.keep_members(table);
        self.lock().retain(|node, link| {
            let member = table.get(node);
            if member.is_none() {
                link.connections.iter().for_each(|connection| CloseCode::Removed.close(connection));
            } else if member != before.get(node) {
                link.reset_backoff();
            }
            member.is_some()
        });
    }
}

impl Link {
    fn reset_backoff(&mut self) {
        self.failures = 0;
        self.backing_off = None;
    }
}

fn is_open(connection: &quinn::Connection) -> bool {
    connection.close_reason().is_none()
}

/// The pause after another failure, if `silent` peers in total are unreachable.
fn backoff(failures: u32, silent: usize) -> Duration {
    let longest = DIAL_EVERY.saturating_mul(u32::try_from(silent).unwrap_or(u32::MAX)).max(BACKOFF_MAX);
    BACKOFF_FIRST.saturating_mul(1u32.checked_shl(failures).unwrap_or(u32::MAX)).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;
    use waifud_model::digest::Fingerprint;

    fn error() -> PeerError {
        PeerError::ShuttingDown
    }

    #[tokio::test(start_paused = true)]
    async fn failed_dial_is_retried_with_backoff() {
        let (links, node) = (Links::default(), NodeId::from_random(1));
        let mut pause = BACKOFF_FIRST;
        for _ in 0..8 {
            assert!(matches!(links.next(node, Instant::now()), Next::Dial(_)));
            links.failed(node, error(), Instant::now());
            tokio::time::advance(pause - Duration::from_millis(1)).await;
            assert!(matches!(links.next(node, Instant::now()), Next::Fail(e) if e == error()));
            tokio::time::advance(Duration::from_millis(1)).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
    }

    #[tokio::test]
    async fn concurrent_callers_share_one_dial() {
        let (links, node) = (Links::default(), NodeId::from_random(1));
        let Next::Dial(done) = links.next(node, Instant::now()) else { panic!("the first must dial") };
        let Next::Wait(mut dialling) = links.next(node, Instant::now()) else { panic!("the second must wait") };
        drop(done);
        assert!(dialling.changed().await.is_err());
        // The dialling task ended without a result, so the next caller dials.
        assert!(matches!(links.next(node, Instant::now()), Next::Dial(_)));
    }

    #[tokio::test]
    async fn new_address_ends_backoff() {
        let (links, node) = (Links::default(), NodeId::from_random(1));
        let at = |host: u8| {
            let addr = ([10, 0, 0, host], 7400).into();
            let fingerprint = Fingerprint([1; 32]);
            PeerTable::from([(node, Peer { name: "n1".parse().unwrap(), addr, fingerprint })])
        };
        links.failed(node, error(), Instant::now());
        links.keep_members(&at(1), &at(1));
        assert!(matches!(links.next(node, Instant::now()), Next::Fail(_)), "another member has changed");
        links.keep_members(&at(1), &at(2));
        assert!(matches!(links.next(node, Instant::now()), Next::Dial(_)));
        links.failed(node, error(), Instant::now());
        links.keep_members(&at(2), &PeerTable::new());
        assert!(links.lock().is_empty());
        assert!(matches!(links.next(node, Instant::now()), Next::Dial(_)));
    }

    #[tokio::test(start_paused = true)]
    async fn many_dead_peers_do_not_increase_dial_rate() {
        let links = Links::default();
        let nodes: Vec<_> = (1..=300).map(NodeId::from_random).collect();
        let mut dials = 0;
        let end = Instant::now() + Duration::from_secs(600);
        while Instant::now() < end {
            for node in &nodes {
                if matches!(links.next(*node, Instant::now()), Next::Dial(_)) {
                    // The first minutes are not counted, because the pauses are still growing.
                    dials += usize::from(Instant::now() + Duration::from_secs(300) > end);
                    links.failed(*node, error(), Instant::now());
                }
            }
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        assert!((1..=1200).contains(&dials), "{dials} dials in 300 seconds");
    }

    #[tokio::test]
    async fn returning_peer_is_dialled_at_once() {
        let (links, node) = (Links::default(), NodeId::from_random(1));
        links.failed(node, error(), Instant::now());
        links.reset_backoff(node);
        assert!(matches!(links.next(node, Instant::now()), Next::Dial(_)));
    }

    #[test]
    fn backoff_is_bounded() {
        assert_eq!(backoff(0, 1), BACKOFF_FIRST);
        assert_eq!(backoff(1, 300), BACKOFF_FIRST * 2);
        assert_eq!(backoff(40, 1), BACKOFF_MAX);
        assert_eq!(backoff(u32::MAX, 12), BACKOFF_MAX);
        assert_eq!(backoff(u32::MAX, 300), Duration::from_secs(75));
    }
}
