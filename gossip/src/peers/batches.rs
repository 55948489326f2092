//! Joins quinn's batches of packets before they are sent.
//!
//! quinn gives the kernel ten packets in a call, although it takes 64 KiB. Each call passes the routes and firewalls of both hosts,
//! and wakes the receiver.

use quinn::udp::{EcnCodepoint, Transmit};
use std::{
    io,
    net::{IpAddr, SocketAddr},
};

/// After fewer packets than this, a connection has nothing more to send.
const FULL: usize = 10;
/// quinn's packets have at most 1,452 bytes, so these fit into one call.
const JOINED: usize = 4 * FULL;

/// What all packets of one call have in common.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Route {
    destination: SocketAddr,
    src_ip: Option<IpAddr>,
    ecn: Option<EcnCodepoint>,
    size: usize,
}

/// Packets that wait for more.
#[derive(Debug, Default)]
pub(super) struct Batch(Option<(Route, Vec<u8>)>);

impl Batch {
    pub(super) fn wants_more(&self) -> bool {
        self.0.as_ref().is_some_and(|(route, packets)| packets.len() < JOINED * route.size)
    }

    /// Keeps a full batch, and sends all else at once, in order. After an error, `transmit` was not taken.
    pub(super) fn add(
        &mut self,
        transmit: &Transmit<'_>,
        send: impl Fn(&Transmit<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let &Transmit { destination, src_ip, ecn, segment_size, contents } = transmit;
        let route = segment_size.filter(|size| contents.len() == FULL * size).map(|size| Route {
            destination,
            src_ip,
            ecn,
            size,
        });
        if !self.wants_more() || route != self.0.as_ref().map(|(route, _)| *route) {
            self.flush(&send)?;
        }
        let Some(route) = route else { return send(transmit) };
        self.0.get_or_insert_with(|| (route, Vec::with_capacity(JOINED * route.size))).1.extend_from_slice(contents);
        Ok(())
    }

    /// The packets stay only if the socket is full.
    pub(super) fn flush(&mut self, send: impl Fn(&Transmit<'_>) -> io::Result<()>) -> io::Result<()> {
        let Some((Route { destination, src_ip, ecn, size }, ref contents)) = self.0 else { return Ok(()) };
        let sent = send(&Transmit { destination, src_ip, ecn, segment_size: Some(size), contents });
        if !sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.0 = None;
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    /// Each byte is a packet.
    fn to(port: u16, contents: &[u8]) -> Transmit<'_> {
        Transmit {
            destination: ([127, 0, 0, 1], port).into(),
            ecn: None,
            contents,
            segment_size: Some(1),
            src_ip: None,
        }
    }

    #[test]
    fn only_full_batches_for_one_peer_are_joined() {
        let (mut batch, calls) = (Batch::default(), RefCell::new(Vec::new()));
        let send = |transmit: &Transmit<'_>| {
            calls.borrow_mut().push((transmit.destination.port(), transmit.contents.len()));
            Ok(())
        };
        for (port, packets) in [(1, FULL); 5].into_iter().chain([(2, FULL), (2, 3), (2, FULL)]) {
            batch.add(&to(port, &vec![0; packets]), send).unwrap();
        }
        batch.flush(send).unwrap();
        assert_eq!(calls.take(), [(1, JOINED), (1, FULL), (2, FULL), (2, 3), (2, FULL)]);
    }

    #[test]
    fn full_socket_loses_and_repeats_nothing() {
        let (mut batch, sent) = (Batch::default(), RefCell::new(Vec::new()));
        let full = |_: &Transmit<'_>| Err(io::ErrorKind::WouldBlock.into());
        batch.add(&to(1, &[1; FULL]), full).unwrap();
        batch.flush(full).unwrap_err();
        batch.add(&to(1, &[2]), full).unwrap_err();
        batch.add(&to(1, &[2]), |transmit| io::Write::write_all(&mut *sent.borrow_mut(), transmit.contents)).unwrap();
        assert_eq!(sent.take(), [&[1; FULL][..], &[2]].concat());
    }
}
