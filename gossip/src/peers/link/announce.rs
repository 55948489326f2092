//! Lets members on the same network find each other after their addresses changed, by announcing "here is node X".
//!
//! A node that hears from fewer than a majority of the members sends this to the broadcast addresses around it.
//! Members without a connection to it dial the address that the datagram came from. The datagram proves nothing and
//! need not, because QUIC then verifies the key. It uses the endpoint's own port, so a firewall needs no further
//! rule.
//!
//! ```text
//!   C0 "wfd1" 00 00   a QUIC packet of an unknown version, which is dropped by nodes that do not know of this
//!   node id           8 bytes
//!   tag               16 bytes, keyed with the cluster: other clusters on the network do not answer
//! ```
//!
//! The key is the cluster's id and not its CA, because a node that was off does not know a new CA yet.

use super::{
    super::{Inner, dial},
    book::canonical,
};
use crate::identity::Identity;
use quinn::{AsyncUdpSocket as _, udp::Transmit};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{Mutex, mpsc};
use waifud_model::ids::NodeId;

/// The first byte of a QUIC packet with a long header, a version that no QUIC has, and two empty connection ids.
const HEAD: [u8; 7] = [0xc0, b'w', b'f', b'd', b'1', 0, 0];
const ID: usize = 8;
const TAG: usize = 16;
const LENGTH: usize = HEAD.len() + ID + TAG;
/// Most announcements waiting to be processed; enough for a rack of machines that start at once.
const WAITING: usize = 128;
/// The minimum time between two dials because of announcements, from any sender. Each dial is a TLS handshake with an
/// address that anyone on the network could have invented.
const PACE: Duration = Duration::from_millis(50);

/// A received announcement and its sender's address.
type Heard = (SocketAddr, [u8; LENGTH]);

/// The announcements that have arrived.
#[derive(Debug)]
pub(in crate::peers) struct Inbox {
    sender: mpsc::Sender<Heard>,
    heard: Mutex<mpsc::Receiver<Heard>>,
}

impl Inbox {
    pub(in crate::peers) fn new() -> Self {
        let (sender, heard) = mpsc::channel(WAITING);
        Self { sender, heard: Mutex::new(heard) }
    }

    /// Takes a datagram if it is an announcement.
    pub(in crate::peers) fn takes(&self, from: SocketAddr, datagram: &[u8]) -> bool {
        let Some(datagram) = datagram.try_into().ok().filter(|_| datagram.starts_with(&HEAD)) else { return false };
        // If the queue is full, the announcement is dropped, because the sender repeats it.
        let _ = self.sender.try_send((from, datagram));
        true
    }
}

fn tag(identity: &Identity, node: [u8; ID]) -> [u8; TAG] {
    let cluster = identity.subject().cluster.to_string();
    let key = blake3::derive_key("waifud 2026 node announcement v2", cluster.as_bytes());
    let mut tag = [0; TAG];
    blake3::Hasher::new_keyed(&key).update(&node).finalize_xof().fill(&mut tag);
    tag
}

fn encode(identity: &Identity) -> Vec<u8> {
    let node = identity.node().get().to_be_bytes();
    [&HEAD[..], &node, &tag(identity, node)].concat()
}

/// The announcing node, if it belongs to the same cluster.
fn decode(identity: &Identity, datagram: &[u8; LENGTH]) -> Option<NodeId> {
    let (node, shown) = datagram.strip_prefix(&HEAD)?.split_first_chunk::<ID>()?;
    (shown == tag(identity, *node)).then(|| NodeId::new(u64::from_be_bytes(*node)))?
}

/// Sends one announcement to each of `targets`. Errors are only logged, because announcements are repeated.
pub(super) fn send(inner: &Inner, targets: &[SocketAddr]) {
    let announcement = encode(&inner.identity.borrow());
    let speaks_v6 = inner.socket.local_addr().is_ok_and(|addr| addr.is_ipv6());
    for target in targets {
        let destination = match target.ip() {
            IpAddr::V4(ip) if speaks_v6 => SocketAddr::new(ip.to_ipv6_mapped().into(), target.port()),
            IpAddr::V6(_) if !speaks_v6 => continue,
            _ => *target,
        };
        let transmit = Transmit { destination, ecn: None, contents: &announcement, segment_size: None, src_ip: None };
        if let Err(error) = inner.socket.try_send(&transmit) {
            tracing::debug!(%target, %error, "could not send an announcement");
        }
    }
}

/// Dials members that announce themselves and are not connected to this node.
pub(super) async fn answer(inner: &Arc<Inner>) {
    let mut heard = inner.socket.announcements.heard.lock().await;
    while let Some(Some((from, datagram))) = inner.stop.run_until_cancelled(heard.recv()).await {
        let Some(node) = decode(&inner.identity.borrow(), &datagram) else { continue };
        if node == inner.me() || !inner.table().contains_key(&node) || inner.links.is_connected(node) {
            continue;
        }
        let from = canonical(from);
        if inner.links.book.hint(node, from) {
            tracing::info!(%node, %from, "a node announced itself at a new address");
            inner.links.reset_backoff(node);
        }
        let inner = inner.clone();
        // The dial itself logs the reason of a failure.
        tokio::spawn(async move { dial::connection(&inner, node).await.map(drop) });
        tokio::time::sleep(PACE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Ca, NodeKey};
    use std::time::SystemTime;
    use waifud_model::ids::ClusterId;

    #[test]
    fn announcements_of_other_clusters_are_ignored() {
        let issue = |ca: &Ca, n| {
            Identity::issue(ca, NodeId::from_random(n), NodeKey::generate().unwrap(), SystemTime::now()).unwrap()
        };
        let [ours, theirs] = [1, 2].map(|n| Ca::generate(ClusterId::from_random([n; 16])).unwrap());
        let (one, two, stranger) = (issue(&ours, 1), issue(&ours, 2), issue(&theirs, 3));
        let mut datagram: [u8; LENGTH] = encode(&one).try_into().unwrap();
        assert_eq!(decode(&two, &datagram), Some(one.node()));
        assert_eq!(decode(&stranger, &datagram), None);
        datagram[HEAD.len()] ^= 1;
        assert_eq!(decode(&two, &datagram), None, "the tag belongs to one node");
        let new = Ca::generate(ours.cluster()).unwrap();
        let heard = decode(&two, &encode(&issue(&new, 4)).try_into().unwrap());
        assert_eq!(heard, Some(NodeId::from_random(4)), "a node with a certificate of another CA");
    }
}
