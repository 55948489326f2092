//! Reads the kernel's packet filter over netlink, which takes microseconds and starts no program. Read-only. The
//! messages and attributes are those of `linux/netfilter/nf_tables.h`.

pub(crate) mod text;

use crate::NetworkError;
use nix::libc::{ENOBUFS, MSG_DONTWAIT};
use rtnetlink::{
    packet_core::{
        NLA_HEADER_SIZE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NlaBuffer,
        NlasIterator,
    },
    sys::{Socket, SocketAddr, protocols::NETLINK_NETFILTER},
};
use std::{io, time::Instant};
use tokio::{io::unix::AsyncFd, sync::watch};

/// `NFNL_SUBSYS_NFTABLES`, in the upper byte of a message's type.
const NFTABLES: u16 = 10 << 8;
const DELETE_TABLE: u16 = NFTABLES | 2;
/// `NFNLGRP_NFTABLES`, whose members hear of every change.
const CHANGES: u32 = 7;
const GET_RULE: u16 = NFTABLES | 7;
const GET_GENERATION: u16 = NFTABLES | 16;
/// The length of `struct nlmsghdr` and `struct nfgenmsg`.
const HEADERS: usize = 20;
/// The length of `struct nfgenmsg` alone.
const FAMILY: usize = 4;
/// The maximum length of one part of an answer (`NLMSG_GOODSIZE`, or the size of the reader's buffer up to 32 KiB).
const PART: usize = 64 * 1024;

#[derive(Debug, Clone, Copy)]
pub(super) enum Family {
    /// IPv4 and IPv6.
    Inet = 1,
    /// IPv4 only, as the tables of iptables.
    Ipv4 = 2,
    /// The host's own ARP.
    Arp = 3,
    /// Packets that pass a bridge.
    Bridge = 7,
    Ipv6 = 10,
}

/// The parts of a rule that we need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NftRule {
    /// Its number in its table. If a table is recreated, its rules are numbered again, in order.
    pub(super) handle: u64,
    pub(super) jumps: Vec<String>,
}

/// The number of changes made to any table in this network namespace.
pub(super) fn generation() -> io::Result<u32> {
    let mut generation = None;
    ask(GET_GENERATION, 0, 0, &[], |answer| generation = attribute(answer, 1).and_then(|id| id.try_into().ok()))?;
    generation.map(u32::from_be_bytes).ok_or_else(|| io::Error::other("the kernel did not return a generation"))
}

/// When a table was last deleted, as `nft flush ruleset` does. If the kernel cannot tell, the value never changes.
pub fn deletions() -> watch::Receiver<Instant> {
    announced(NETLINK_NETFILTER, &[CHANGES], &[DELETE_TABLE])
}

/// When the kernel last sent a message of one of these kinds to these groups of netlink.
pub(super) fn announced(protocol: isize, groups: &'static [u32], kinds: &'static [u16]) -> watch::Receiver<Instant> {
    let (heard, receiver) = watch::channel(Instant::now());
    tokio::spawn(async move {
        tokio::select! {
            Err(error) = listen(protocol, groups, kinds, &heard) => {
                tracing::warn!(%error, "could not follow the changes of the host's network");
            }
            () = heard.closed() => {}
        }
        heard.closed().await;
    });
    receiver
}

async fn listen(protocol: isize, groups: &[u32], kinds: &[u16], heard: &watch::Sender<Instant>) -> io::Result<()> {
    let mut socket = Socket::new(protocol)?;
    socket.bind_auto()?;
    groups.iter().try_for_each(|group| socket.add_membership(*group))?;
    #[expect(unsafe_code, reason = "tokio requires a guarantee that the descriptor stays valid")]
    // SAFETY: the socket is open, is owned by the `AsyncFd` from here on, and nothing closes or replaces its descriptor.
    let socket = unsafe { AsyncFd::register(socket) }?;
    let mut part = Vec::with_capacity(PART);
    loop {
        part.clear();
        let read = socket.async_io(tokio::io::Interest::READABLE, |socket| socket.recv(&mut part, MSG_DONTWAIT)).await;
        // If messages were lost, one of them may have been of these kinds.
        let mut is_wanted = read.as_ref().is_err_and(|error| error.raw_os_error() == Some(ENOBUFS));
        if !is_wanted {
            read?;
        }
        let mut rest = part.as_slice();
        while let Ok(message) = NetlinkBuffer::new_checked(rest) {
            is_wanted |= kinds.contains(&message.message_type());
            rest = rest.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        }
        if is_wanted {
            heard.send_replace(Instant::now());
        }
    }
}

/// The rules of a table; empty if there is no such table.
pub(super) fn rules(family: Family, table: &str) -> io::Result<Vec<NftRule>> {
    // A change of any table interrupts the reading, and libvirt makes many when a guest starts.
    let is_interrupted =
        |read: &io::Result<_>| read.as_ref().is_err_and(|why| why.kind() == io::ErrorKind::Interrupted);
    let whole = (0..10).map(|_| read_rules(family, table)).find(|read| !is_interrupted(read));
    whole.unwrap_or_else(|| read_rules(family, table))
}

/// The rules of the tables of one name in several families.
pub(super) fn rules_in(families: &[Family], table: &str) -> Result<Vec<NftRule>, NetworkError> {
    let tables: io::Result<Vec<_>> = families.iter().map(|family| rules(*family, table)).collect();
    Ok(tables.map_err(|source| NetworkError::Unreadable { source })?.concat())
}

