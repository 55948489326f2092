//! Limits how much of the stack's resources each source and all sources together may use.
//!
//! Its caller reports when connections open, are established and end. It decides whether there is room for another,
//! and which connection has to make room. It only keeps counts, no sockets, and the current time is an argument.
//!
//! The source address of a SYN may be forged, so half-open connections are counted separately and can only replace
//! each other. The peer of an established connection has answered from its address. When there is no room for another
//! one, the source with the most connections loses one, so that nobody can lock out the others.

use std::{
    collections::{BTreeSet, HashMap},
    net::{Ipv4Addr, SocketAddrV4},
};
use tokio::time::Instant;

/// The limits for connections. Each connection uses 40 KiB of buffers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Established connections in total: with 40 KiB each, the default allows 40 MiB if all buffers are in use.
    pub connections: usize,
    /// Connections of one source, including half-open ones. A booting guest uses one or two at a time.
    pub per_source: usize,
    /// Half-open connections in total. Beyond this, the oldest is dropped: a genuine one is half-open for a
    /// millisecond, so it would take half a million SYNs a second to replace it.
    pub half_open: usize,
    pub half_open_per_source: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { connections: 1024, per_source: 64, half_open: 512, half_open_per_source: 32 }
    }
}

/// The current number of connections.
#[derive(Debug)]
pub(super) struct Admission {
    limits: Limits,
    sources: HashMap<Ipv4Addr, Count>,
    /// Half-open connections, oldest first.
    half_open: BTreeSet<(Instant, SocketAddrV4)>,
    established: usize,
}

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    half_open: usize,
    established: usize,
}

/// The decision about a SYN.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Opening {
    Take,
    /// Accept it, after dropping this half-open connection.
    Instead(SocketAddrV4),
    /// Drop it; its sender may retry.
    Refuse,
}

/// The decision about a connection whose handshake is complete.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Establishing {
    /// Hand it over to the listener.
    Take,
    /// Hand it over, after resetting a connection of this source.
    InsteadOfOneOf(Ipv4Addr),
    Refuse,
}

impl Admission {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, sources: HashMap::new(), half_open: BTreeSet::new(), established: 0 }
    }

    /// Decides whether a SYN of `peer` may open a connection. Does not change the counts.
    pub(super) fn opening(&self, peer: SocketAddrV4) -> Opening {
        let count = self.sources.get(peer.ip()).copied().unwrap_or_default();
        let full = count.half_open >= self.limits.half_open_per_source
            || count.half_open + count.established >= self.limits.per_source;
        match self.half_open.first() {
            _ if full => Opening::Refuse,
            Some((_, oldest)) if self.half_open.len() >= self.limits.half_open => Opening::Instead(*oldest),
            _ => Opening::Take,
        }
    }

    /// Decides whether the half-open connection of `peer` may be established. Does not change the counts.
    pub(super) fn establishing(&self, peer: SocketAddrV4) -> Establishing {
        if self.established < self.limits.connections {
            return Establishing::Take;
        }
        let own = self.sources.get(peer.ip()).map_or(0, |count| count.established);
        let heaviest = self.sources.iter().max_by_key(|(source, count)| (count.established, **source));
        match heaviest {
            // The difference must be at least two; otherwise the two sources would take the place from each other in
            // turns.
            Some((source, count)) if count.established > own + 1 => Establishing::InsteadOfOneOf(*source),
            _ => Establishing::Refuse,
        }
    }

    pub(super) fn opened(&mut self, peer: SocketAddrV4, at: Instant) {
        self.sources.entry(*peer.ip()).or_default().half_open += 1;
        self.half_open.insert((at, peer));
    }

    /// Records that the connection opened `at` is now established.
    pub(super) fn established(&mut self, peer: SocketAddrV4, at: Instant) {
        self.half_open_ended(peer, at);
        self.sources.entry(*peer.ip()).or_default().established += 1;
        self.established += 1;
    }

    /// Records that the connection opened `at` ended before it was established.
    pub(super) fn half_open_ended(&mut self, peer: SocketAddrV4, at: Instant) {
        if self.half_open.remove(&(at, peer)) {
            self.take_off(*peer.ip(), |count| count.half_open -= 1);
        }
    }

    pub(super) fn established_ended(&mut self, peer: SocketAddrV4) {
        self.established -= 1;
        self.take_off(*peer.ip(), |count| count.established -= 1);
    }

    /// Sources without connections are removed, or forged addresses could fill the memory.
    fn take_off(&mut self, source: Ipv4Addr, change: impl FnOnce(&mut Count)) {
        if let Some(count) = self.sources.get_mut(&source) {
            change(count);
            if count.half_open + count.established == 0 {
                self.sources.remove(&source);
            }
        }
    }

    /// The number of established connections, half-open connections, and sources.
    #[cfg(test)]
    pub(super) fn counts(&self) -> (usize, usize, usize) {
        (self.established, self.half_open.len(), self.sources.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(source: u8, port: u16) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::new(10, 77, 0, source), port)
    }

    fn small() -> Admission {
        Admission::new(Limits { connections: 4, per_source: 4, half_open: 3, half_open_per_source: 2 })
    }

    #[tokio::test]
    async fn half_open_connections_replace_only_each_other_at_the_limit() {
        let (mut admission, at) = (small(), Instant::now());
        admission.opened(peer(1, 1), at);
        admission.opened(peer(1, 2), at);
        assert_eq!(admission.opening(peer(1, 3)), Opening::Refuse);
        assert_eq!(admission.opening(peer(2, 3)), Opening::Take);
        admission.opened(peer(2, 1), at);
        assert_eq!(admission.opening(peer(3, 1)), Opening::Instead(peer(1, 1)));
        admission.half_open_ended(peer(1, 1), at);
        admission.half_open_ended(peer(1, 2), at);
        admission.half_open_ended(peer(2, 1), at);
        assert_eq!(admission.counts(), (0, 0, 0));
    }

    #[tokio::test]
    async fn largest_source_makes_room_for_smaller_ones() {
        let (mut admission, at) = (small(), Instant::now());
        for (source, port) in [(1, 1), (1, 2), (1, 3), (2, 1)] {
            admission.opened(peer(source, port), at);
            assert_eq!(admission.establishing(peer(source, port)), Establishing::Take);
            admission.established(peer(source, port), at);
        }
        assert_eq!(admission.establishing(peer(3, 1)), Establishing::InsteadOfOneOf(*peer(1, 0).ip()));
        assert_eq!(admission.establishing(peer(2, 2)), Establishing::InsteadOfOneOf(*peer(1, 0).ip()));
        assert_eq!(admission.establishing(peer(1, 4)), Establishing::Refuse);
        admission.established_ended(peer(1, 1));
        admission.opened(peer(2, 2), at);
        admission.established(peer(2, 2), at);
        assert_eq!(admission.establishing(peer(1, 4)), Establishing::Refuse);
        for (source, port) in [(1, 2), (1, 3), (2, 1), (2, 2)] {
            admission.established_ended(peer(source, port));
        }
        assert_eq!(admission.counts(), (0, 0, 0));
    }
}
