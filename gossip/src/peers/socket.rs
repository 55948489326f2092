//! The endpoint's UDP socket. It keeps announcements from QUIC, and sends in larger batches.

use super::{batches::Batch, link::announce::Inbox};
use parking_lot::Mutex;
use quinn::{
    AsyncUdpSocket, Runtime as _, TokioRuntime, UdpPoller,
    udp::{RecvMeta, Transmit},
};
use std::{
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

#[derive(Debug)]
pub(super) struct Socket {
    inner: Arc<dyn AsyncUdpSocket>,
    batch: Mutex<Batch>,
    pub(super) announcements: Inbox,
}

impl Socket {
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        socket.set_broadcast(true)?;
        Ok(Self { inner: TokioRuntime.wrap_udp_socket(socket)?, batch: Mutex::default(), announcements: Inbox::new() })
    }

    /// Polls one of quinn's tasks, and sends what it has added to the batch. A connection fills half a batch in one turn.
    pub(super) fn drive(&self, mut task: impl FnMut() -> Poll<()>) -> Poll<()> {
        let mut polled = task();
        if polled.is_pending() && self.batch.lock().wants_more() {
            polled = task();
        }
        // A full socket is tried again after the next acknowledgement or timer, and QUIC repeats what is lost.
        if let Err(error) = self.batch.lock().flush(|transmit| self.inner.try_send(transmit)) {
            tracing::trace!(%error, "could not send a batch of packets");
        }
        polled
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.batch.lock().add(transmit, |transmit| self.inner.try_send(transmit))
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.inner.poll_recv(cx, buffers, meta))?;
        for (meta, buffer) in meta.iter_mut().zip(buffers.iter()).take(count) {
            // The kernel may deliver several datagrams of one sender as one, each with the length `stride`.
            if buffer.get(..meta.stride.min(meta.len)).is_some_and(|first| self.announcements.takes(meta.addr, first)) {
                meta.len = 0;
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}
