//! The peers at one moment, by index, key and network. A table is never changed, but replaced as a whole.
//!
//! The next table is computed from the current one and the new configuration. Peers that remain keep their [`Peer`]
//! with its sessions; new peers are returned in a list. Nothing here sends packets.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use boringtun::noise::Tunn;
use boringtun::noise::rate_limiter::RateLimiter;
use ip_network::IpNetwork;
use ip_network_table::IpNetworkTable;
use ipnet::IpNet;

use super::metadata_peer::MetadataPeer;
use crate::config::{MeshConfig, PeerConfig, PeerStatus, metadata_network};
use crate::key::{PrivateKey, PublicKey};

/// How many handshakes are answered in a second before senders have to prove their address. A hundred nodes that join
/// at once stay below this: each initiation counts twice, when we read it and again in the peer's `Tunn`.
const HANDSHAKES_A_SECOND: u64 = 200;

/// The number of peer indices: a `Tunn` uses the low 8 bits for its sessions, which leaves 24 bits.
const INDICES: u32 = 1 << 24;

/// A peer: another node, or a laptop.
pub(super) struct Peer {
    pub(super) key: PublicKey,
    index: u32,
    state: Mutex<Session>,
}

/// The state that a peer's packets use and change. The lock is held for one batch of packets, and never across an
/// await.
pub(super) struct Session {
    pub(super) tunn: Tunn,
    /// The address where the peer was last seen, or is contacted.
    pub(super) endpoint: Option<SocketAddr>,
    /// The configured endpoint: only a change of it overrides the address that the peer has roamed to.
    configured: Option<SocketAddr>,
    /// In seconds. It is kept here because a `Tunn` cannot change it without losing its sessions.
    pub(super) keepalive: Option<u16>,
    /// Whether packets wait in the `Tunn` for the end of a handshake.
    pub(super) waiting: bool,
    /// The number of timer ticks since something was last sent.
    pub(super) silent_ticks: u32,
}

impl Peer {
    pub(super) fn lock(&self) -> MutexGuard<'_, Session> {
        // A panic in boringtun concerns one packet; the next handshake checks the state that it left.
        self.state.lock()
    }

    pub(super) fn status(&self) -> PeerStatus {
        let session = self.lock();
        let (last_handshake, tx, rx, ..) = session.tunn.stats();
        PeerStatus { key: self.key, endpoint: session.endpoint, last_handshake, rx: rx as u64, tx: tx as u64 }
    }
}

#[derive(Clone)]
pub(super) enum Target {
    Peer(Arc<Peer>),
    MetadataPeer(Arc<MetadataPeer>),
}

/// Our own key, and what is derived from it. With a new key, all sessions start again.
pub(super) struct Identity {
    pub(super) key: PrivateKey,
    pub(super) limiter: Arc<RateLimiter>,
}

impl Identity {
    pub(super) fn new(key: PrivateKey) -> Self {
        let limiter = Arc::new(RateLimiter::new(&key.public().point(), HANDSHAKES_A_SECOND));
        Self { key, limiter }
    }
}

/// The peers at one moment.
pub(super) struct Table {
    pub(super) identity: Arc<Identity>,
    /// In the order of the configuration.
    pub(super) peers: Vec<Arc<Peer>>,
    by_index: HashMap<u32, Arc<Peer>>,
    by_key: HashMap<PublicKey, Arc<Peer>>,
    networks: IpNetworkTable<Target>,
    metadata_peer: Arc<MetadataPeer>,
    next_index: u32,
}

impl Table {
    /// A table without peers, only with the metadata service.
    pub(super) fn new(key: PrivateKey, metadata_peer: Arc<MetadataPeer>) -> Self {
        Self {
            identity: Arc::new(Identity::new(key)),
            peers: Vec::new(),
            by_index: HashMap::new(),
            by_key: HashMap::new(),
            networks: IpNetworkTable::new(),
            metadata_peer,
            next_index: 1,
        }
    }

