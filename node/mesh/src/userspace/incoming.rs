//! The path from the peers to the interface: receive, find the session, decrypt, check the source, write.
//!
//! Packets are only passed to the host's network stack if the peer may use their source address. Handshakes are
//! answered. The source of an authentic message becomes the peer's new endpoint. A datagram that is not authentic
//! must change nothing, and costs no Diffie-Hellman operation without a valid MAC.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::{Packet, TunnResult};

use super::outgoing::flush_waiting;
use super::plane::Plane;
use super::table::{Peer, Session, Table};
use super::tun::Writes;
use super::udp::{Received, Udp};
use crate::key::PublicKey;
use crate::packet::{self, LONGEST_HANDSHAKE};

pub(super) struct Incoming {
    received: Received,
    writes: Writes,
    /// The buffer for replies and for packets that waited; the longest is a packet with the interface's MTU.
    scratch: Vec<u8>,
    /// Longer datagrams are ignored.
    longest: usize,
}

impl Incoming {
    pub(super) fn new(mtu: u16) -> Self {
        let longest = usize::from(mtu).max(2048) + LONGEST_HANDSHAKE;
        Self { received: Received::new(), writes: Writes::default(), scratch: vec![0; longest], longest }
    }

    /// Processes the datagrams that the socket currently has. Fails only if the TUN device no longer exists.
    pub(super) async fn turn(&mut self, plane: &Plane, udp: &Udp) -> io::Result<()> {
        match udp.receive(&mut self.received) {
            Ok(()) => {}
            Err(error) => {
                // A peer's host may reject one of our datagrams (ECONNREFUSED), which does not affect the next one.
                if error.kind() != io::ErrorKind::WouldBlock {
                    tracing::debug!(%error, "receiving datagrams failed");
                }
                return Ok(());
            }
        }
        let table = plane.table();
        for (from, bytes, stride) in self.received.batches() {
            let mut datagrams = bytes.chunks(stride).peekable();
            while let Some(first) = datagrams.next() {
                let Some(index) = data_index(first) else {
                    control(&table, udp, from, first, &mut self.scratch);
                    continue;
                };
                let Some(peer) = table.by_receiver(index) else {
                    continue;
                };
                if self.writes.is_full() {
                    self.writes.flush(&plane.tun).await?;
                }
                let turn = Turn { table: &table, udp, from, peer, longest: self.longest };
                // The datagrams of one batch nearly always belong to one session, so they are decrypted under one
                // lock.
                let mut session = peer.lock();
                let mut next = Some(first);
                while let Some(datagram) = next {
                    turn.data(&mut session, datagram, &mut self.writes);
                    next = if self.writes.is_full() {
                        None
                    } else {
                        datagrams.next_if(|next| data_index(next) == Some(index))
                    };
                }
                if session.waiting {
                    // The peer has used the keys of a handshake that it started, so packets that waited for it can be
                    // sent now.
                    flush_waiting(&mut session, udp, from, &mut self.scratch);
                }
            }
        }
        self.writes.flush(&plane.tun).await
    }
}

fn data_index(datagram: &[u8]) -> Option<u32> {
    (datagram.first() == Some(&packet::TRANSPORT_DATA)).then(|| packet::receiver_index(datagram)).flatten()
}

/// The common context of the datagrams of one session.
struct Turn<'a> {
    table: &'a Table,
    udp: &'a Udp,
    from: SocketAddr,
    peer: &'a Arc<Peer>,
    longest: usize,
}

impl Turn<'_> {
    fn data(&self, session: &mut Session, datagram: &[u8], writes: &mut Writes) {
        if datagram.len() > self.longest {
            return;
        }
        let room = writes.room(datagram.len());
        let (length, source) = match session.tunn.decapsulate(Some(self.from.ip()), datagram, room) {
            TunnResult::WriteToTunnelV4(packet, source) => (packet.len(), source.into()),
            TunnResult::WriteToTunnelV6(packet, source) => (packet.len(), source.into()),
            // This was a keep-alive.
            TunnResult::Done => {
                session.endpoint = Some(self.from);
                return;
            }
            TunnResult::WriteToNetwork(message) => return self.udp.send_now(message, self.from),
            // The message was replayed or forged, or uses expired keys.
            TunnResult::Err(_) => return,
        };
        session.endpoint = Some(self.from);
        if self.table.may_send(self.peer, source) {
            writes.keep(length);
        } else {
            tracing::debug!(peer = %self.peer.key, %source, "dropped a packet with a disallowed source");
        }
    }
}

/// Processes a message without data: a handshake message, or an invalid one.
fn control(table: &Table, udp: &Udp, from: SocketAddr, datagram: &[u8], scratch: &mut [u8]) {
    let identity = &table.identity;
    let peer = match datagram.first() {
        // The peer of an initiation is only known after decryption, and that is only done if the MAC is valid.
        Some(&packet::HANDSHAKE_INITIATION) => {
            match identity.limiter.verify_packet(Some(from.ip()), datagram, scratch) {
                Ok(Packet::HandshakeInit(initiation)) => {
                    let (secret, public) = (identity.key.secret(), identity.key.public().point());
                    parse_handshake_anon(&secret, &public, &initiation)
                        .ok()
                        .and_then(|half| table.by_key(&PublicKey::from_bytes(half.peer_static_public)))
                }
                Err(TunnResult::WriteToNetwork(cookie)) => {
                    udp.send_now(cookie, from);
                    None
                }
                _ => None,
            }
        }
        _ => packet::receiver_index(datagram).and_then(|index| table.by_receiver(index)),
    };
    let Some(peer) = peer else { return };
    let mut session = peer.lock();
    match session.tunn.decapsulate(Some(from.ip()), datagram, scratch) {
        TunnResult::WriteToNetwork(answer) => {
            let authentic = answer[0] != packet::COOKIE_REPLY;
            udp.send_now(answer, from);
            if authentic {
                session.endpoint = Some(from);
                session.silent_ticks = 0;
            }
            if datagram[0] == packet::HANDSHAKE_RESPONSE && session.waiting {
                flush_waiting(&mut session, udp, from, scratch);
            }
        }
        TunnResult::Err(error) => tracing::debug!(peer = %peer.key, ?error, "a handshake failed"),
        // A cookie reply does not prove where the peer is.
        _ => {}
    }
}
