//! The mesh's UDP socket, which sends and receives datagrams in batches.
//!
//! One socket serves both address families (only IPv4 if the host has no IPv6). One call sends up to 64 datagrams of
//! one size to one destination (UDP segmentation offload), and receives them in the same way. IPv4-mapped addresses
//! are only used inside this file.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::sys::socket::{setsockopt, sockopt};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The size of the socket's buffers, the same as in wireguard-go. The default of 208 KiB holds only three batches.
const SOCKET_BUFFER: usize = 7 << 20;

/// The maximum size of one batch: the largest UDP payload over IPv4.
const BATCH_BYTES: usize = 65_507;

/// How many batches one call receives. Each may be 64 KiB; with more, the first would leave the CPU cache before it
/// is decrypted.
const RECEIVE: usize = 4;

pub(super) struct Udp {
    socket: UdpSocket,
    state: UdpSocketState,
    /// Whether the socket is bound to `[::]`, so that IPv4 addresses must be mapped.
    dual: bool,
}

impl Udp {
    /// Must be called on the runtime that receives.
    pub(super) fn bind(port: u16) -> io::Result<Self> {
        let (socket, dual) = match std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port)) {
            Ok(socket) => (socket, true),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            // This host has no IPv6.
            Err(_) => (std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?, false),
        };
        let state = UdpSocketState::new((&socket).into())?;
        // quinn forbids fragmentation because it discovers the path's MTU itself. WireGuard does not: on a network
        // that carries less than 1,500 bytes, fragments are slow, but without them nothing would arrive.
        set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::DONT)?;
        for forced in [
            setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER),
            setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER),
        ] {
            if let Err(error) = forced {
                tracing::debug!(%error, "could not enlarge the buffers of the mesh's socket");
            }
        }
        Ok(Self { socket: UdpSocket::from_std(socket)?, state, dual })
    }

    pub(super) fn port(&self) -> io::Result<u16> {
        Ok(self.socket.local_addr()?.port())
    }

    fn outer(&self, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.dual => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
            _ => address,
        }
    }

    /// Sends one datagram without waiting, or drops it: for handshakes, which are repeated anyway.
    pub(super) fn send_now(&self, datagram: &[u8], destination: SocketAddr) {
        let transmit = Transmit {
            destination: self.outer(destination),
            ecn: None,
            contents: datagram,
            segment_size: None,
            src_ip: None,
        };
        // Do not ask the runtime whether the socket is writable: a new socket, on which the first handshakes are
        // sent, counts as not writable until the runtime has polled it, and the next attempt would be five seconds
        // later.
        if let Err(error) = self.state.try_send((&self.socket).into(), &transmit) {
            tracing::debug!(%destination, %error, "could not send a message");
        }
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_io(Interest::WRITABLE, || self.state.try_send((&self.socket).into(), transmit))
    }

    async fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        loop {
            match self.try_send(transmit) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.socket.writable().await?,
                other => return other,
            }
        }
    }

    /// Waits until [`Self::receive`] may return something.
    pub(super) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Receives available datagrams, without waiting.
    pub(super) fn receive(&self, received: &mut Received) -> io::Result<()> {
        received.filled = 0;
        let Received { buffers, meta, filled } = received;
        let mut slices = buffers.each_mut().map(|buffer| IoSliceMut::new(buffer));
        *filled =
            self.socket.try_io(Interest::READABLE, || self.state.recv((&self.socket).into(), &mut slices, meta))?;
        Ok(())
    }
}

pub(super) struct Received {
    buffers: [Vec<u8>; RECEIVE],
    meta: [RecvMeta; RECEIVE],
    filled: usize,
}

impl Received {
    pub(super) fn new() -> Self {
        Self {
            buffers: std::array::from_fn(|_| vec![0; usize::from(u16::MAX)]),
            meta: [RecvMeta::default(); RECEIVE],
            filled: 0,
        }
    }

    /// The batches, each with its sender, its bytes, and the length of each datagram (the last may be shorter).
    pub(super) fn batches(&self) -> impl Iterator<Item = (SocketAddr, &[u8], usize)> {
        self.meta[..self.filled].iter().zip(&self.buffers).map(|(meta, buffer)| {
            let from = SocketAddr::new(meta.addr.ip().to_canonical(), meta.addr.port());
            (from, &buffer[..meta.len], meta.stride.max(1))
        })
    }
}

/// Datagrams of one size to one destination that will be sent together. The last one may be shorter.
pub(super) struct Batch {
    bytes: Vec<u8>,
    used: usize,
    segment: usize,
    count: usize,
    destination: Option<SocketAddr>,
    closed: bool,
}

