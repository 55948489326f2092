//! Classifies a packet before any resources are used for it: which connection it belongs to, and whether it opens a
//! new one.
//!
//! Everything except whole TCP segments to the service's own address and port is dropped without a reply. This module
//! must not store anything, or trust any length field.

use smoltcp::wire::{IpAddress, IpProtocol, Ipv4Packet, TcpPacket};
use std::net::{Ipv4Addr, SocketAddrV4};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    /// The source in its header, which is the key of its connection.
    pub(super) peer: SocketAddrV4,
    /// Whether it is a SYN without other flags, which opens a new connection.
    pub(super) opens: bool,
}

/// Parses a packet; none if it is not for `local`, or cannot be answered.
///
/// Fragments are dropped: hosts do not normally fragment TCP segments. IP options are ignored. Checksums are verified
/// only for SYNs, because smoltcp verifies those of segments that have a socket.
pub(super) fn read(packet: &[u8], local: SocketAddrV4) -> Option<Segment> {
    let ip = Ipv4Packet::new_checked(packet).ok()?;
    let for_us = ip.version() == 4 && ip.next_header() == IpProtocol::Tcp && ip.dst_addr() == *local.ip();
    if !for_us || ip.more_frags() || ip.frag_offset() != 0 || !answerable(ip.src_addr(), local) {
        return None;
    }
    let tcp = TcpPacket::new_checked(ip.payload()).ok()?;
    if tcp.dst_port() != local.port() || tcp.src_port() == 0 {
        return None;
    }
    let opens = tcp.syn() && !tcp.ack() && !tcp.rst() && !tcp.fin();
    let (from, to) = (IpAddress::Ipv4(ip.src_addr()), IpAddress::Ipv4(ip.dst_addr()));
    if opens && !(ip.verify_checksum() && tcp.verify_checksum(&from, &to)) {
        return None;
    }
    Some(Segment { peer: SocketAddrV4::new(ip.src_addr(), tcp.src_port()), opens })
}

/// Whether a reply to this address makes sense. Our own address is excluded, or we would send packets to ourselves.
fn answerable(source: Ipv4Addr, local: SocketAddrV4) -> bool {
    let invalid = source.is_unspecified() || source.is_multicast() || source.is_broadcast() || source.is_loopback();
    !invalid && source != *local.ip()
}
