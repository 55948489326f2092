//! The phases of a connection in the driver's table, and their timeouts.
//!
//! ```text
//!   SYN ──> half-open ──(handshake complete: handed over)──> open ──(stream dropped)──> lingering ──> gone
//!               │ 3 s, RST, or pushed out                      │ stalled 30 s: reset       │ both ends closed, or 30 s: reset
//!               └──> gone, without a word                      └──> as if it had ended     └──> gone
//! ```
//!
//! It reads the socket's state and decides what to do, but must not move packets.

use super::connection::Connection;
use smoltcp::socket::tcp::State;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The timeout of the handshake. A genuine peer answers a SYN-ACK within a millisecond, or within a second if it was
/// lost.
const HALF_OPEN: Duration = Duration::from_secs(3);
/// How long a closed connection may take to send its last bytes.
const LINGER: Duration = Duration::from_secs(30);
/// How long a peer may accept none of the data that waits for it. TCP itself would keep a connection with a closed
/// window forever.
const STALL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) connection: Arc<Connection>,
    pub(super) phase: Phase,
    /// When this phase began.
    pub(super) since: Instant,
    /// The amount of data that the peer has not acknowledged, and when it last changed.
    pub(super) unsent: (usize, Instant),
    pub(super) wake_at: Option<Instant>,
    pub(super) held_up: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    HalfOpen,
    Open,
    Lingering,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Keep,
    Establish,
    Linger,
    Remove,
    /// Send a RST, then remove the connection.
    Reset,
}

impl Entry {
    /// A connection whose SYN has just arrived.
    pub(super) fn new(connection: Connection, now: Instant) -> Self {
        Self {
            connection: Arc::new(connection),
            phase: Phase::HalfOpen,
            since: now,
            unsent: (0, now),
            wake_at: None,
            held_up: false,
        }
    }

    /// Whether neither end will send anything more.
    pub(super) fn is_over(&self) -> bool {
        matches!(self.connection.lock().tcp().state(), State::Closed | State::TimeWait)
    }

    /// Decides what to do with the connection now.
    ///
    /// A connection in TIME-WAIT is removed as soon as its stream is dropped: there is only one link between us and a
    /// guest, so packets do not arrive late, and a guest whose last ACK was lost gets a RST after all its data.
    /// Keeping such connections for the usual time would limit a guest to a few connections a second.
    pub(super) fn judge(&mut self, now: Instant) -> Verdict {
        let mut socket = self.connection.lock();
        let (state, unsent) = (socket.tcp().state(), socket.tcp().send_queue());
        drop(socket);
        if unsent != self.unsent.0 {
            self.unsent = (unsent, now);
        }
        let over = matches!(state, State::Closed | State::TimeWait);
        match self.phase {
            // A RST returns a listening socket to the state `Listen`.
            Phase::HalfOpen if matches!(state, State::Closed | State::Listen) => Verdict::Remove,
            // Send no RST, because that address has never answered.
            Phase::HalfOpen if now >= self.since + HALF_OPEN => Verdict::Remove,
            Phase::HalfOpen if state == State::SynReceived => Verdict::Keep,
            Phase::HalfOpen => Verdict::Establish,
            Phase::Open if self.connection.is_released() && over => Verdict::Remove,
            Phase::Open if unsent > 0 && now >= self.unsent.1 + STALL => Verdict::Reset,
            Phase::Open if self.connection.is_released() => Verdict::Linger,
            Phase::Lingering if over => Verdict::Remove,
            Phase::Lingering if now >= self.since + LINGER => Verdict::Reset,
            Phase::Open | Phase::Lingering => Verdict::Keep,
        }
    }

    /// When the connection must be checked, in addition to smoltcp's own timers.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::HalfOpen => Some(self.since + HALF_OPEN),
            Phase::Open => (self.unsent.0 > 0).then(|| self.unsent.1 + STALL),
            Phase::Lingering => Some(self.since + LINGER),
        }
    }
}
