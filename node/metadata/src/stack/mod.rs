//! A TCP stack for one service in this process: it takes raw IPv4 packets, and returns accepted connections.
//!
//! ```text
//!   packets ──> segment ──> admission ──> driver ──> smoltcp socket ──> Listener ──> Stream
//!            only TCP to    a SYN needs   one task,   one for each
//!            our end        room          all timers  remote end
//!   packets <───────────── device <───────────────── <─────────────────────────────── Stream
//! ```
//!
//! Every connection has its own socket, which is found by the remote address and port before smoltcp sees the packet.
//! So a duplicate SYN can only reach the socket that it opened, packets are never offered to another peer's socket,
//! and the cost of a packet does not depend on the number of connections. The remote address is read from the
//! *accepted socket*.
//!
//! [`Limits`] bounds all resources that a sender can use. Nothing here depends on HTTP, WireGuard or guests.

mod admission;
mod connection;
mod device;
mod driver;
mod entry;
mod listener;
mod segment;
mod stream;
#[cfg(test)]
pub(crate) mod tests;

use std::net::SocketAddrV4;
use tokio::sync::mpsc;

pub use admission::Limits;
pub use listener::{Listener, Peer};
pub use stream::{Reach, Stream};

/// The maximum size of sent IP packets, in bytes: what WireGuard leaves of an Ethernet frame, and the MTU of the
/// guests' bridge. The segment size announced to peers follows from it.
pub const MTU: usize = 1420;

#[derive(Debug)]
pub struct Stack;

impl Stack {
    /// Starts the stack's task on this runtime, and returns the listener for connections to `local`.
    ///
    /// `rx` and `tx` carry whole IPv4 packets. The stack never waits for `tx` before it reads from `rx`: while `tx`
    /// is full, it keeps data in its sockets and drops incoming packets, as any router does.
    ///
    /// The task ends when `rx` or `tx` is closed, or when the listener and all its streams are dropped. Open
    /// connections then fail; a new stack does not know them and replies with RST.
    pub fn start<P>(rx: mpsc::Receiver<P>, tx: mpsc::Sender<P>, local: SocketAddrV4, limits: Limits) -> Listener
    where
        P: AsRef<[u8]> + From<Vec<u8>> + Send + 'static,
    {
        // There is room for all allowed connections, so that handing one over never has to wait.
        let (accepted, listener) = mpsc::channel(limits.connections.max(1));
        tokio::spawn(driver::Driver::new(tx, accepted, local, limits).run(rx));
        Listener::new(listener, local)
    }
}
