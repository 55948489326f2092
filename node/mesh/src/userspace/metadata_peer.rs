//! The metadata service's WireGuard peer, with both ends of the tunnel in memory.
//!
//! Packets for 169.254.169.254 from the interface are decrypted by the service's end and passed on through a bounded
//! channel; replies take the opposite way. Messages are passed between the ends by function calls, so no packet can
//! leave the machine, and a flood of handshakes from outside cannot affect this tunnel.

use parking_lot::Mutex;

use boringtun::noise::{Tunn, TunnResult};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::config::METADATA_ADDRESS;
use crate::key::{KeyError, PrivateKey};
use crate::packet::{self, DATA_OVERHEAD, LONGEST_HANDSHAKE};

/// A limit against endless loops: the messages of one handshake, and the packets that waited for it (a `Tunn` keeps
/// 256).
const MESSAGES_AT_ONCE: usize = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Host,
    Service,
}

impl End {
    fn other(self) -> Self {
        match self {
            Self::Host => Self::Service,
            Self::Service => Self::Host,
        }
    }
}

pub(super) struct MetadataPeer {
    ends: Mutex<Ends>,
    to_service: mpsc::Sender<Bytes>,
}

struct Ends {
    host: Tunn,
    service: Tunn,
    /// The current message; `scratch` receives the next one.
    message: Vec<u8>,
    scratch: Vec<u8>,
}

impl MetadataPeer {
    /// Creates the tunnel with new keys, which never leave this value.
    pub(super) fn new(mtu: u16, to_service: mpsc::Sender<Bytes>) -> Result<Self, KeyError> {
        let (host, service) = (PrivateKey::generate()?, PrivateKey::generate()?);
        let room = usize::from(mtu) + DATA_OVERHEAD + LONGEST_HANDSHAKE;
        Ok(Self {
            ends: Mutex::new(Ends {
                // Without shared rate limiters, handshakes from other peers cannot affect this tunnel.
                host: Tunn::new(host.secret(), service.public().point(), None, None, 0, None),
                service: Tunn::new(service.secret(), host.public().point(), None, None, 1, None),
                message: vec![0; room],
                scratch: vec![0; room],
            }),
            to_service,
        })
    }

    /// Passes a packet for the metadata address to the service. If there is no room, the packet is dropped, and its
    /// sender has to retransmit.
    pub(super) fn pass_to_service(&self, packet: &[u8]) {
        let mut ends = self.ends.lock();
        ends.send(End::Host, packet, &mut |end, packet| {
            if end == End::Service {
                match self.to_service.try_send(Bytes::copy_from_slice(packet)) {
                    Ok(()) => {}
                    Err(TrySendError::Full(_)) => tracing::debug!("packet dropped: the metadata service is busy"),
                    Err(TrySendError::Closed(_)) => tracing::debug!("packet dropped: there is no metadata service"),
                }
            }
        });
    }

    /// Passes a packet from the service; `deliver` is called with what the interface has to send.
    pub(super) fn pass_from_service(&self, packet: &[u8], deliver: &mut dyn FnMut(&[u8])) {
        if packet::source(packet) != Some(METADATA_ADDRESS.into()) {
            tracing::debug!("dropped a packet of the metadata service with a wrong source");
            return;
        }
        let mut ends = self.ends.lock();
        ends.send(End::Service, packet, &mut |end, packet| {
            if end == End::Host {
                deliver(packet);
            }
        });
    }

    /// Must be called at every tick, to renew the keys.
    pub(super) fn tick(&self) {
        let mut ends = self.ends.lock();
        for end in [End::Host, End::Service] {
            let ends = &mut *ends;
            let tunn = match end {
                End::Host => &mut ends.host,
                End::Service => &mut ends.service,
            };
            if let TunnResult::WriteToNetwork(message) = tunn.update_timers(&mut ends.message) {
                let length = message.len();
                // A timer never sends data, only handshakes and keep-alives.
                ends.carry(end, length, &mut |_, _| {});
            }
        }
    }
}

type Deliver<'a> = &'a mut dyn FnMut(End, &[u8]);

impl Ends {
    fn send(&mut self, from: End, packet: &[u8], deliver: Deliver<'_>) {
        if packet.len() + DATA_OVERHEAD > self.message.len() {
            tracing::debug!(bytes = packet.len(), "dropped a packet that exceeds the MTU");
            return;
        }
        let tunn = match from {
            End::Host => &mut self.host,
            End::Service => &mut self.service,
        };
        if let TunnResult::WriteToNetwork(message) = tunn.encapsulate(packet, &mut self.message) {
            let length = message.len();
            self.carry(from, length, deliver);
        }
    }