    /// The table for `config`, and the peers that are new in it. Changes to peers that remain (endpoint, keep-alive)
    /// take effect immediately.
    pub(super) fn next(&self, config: &MeshConfig) -> (Self, Vec<Arc<Peer>>) {
        let same_key = self.identity.key == config.private_key;
        let identity =
            if same_key { Arc::clone(&self.identity) } else { Arc::new(Identity::new(config.private_key.clone())) };
        let mut next = Self {
            identity,
            peers: Vec::with_capacity(config.peers.len()),
            by_index: HashMap::new(),
            by_key: HashMap::new(),
            networks: IpNetworkTable::new(),
            metadata_peer: Arc::clone(&self.metadata_peer),
            next_index: self.next_index,
        };
        let mut fresh = Vec::new();
        for wanted in &config.peers {
            let known = self.by_key.get(&wanted.public_key).filter(|_| same_key);
            let peer = match known {
                Some(peer) => {
                    update(peer, wanted);
                    Arc::clone(peer)
                }
                None => {
                    let peer = self.make(&mut next, wanted);
                    fresh.push(Arc::clone(&peer));
                    peer
                }
            };
            for network in &wanted.allowed_ips {
                next.insert(*network, Target::Peer(Arc::clone(&peer)));
            }
            next.by_index.insert(peer.index, Arc::clone(&peer));
            next.by_key.insert(peer.key, Arc::clone(&peer));
            next.peers.push(peer);
        }
        // This comes last, so that no peer can claim the metadata address.
        let metadata_peer = Target::MetadataPeer(Arc::clone(&self.metadata_peer));
        next.insert(metadata_network(), metadata_peer);
        (next, fresh)
    }

    fn make(&self, next: &mut Self, wanted: &PeerConfig) -> Arc<Peer> {
        // An index must not be reused while messages for its previous peer may still arrive. So we count up; it takes
        // 16 million new peers until the numbers start again.
        while self.by_index.contains_key(&next.next_index) || next.by_index.contains_key(&next.next_index) {
            next.next_index = (next.next_index + 1) % INDICES;
        }
        let index = next.next_index;
        next.next_index = (index + 1) % INDICES;
        let tunn = Tunn::new(
            next.identity.key.secret(),
            wanted.public_key.point(),
            None,
            None,
            index,
            Some(Arc::clone(&next.identity.limiter)),
        );
        Arc::new(Peer {
            key: wanted.public_key,
            index,
            state: Mutex::new(Session {
                tunn,
                endpoint: wanted.endpoint,
                configured: wanted.endpoint,
                keepalive: wanted.keepalive,
                waiting: false,
                silent_ticks: 0,
            }),
        })
    }

    fn insert(&mut self, network: IpNet, target: Target) {
        // `trunc`: the table accepts no bits beyond the prefix. A prefix of an `IpNet` is never too long.
        if let Ok(key) = IpNetwork::new(network.network(), network.prefix_len()) {
            self.networks.insert(key, target);
        }
    }

    /// The target with the longest matching prefix.
    pub(super) fn towards(&self, address: IpAddr) -> Option<&Target> {
        self.networks.longest_match(address).map(|(_, target)| target)
    }

    /// Whether `peer` may send from `source`: only if a reply would go to it.
    pub(super) fn may_send(&self, peer: &Arc<Peer>, source: IpAddr) -> bool {
        matches!(self.towards(source), Some(Target::Peer(owner)) if Arc::ptr_eq(owner, peer))
    }

    /// The peer that a message is for. The index that we chose is above the low 8 bits of the `Tunn`.
    pub(super) fn by_receiver(&self, receiver_index: u32) -> Option<&Arc<Peer>> {
        self.by_index.get(&(receiver_index >> 8))
    }

    pub(super) fn by_key(&self, key: &PublicKey) -> Option<&Arc<Peer>> {
        self.by_key.get(key)
    }
}

fn update(peer: &Peer, wanted: &PeerConfig) {
    let mut session = peer.lock();
    session.keepalive = wanted.keepalive;
    if session.configured != wanted.endpoint {
        session.configured = wanted.endpoint;
        // If the new configuration has no endpoint, keep using the current one.
        if wanted.endpoint.is_some() {
            session.endpoint = wanted.endpoint;
        }
    }
}

#[cfg(test)]
mod tests;
