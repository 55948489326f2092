//! Sends and receives whole frames of ARP or IPv6 on one interface.

use etherparse::{LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use nix::{ifaddrs::getifaddrs, libc, sys::socket::bind};
use socket2::{Domain, SockFilter, Socket, Type};
use std::{
    io,
    net::{Ipv6Addr, UdpSocket},
    os::fd::AsRawFd as _,
};
use waifud_model::vm::Mac;

/// A card and an address: the sender or the receiver of a frame.
pub(crate) type End = (Mac, Ipv6Addr);

pub(crate) const ALL_NODES: End = group(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1));

/// Types of ICMPv6 (RFC 4861).
const ROUTER_SOLICITATION: u8 = 133;
pub(crate) const ROUTER_ADVERTISEMENT: u8 = 134;
pub(crate) const NEIGHBOUR_SOLICITATION: u8 = 135;
pub(crate) const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// It shows that no router has passed the packet on.
const HOPS: u8 = 255;
const DHCP_CLIENT: u16 = 546;
const DHCP_SERVER: u16 = 547;

/// Keeps the frames of IPv6 whose destination begins with fe or ff: those for the link. Otherwise the socket would get all traffic.
const FOR_THE_LINK: [SockFilter; 4] = [
    SockFilter::new((libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16, 0, 0, 38),
    SockFilter::new((libc::BPF_JMP | libc::BPF_JGE) as u16, 0, 1, 0xfe),
    SockFilter::new(libc::BPF_RET as u16, 0, 0, u32::MAX),
    SockFilter::new(libc::BPF_RET as u16, 0, 0, 0),
];

/// Returns a socket for frames, and the interface's address. The socket has the type of one for UDP, whose methods fit.
pub(crate) fn open(interface: &str, is_ipv6: bool) -> io::Result<(UdpSocket, Mac)> {
    let mut own = getifaddrs()?.filter(|found| found.interface_name == interface);
    let address = own.find_map(|found| found.address?.as_link_addr().copied()).ok_or(io::ErrorKind::NotFound)?;
    let protocol = if is_ipv6 { libc::ETH_P_IPV6 } else { libc::ETH_P_ARP } as u16;
    let socket = Socket::new(Domain::PACKET, Type::RAW, Some(i32::from(protocol.to_be()).into()))?;
    if is_ipv6 {
        socket.attach_filter(&FOR_THE_LINK)?;
    }
    bind(socket.as_raw_fd(), &address)?;
    Ok((socket.into(), Mac(address.addr().ok_or(io::ErrorKind::NotFound)?)))
}

/// The receiver of a multicast address (RFC 2464, 7).
pub(crate) const fn group(address: Ipv6Addr) -> End {
    let [.., a, b, c, d] = address.octets();
    (Mac([0x33, 0x33, a, b, c, d]), address)
}

/// `head` are the four bytes after the checksum.
pub(crate) fn icmp(from: End, to: End, kind: u8, head: [u8; 4], body: &[&[u8]]) -> io::Result<Vec<u8>> {
    let (builder, mut frame) = (PacketBuilder::ethernet2(from.0.0, to.0.0), Vec::new());
    let builder = builder.ipv6(from.1.octets(), to.1.octets(), HOPS).icmpv6_raw(kind, 0, head);
    builder.write(&mut frame, &body.concat()).map(|()| frame).map_err(io::Error::other)
}

pub(crate) fn dhcp_answer(from: End, to: End, message: &[u8]) -> io::Result<Vec<u8>> {
    let (builder, mut frame) = (PacketBuilder::ethernet2(from.0.0, to.0.0), Vec::new());
    let builder = builder.ipv6(from.1.octets(), to.1.octets(), HOPS).udp(DHCP_SERVER, DHCP_CLIENT);
    builder.write(&mut frame, message).map(|()| frame).map_err(io::Error::other)
}

#[derive(Debug)]
pub(crate) enum Message<'a> {
    AsksForRouter,
    /// The sender says that it has this address.
    Has(Ipv6Addr),
    Dhcp(&'a [u8]),
}

/// The sender of a frame of IPv6, and what it says.
pub(crate) fn read(frame: &[u8]) -> Option<(End, Message<'_>)> {
    let SlicedPacket { link: Some(LinkSlice::Ethernet2(link)), net: Some(NetSlice::Ipv6(ip)), transport, .. } =
        SlicedPacket::from_ethernet(frame).ok()?
    else {
        return None;
    };
    let message = match transport? {
        TransportSlice::Icmpv6(icmp) if icmp.type_u8() == ROUTER_SOLICITATION => Message::AsksForRouter,
        TransportSlice::Icmpv6(icmp) if icmp.type_u8() == NEIGHBOUR_ADVERTISEMENT => {
            Message::Has((*icmp.payload().first_chunk::<16>()?).into())
        }
        TransportSlice::Udp(udp) if udp.destination_port() == DHCP_SERVER => Message::Dhcp(udp.payload()),
        _ => return None,
    };
    Some(((Mac(link.source()), ip.header().source_addr()), message))
}
