//! Reads what decides which addresses are closed to guests: this machine's own addresses, and its guests' open connections.

use crate::{
    addresses::{is_routed, on_interfaces},
    nftables::{Family, announced, ask, attribute},
};
use nix::libc::{IPPROTO_TCP, IPPROTO_UDP, RTM_DELADDR, RTM_NEWADDR, RTNLGRP_IPV4_IFADDR, RTNLGRP_IPV6_IFADDR};
use rtnetlink::{packet_core::NLM_F_DUMP, sys::protocols::NETLINK_ROUTE};
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr},
    time::Instant,
};
use tokio::sync::watch;
use waifud_model::{firewall::Knock, forward::Protocol};

/// The message and the attributes are those of `linux/netfilter/nfnetlink_conntrack.h`.
const GET_CONNECTIONS: u16 = 1 << 8 | 1;
const ORIGINAL: u16 = 1;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
/// Bits of the status: both ends have sent, and the destination was translated.
const ASSURED: u32 = 1 << 2;
const FORWARDED: u32 = 1 << 5;
const TCP_ESTABLISHED: u8 = 3;

/// Those of all interfaces: Linux answers for each at any other one, even if it has no link.
pub fn own_addresses() -> io::Result<BTreeSet<IpAddr>> {
    Ok(on_interfaces()?.map(|(_, ip)| ip).filter(|ip| is_routed(*ip)).collect())
}

/// When an address was last added or removed.
pub fn address_changes() -> watch::Receiver<Instant> {
    announced(NETLINK_ROUTE, &[RTNLGRP_IPV4_IFADDR, RTNLGRP_IPV6_IFADDR], &[RTM_NEWADDR, RTM_DELADDR])
}

/// The source, destination and port of each open connection, except those through a forward. It blocks.
pub fn connections() -> io::Result<Vec<(Ipv4Addr, Ipv4Addr, Knock)>> {
    let mut found = Vec::new();
    ask(GET_CONNECTIONS, NLM_F_DUMP, Family::Ipv4 as u8, &[], |flow| found.extend(open_connection(flow)))?;
    Ok(found)
}

fn open_connection(flow: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr, Knock)> {
    let status = u32::from_be_bytes(attribute(flow, STATUS)?.try_into().ok()?);
    let original = attribute(flow, ORIGINAL)?;
    let (addresses, ports) = (attribute(original, 1)?, attribute(original, 2)?);
    let tcp_state = || attribute(attribute(attribute(flow, PROTOCOL_INFO)?, 1)?, 1)?.first().copied();
    let protocol = match i32::from(*attribute(ports, 1)?.first()?) {
        _ if status & (ASSURED | FORWARDED) != ASSURED => return None,
        IPPROTO_TCP if tcp_state() == Some(TCP_ESTABLISHED) => Protocol::Tcp,
        IPPROTO_UDP => Protocol::Udp,
        _ => return None,
    };
    let address = |kind| <[u8; 4]>::try_from(attribute(addresses, kind)?).ok().map(Ipv4Addr::from);
    let port = u16::from_be_bytes(attribute(ports, 3)?.try_into().ok()?);
    Some((address(1)?, address(2)?, Knock::Port(port, protocol)))
}