impl Batch {
    pub(super) fn new() -> Self {
        Self {
            bytes: vec![0; BATCH_BYTES + usize::from(u16::MAX)],
            used: 0,
            segment: 0,
            count: 0,
            destination: None,
            closed: false,
        }
    }

    /// Whether a datagram of `length` bytes to `destination` fits into this batch.
    pub(super) fn fits(&self, udp: &Udp, destination: SocketAddr, length: usize) -> bool {
        match self.destination {
            None => true,
            Some(before) => {
                before == destination
                    && !self.closed
                    && length <= self.segment
                    && self.used + length <= BATCH_BYTES
                    && self.count < udp.state.max_gso_segments()
            }
        }
    }

    /// The buffer for the next datagram.
    pub(super) fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[self.used..]
    }

    /// Adds the `length` bytes that were written to [`Self::room`].
    pub(super) fn push(&mut self, destination: SocketAddr, length: usize) {
        if self.destination.is_none() {
            self.destination = Some(destination);
            self.segment = length;
        }
        self.closed |= length < self.segment;
        self.used += length;
        self.count += 1;
    }

    /// Sends the batch, and waits if the socket is full. Datagrams that cannot be sent are lost, as on any network.
    pub(super) async fn flush(&mut self, udp: &Udp) {
        let Some(destination) = self.destination.take() else {
            return;
        };
        let contents = &self.bytes[..self.used];
        let mut transmit = Transmit {
            destination: udp.outer(destination),
            ecn: None,
            contents,
            segment_size: (self.count > 1).then_some(self.segment),
            src_ip: None,
        };
        let mut sent = udp.send(&transmit).await;
        if sent.is_err() && self.count > 1 {
            // The network card does not support batches, or the path's MTU is smaller than a segment.
            transmit.segment_size = None;
            for datagram in contents.chunks(self.segment) {
                transmit.contents = datagram;
                sent = udp.send(&transmit).await;
            }
        }
        if let Err(error) = sent {
            tracing::debug!(%destination, %error, "could not send datagrams");
        }
        (self.used, self.segment, self.count, self.closed) = (0, 0, 0, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn receive(udp: &Udp, received: &mut Received) -> Vec<(SocketAddr, Vec<u8>)> {
        loop {
            udp.readable().await.unwrap();
            match udp.receive(received) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => panic!("{error}"),
            }
        }
        received
            .batches()
            .flat_map(|(from, bytes, stride)| bytes.chunks(stride).map(move |datagram| (from, datagram.to_vec())))
            .collect()
    }

    #[tokio::test]
    async fn batch_arrives_as_separate_datagrams() {
        let (a, b) = (Udp::bind(0).unwrap(), Udp::bind(0).unwrap());
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, b.port().unwrap()));
        let mut batch = Batch::new();
        let sent: Vec<Vec<u8>> = (0..10u8).map(|n| vec![n; if n == 9 { 70 } else { 100 }]).collect();
        for datagram in &sent {
            assert!(batch.fits(&a, to, datagram.len()));
            batch.room()[..datagram.len()].copy_from_slice(datagram);
            batch.push(to, datagram.len());
        }
        assert!(!batch.fits(&a, to, 70), "a shorter datagram closes the batch");
        batch.flush(&a).await;
        assert!(batch.fits(&a, to, 1400), "empty again");
        let mut received = Received::new();
        let mut got = Vec::new();
        while got.len() < sent.len() {
            got.extend(receive(&b, &mut received).await);
        }
        let from = SocketAddr::from((Ipv4Addr::LOCALHOST, a.port().unwrap()));
        assert_eq!(got, sent.into_iter().map(|datagram| (from, datagram)).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn batch_has_one_destination_and_one_size() {
        let udp = Udp::bind(0).unwrap();
        let (one, other) = (SocketAddr::from(([127, 0, 0, 1], 1)), SocketAddr::from(([127, 0, 0, 1], 2)));
        let mut batch = Batch::new();
        batch.push(one, 100);
        assert!(batch.fits(&udp, one, 100));
        assert!(!batch.fits(&udp, other, 100));
        assert!(!batch.fits(&udp, one, 101));
    }

    #[tokio::test]
    async fn port_in_use_is_reported() {
        let first = Udp::bind(0).unwrap();
        let again = Udp::bind(first.port().unwrap());
        assert_eq!(again.err().map(|error| error.kind()), Some(io::ErrorKind::AddrInUse));
    }

    #[tokio::test]
    async fn message_is_sent_on_a_new_socket() {
        let peer = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        peer.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
        Udp::bind(0).unwrap().send_now(b"hello", peer.local_addr().unwrap());
        let mut heard = [0; 16];
        let (length, _) = peer.recv_from(&mut heard).unwrap();
        assert_eq!(&heard[..length], b"hello");
    }
}