    /// Passes on the message of `length` bytes and all resulting messages, until neither end has more to send.
    fn carry(&mut self, mut from: End, mut length: usize, deliver: Deliver<'_>) {
        let mut shook = false;
        for _ in 0..MESSAGES_AT_ONCE {
            shook |= self.message[0] != packet::TRANSPORT_DATA;
            if length > 0 {
                let to = from.other();
                let tunn = match to {
                    End::Host => &mut self.host,
                    End::Service => &mut self.service,
                };
                match tunn.decapsulate(None, &self.message[..length], &mut self.scratch) {
                    TunnResult::WriteToNetwork(message) => {
                        (from, length) = (to, message.len());
                        std::mem::swap(&mut self.message, &mut self.scratch);
                        continue;
                    }
                    TunnResult::WriteToTunnelV4(packet, _) => deliver(to, packet),
                    TunnResult::WriteToTunnelV6(..) | TunnResult::Done => {}
                    TunnResult::Err(error) => tracing::debug!(?error, "an error in the metadata tunnel"),
                }
            }
            // Packets can only have waited if there was a handshake.
            if !shook {
                return;
            }
            // An empty datagram returns the next packet that waited.
            if let TunnResult::WriteToNetwork(message) = self.host.decapsulate(None, &[], &mut self.message) {
                (from, length) = (End::Host, message.len());
            } else if let TunnResult::WriteToNetwork(message) = self.service.decapsulate(None, &[], &mut self.message) {
                (from, length) = (End::Service, message.len());
            } else {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn packet(from: Ipv4Addr, to: Ipv4Addr, body: &[u8]) -> Vec<u8> {
        let mut packet = vec![0u8; 20];
        packet[0] = 0x45;
        packet[2..4].copy_from_slice(&u16::try_from(20 + body.len()).unwrap().to_be_bytes());
        packet[12..16].copy_from_slice(&from.octets());
        packet[16..20].copy_from_slice(&to.octets());
        packet.extend_from_slice(body);
        packet
    }

    const GUEST: Ipv4Addr = Ipv4Addr::new(10, 77, 1, 9);

    #[test]
    fn packets_pass_both_ways_from_the_start() {
        let (to_service, mut rx) = mpsc::channel(4);
        let metadata_peer = MetadataPeer::new(1420, to_service).unwrap();
        for body in [b"first".as_slice(), b"second", b""] {
            let request = packet(GUEST, METADATA_ADDRESS, body);
            metadata_peer.pass_to_service(&request);
            assert_eq!(rx.try_recv().unwrap(), request);
            let answer = packet(METADATA_ADDRESS, GUEST, body);
            let mut out = Vec::new();
            metadata_peer.pass_from_service(&answer, &mut |packet| out.push(packet.to_vec()));
            assert_eq!(out, [answer]);
        }
    }

    #[test]
    fn service_may_send_first() {
        let (to_service, _rx) = mpsc::channel(4);
        let metadata_peer = MetadataPeer::new(1420, to_service).unwrap();
        let answer = packet(METADATA_ADDRESS, GUEST, b"x");
        let mut out = Vec::new();
        metadata_peer.pass_from_service(&answer, &mut |packet| out.push(packet.to_vec()));
        assert_eq!(out, [answer]);
    }

    #[test]
    fn service_cannot_forge_its_source() {
        let (to_service, _rx) = mpsc::channel(4);
        let metadata_peer = MetadataPeer::new(1420, to_service).unwrap();
        let forged = packet(Ipv4Addr::new(10, 77, 1, 1), GUEST, b"x");
        metadata_peer.pass_from_service(&forged, &mut |_| panic!("delivered"));
    }

    #[test]
    fn full_queue_and_oversized_packet_are_survived() {
        let (to_service, mut rx) = mpsc::channel(1);
        let metadata_peer = MetadataPeer::new(1420, to_service).unwrap();
        let request = packet(GUEST, METADATA_ADDRESS, b"x");
        metadata_peer.pass_to_service(&packet(GUEST, METADATA_ADDRESS, &[0; 3000]));
        metadata_peer.pass_to_service(&request);
        metadata_peer.pass_to_service(&request);
        assert_eq!(rx.try_recv().unwrap(), request);
        assert!(rx.try_recv().is_err());
        metadata_peer.pass_to_service(&request);
        assert_eq!(rx.try_recv().unwrap(), request);
    }
}
