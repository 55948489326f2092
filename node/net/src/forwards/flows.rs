//! Ends the connections that the kernel would go on translating by rules that are gone.
//!
//! The kernel remembers each translation while packets keep coming. Without this, a DNS or VPN client would stay with a
//! stopped VM, a deleted forward would stay open, and a guest would go on sending from an address that it has lost. The
//! attributes are those of `linux/netfilter/nfnetlink_conntrack.h`.

use super::{Entry, Interfaces, MARK, SENT, Table};
use crate::nftables::{Family, ask, attribute};
use nix::libc::{IPPROTO_TCP, IPPROTO_UDP};
use rtnetlink::packet_core::{NLA_F_NESTED, NLA_HEADER_SIZE, NLM_F_ACK, NLM_F_DUMP};
use std::{io, net::IpAddr};
use waifud_model::{forward::Protocol, untagged::ip_address};

/// `NFNL_SUBSYS_CTNETLINK`, in the upper byte of a message's type.
const CONNTRACK: u16 = 1 << 8;
const GET: u16 = CONNTRACK | 1;
const DELETE: u16 = CONNTRACK | 2;
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const CONNECTION_MARK: u16 = 8;

/// One direction of a connection. Protocols without ports have zeros.
#[derive(Debug, Clone, Copy)]
struct Direction {
    protocol: Option<Protocol>,
    from: (IpAddr, u16),
    to: (IpAddr, u16),
}

pub(super) fn end_outdated(table: &Table, host: &Interfaces) -> io::Result<()> {
    let mut outdated = Vec::new();
    // Zero asks for all families.
    ask(GET, NLM_F_DUMP, 0, &[], |flow| {
        let mark = attribute(flow, CONNECTION_MARK).and_then(|mark| mark.try_into().ok()).map_or(0, u32::from_be_bytes);
        if let [Some(original), Some(reply)] = [ORIGINAL, REPLY].map(|kind| attribute(flow, kind))
            && let [Some(sent), Some(answered)] = [original, reply].map(direction)
            && (is_outdated(table, sent, answered, mark & MARK != 0)
                || has_wrong_source(table, host, sent, answered, mark))
        {
            outdated.push((if sent.to.0.is_ipv4() { Family::Ipv4 } else { Family::Ipv6 }, original.to_vec()));
        }
    })?;
    for (family, original) in outdated {
        let length = u16::try_from(original.len() + NLA_HEADER_SIZE).map_err(io::Error::other)?;
        let request = [&length.to_ne_bytes(), &(ORIGINAL | NLA_F_NESTED).to_ne_bytes(), &original[..]].concat();
        match ask(DELETE, NLM_F_ACK, family as u8, &request, |_| ()) {
            // It has ended meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            deleted => deleted?,
        }
    }
    Ok(())
}

fn direction(tuple: &[u8]) -> Option<Direction> {
    let (addresses, ports) = (attribute(tuple, 1)?, attribute(tuple, 2)?);
    // The attributes for IPv6 follow the two for IPv4.
    let address = |kind| ip_address(attribute(addresses, kind).or(attribute(addresses, kind + 2))?);
    let port = |kind| attribute(ports, kind).and_then(|port| port.try_into().ok()).map_or(0, u16::from_be_bytes);
    let protocol = match i32::from(*attribute(ports, 1)?.first()?) {
        IPPROTO_TCP => Some(Protocol::Tcp),
        IPPROTO_UDP => Some(Protocol::Udp),
        _ => None,
    };
    Some(Direction { protocol, from: (address(1)?, port(2)), to: (address(2)?, port(3)) })
}

/// A connection of TCP stays with a VM that gets no new ones.
fn is_outdated(table: &Table, sent: Direction, answered: Direction, is_forwarded: bool) -> bool {
    let (guest, guest_port) = answered.from;
    let (address, port) = sent.to;
    let is_tcp = sent.protocol == Some(Protocol::Tcp);
    if is_tcp && !is_forwarded {
        return false;
    }
    let entry = table.entries.iter().find(|entry| {
        let forward = &entry.forward;
        let has_port =
            forward.ports.is_none_or(|ports| Some(ports.protocol) == sent.protocol && ports.outer.contains(port));
        has_port && (forward.at == Some(address) || (forward.opens(address) && table.hosts.contains(&address)))
    });
    let Some(entry) = entry else { return is_forwarded };
    let Some(guest) = table.guest(guest) else { return true };
    // The guest has moved away, and the connection still has the client's own address.
    if entry.elsewhere.contains(&guest) && table.guest(answered.to.0).is_none() {
        return true;
    }
    let is_chosen =
        if is_tcp { entry.members.contains(&guest) } else { entry.receivers(address.is_ipv6()).contains(&guest) };
    let wanted_port = entry.forward.ports.map_or(port, |ports| port - ports.outer.first + ports.inner.first);
    !(is_chosen && guest_port == wanted_port && entry.forward.admits(sent.from.0))
}

/// Whether a connection that a guest has begun has a floating address that it must not have, or lacks one. A connection of TCP
/// cannot change its address, so it keeps one that works.
fn has_wrong_source(table: &Table, host: &Interfaces, sent: Direction, answered: Direction, mark: u32) -> bool {
    let (guest, port) = sent.from;
    let (peer, _) = sent.to;
    let is_tcp = sent.protocol == Some(Protocol::Tcp);
    // The source that a forward gives it. Without ports, the kernel chooses one.
    let source = |entry: &Entry| {
        let at =
            entry.forward.at.filter(|at| at.is_ipv4() == peer.is_ipv4() && (is_tcp || entry.interface.is_some()))?;
        table.guest(guest).filter(|guest| entry.members.contains(guest))?;
        let Some(ports) = entry.forward.ports else { return Some((at, answered.to.1)) };
        let applies = Some(ports.protocol) == sent.protocol && ports.inner.contains(port);
        let applies = applies && (is_tcp || (entry.answers_udp() && entry.forward.admits(peer)));
        applies.then(|| (at, port - ports.inner.first + ports.outer.first))
    };
    if mark & SENT != 0 {
        return !table.entries.iter().any(|entry| source(entry) == Some(answered.to));
    }
    if is_tcp || mark & MARK != 0 || table.guest(peer).is_some() {
        return false;
    }
    let leaves_through = |entry: &Entry| {
        let mut own = host.own.iter().filter(|own| Some(&own.interface) == entry.interface.as_ref());
        // 0.4 has translated it without a mark.
        entry.forward.at == Some(answered.to.0)
            || own.any(|own| own.address.addr() == answered.to.0 || own.address.contains(&peer))
    };
    table.entries.iter().any(|entry| source(entry).is_some() && leaves_through(entry))
}
