//! One connection: its smoltcp socket, and how its stream notifies the driver.
//!
//! The stream (which reads and writes the socket's buffers) and the driver (which moves its packets) share the
//! socket; each holds the lock only while it copies data, and never across an await.

use parking_lot::{Mutex, MutexGuard};
use smoltcp::{
    iface::{SocketHandle, SocketSet},
    socket::tcp,
    time::Duration,
};
use std::{
    net::SocketAddrV4,
    sync::atomic::{AtomicBool, Ordering},
};
use tokio::sync::Notify;

/// The size of the receive buffer. Requests have a few hundred bytes, and their headers are limited to twice this
/// size; more data waits at the sender.
pub(super) const RECEIVE_BUFFER: usize = 8 * 1024;

/// The size of the send buffer, for data that is not acknowledged yet. A round trip to a guest takes some 0.2 ms, so
/// this allows 160 MB/s for each connection.
const SEND_BUFFER: usize = 32 * 1024;

/// A peer that sends nothing for this long is considered gone, for example a guest that was switched off.
const SILENCE: Duration = Duration::from_secs(30);

/// A connection, shared by its stream and the driver.
#[derive(Debug)]
pub(super) struct Connection {
    /// The source of the SYN, which is the key in the driver's table. The address of an *accepted* connection is read
    /// from the socket instead.
    pub(super) peer: SocketAddrV4,
    socket: Mutex<Socket>,
    /// Whether the connection is already queued in the notifier.
    queued: AtomicBool,
    /// Whether the stream was dropped; the socket then closes the connection by itself.
    released: AtomicBool,
}

/// A set with one socket. smoltcp processes sets of sockets, and separate sets keep each connection's packets away
/// from the others.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) set: SocketSet<'static>,
    handle: SocketHandle,
}

impl Socket {
    pub(super) fn tcp(&mut self) -> &mut tcp::Socket<'static> {
        self.set.get_mut(self.handle)
    }
}

impl Connection {
    /// A socket that waits for the SYN of `peer`; none if `local` is not a valid address to listen on.
    pub(super) fn listening(peer: SocketAddrV4, local: SocketAddrV4) -> Option<Self> {
        let buffer = |size| tcp::SocketBuffer::new(vec![0; size]);
        let mut socket = tcp::Socket::new(buffer(RECEIVE_BUFFER), buffer(SEND_BUFFER));
        socket.set_timeout(Some(SILENCE));
        // Responses are written completely, so Nagle's algorithm would only delay their ends.
        socket.set_nagle_enabled(false);
        socket.listen((*local.ip(), local.port())).ok()?;
        let mut set = SocketSet::new(Vec::with_capacity(1));
        let handle = set.add(socket);
        Some(Self {
            peer,
            socket: Mutex::new(Socket { set, handle }),
            queued: AtomicBool::new(false),
            released: AtomicBool::new(false),
        })
    }

    /// Locks the socket. The lock ignores poisoning: if a packet makes smoltcp panic, the driver aborts that socket.
    pub(super) fn lock(&self) -> MutexGuard<'_, Socket> {
        self.socket.lock()
    }

    pub(super) fn release(&self) {
        self.released.store(true, Ordering::Release);
    }

    pub(super) fn is_released(&self) -> bool {
        self.released.load(Ordering::Acquire)
    }
}

/// Tells the driver which connections need attention.
///
/// The queue is limited by the number of connections, because each is in it at most once.
#[derive(Debug, Default)]
pub(super) struct Notifier {
    waiting: Mutex<Vec<SocketAddrV4>>,
    changed: Notify,
}

impl Notifier {
    pub(super) fn notify(&self, connection: &Connection) {
        if !connection.queued.swap(true, Ordering::AcqRel) {
            self.waiting.lock().push(connection.peer);
            self.changed.notify_one();
        }
    }

    /// Allows the connection to be queued again. Call this before its socket is processed, so that no notification is
    /// lost in between.
    pub(super) fn allow_again(connection: &Connection) {
        connection.queued.store(false, Ordering::Release);
    }

    pub(super) async fn notified(&self) {
        self.changed.notified().await;
    }

    /// Moves the queued connections to `into`, which must be empty.
    pub(super) fn take(&self, into: &mut Vec<SocketAddrV4>) {
        std::mem::swap(&mut *self.waiting.lock(), into);
    }
}