fn read_rules(family: Family, table: &str) -> io::Result<Vec<NftRule>> {
    // The name with its terminating zero, padded to four bytes.
    let mut name = [table.as_bytes(), &[0]].concat();
    let length = u16::try_from(name.len().saturating_add(4)).map_err(io::Error::other)?;
    name.resize(name.len().next_multiple_of(4), 0);
    let filter = [&length.to_ne_bytes(), &1_u16.to_ne_bytes(), name.as_slice()].concat();
    let mut rules = Vec::new();
    ask(GET_RULE, NLM_F_DUMP, family as u8, &filter, |rule| {
        // Old kernels return the rules of all tables.
        if attribute(rule, 1).and_then(text).as_deref() == Some(table) {
            let handle = attribute(rule, 3).and_then(|handle| handle.try_into().ok()).map_or(0, u64::from_be_bytes);
            rules.push(NftRule { handle, jumps: attribute(rule, 4).map(jumps).unwrap_or_default() });
        }
    })?;
    Ok(rules)
}

fn jumps(expressions: &[u8]) -> Vec<String> {
    let target = |expression: NlaBuffer<&[u8]>| {
        let data = attribute(expression.value(), 2)?;
        let verdict = attribute(attribute(data, 2)?, 2)?;
        text(attribute(verdict, 2)?)
    };
    NlasIterator::new(expressions).flatten().filter_map(target).collect()
}

pub(super) fn attribute(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    let found = NlasIterator::new(attributes).flatten().find(|attribute| attribute.kind() == kind)?;
    let length = usize::from(found.length());
    found.into_inner().get(NLA_HEADER_SIZE..length)
}

fn text(value: &[u8]) -> Option<String> {
    String::from_utf8(value.strip_suffix(&[0])?.to_vec()).ok()
}

/// Sends a request to a part of netfilter, and calls `each` with the attributes of every message of the answer.
pub(super) fn ask(
    message: u16,
    flags: u16,
    family: u8,
    attributes: &[u8],
    mut each: impl FnMut(&[u8]),
) -> io::Result<()> {
    let mut socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    let length = u32::try_from(HEADERS.saturating_add(attributes.len())).map_err(io::Error::other)?;
    let mut request = Vec::new();
    request.extend(length.to_ne_bytes());
    request.extend(message.to_ne_bytes());
    request.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    // The sequence number and the port stay zero, because each socket sends only one request.
    request.extend([0; 8]);
    request.extend([family, 0, 0, 0]);
    request.extend(attributes);
    socket.send(&request, 0)?;
    loop {
        let mut part: Vec<u8> = Vec::with_capacity(PART);
        // The kernel has written its answer when `send` returns, and writes the next part when this one is read.
        socket.recv(&mut part, MSG_DONTWAIT)?;
        let mut rest = part.as_slice();
        while !rest.is_empty() {
            let answer = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
            let payload = answer.payload();
            if answer.flags() & NLM_F_DUMP_INTR != 0 {
                return Err(io::Error::new(io::ErrorKind::Interrupted, "the packet filter changed while it was read"));
            }
            match answer.message_type() {
                NLMSG_DONE => return Ok(()),
                NLMSG_ERROR => {
                    let code = payload.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
                    return if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.saturating_neg())) };
                }
                _ => each(payload.get(FAMILY..).unwrap_or_default()),
            }
            if flags & NLM_F_DUMP == 0 {
                return Ok(());
            }
            let length = usize::try_from(answer.length()).map_err(io::Error::other)?;
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const INSIDE: &str = "WAIFUD_TEST_NFTABLES";

    fn nft(script: &str) {
        assert!(Command::new("nft").arg(script).status().unwrap().success(), "{script}");
    }

    #[test]
    fn rules_and_changes_are_read_from_the_kernel() {
        if std::env::var_os(INSIDE).is_some() {
            let before = generation().unwrap();
            assert_eq!(generation().unwrap(), before);
            assert_eq!(rules(Family::Inet, "one").unwrap(), []);
            nft("table inet one { chain a { tcp dport 80 accept; }; chain b { jump a; meta mark 1 goto a; }; }
                 table inet other { chain c { accept; }; }
                 table bridge one { chain d { accept; }; }");
            assert_ne!(generation().unwrap(), before);
            let found = rules(Family::Inet, "one").unwrap();
            let jumps: Vec<_> = found.iter().map(|rule| rule.jumps.join(" ")).collect();
            assert_eq!(jumps, ["", "a", "a"]);
            assert_eq!(rules(Family::Bridge, "one").unwrap().len(), 1);
            // This does not fit into one part of an answer.
            let many: String = (1..=200).map(|port| format!("tcp dport {port} accept; ")).collect();
            nft(&format!("table inet many {{ chain a {{ {many} }}; }}"));
            assert_eq!(rules(Family::Inet, "many").unwrap().len(), 200);
            return;
        }
        let output = Command::new("unshare")
            .args(["--map-root-user", "--net"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "nftables::tests::rules_and_changes_are_read_from_the_kernel", "--nocapture"])
            .env(INSIDE, "yes")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && printed.contains("1 passed"), "{printed}{complaint}");
    }
}
