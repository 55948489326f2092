//! An accepted connection as an async stream, for axum and hyper.
//!
//! Reads and writes copy from and to the socket's buffers, and notify the driver if packets have to be sent. A stream
//! must not send packets itself; only the driver does.

use super::connection::{Connection, Notifier, RECEIVE_BUFFER};
use smoltcp::socket::tcp::RecvError;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The hop limit of data that must stay in the guest. The host forwards packets and decrements it, so they arrive with
/// 1, and the guest does not forward them.
const GUEST_ONLY: u8 = 2;

/// Sets how far a connection's data travels. It can be used after its [`Stream`] has been given away.
#[derive(Debug, Clone)]
pub struct Reach(Arc<Connection>);

impl Reach {
    /// From now on, the guest receives data but does not forward it, for example to a container on a bridge.
    ///
    /// This cannot be undone: TCP may send data again later, together with newer data.
    pub fn limit_to_guest(&self) {
        self.0.lock().tcp().set_hop_limit(Some(GUEST_ONLY));
    }
}

/// An accepted connection. Dropping it closes it gracefully: data that was written is still sent.
#[derive(Debug)]
pub struct Stream {
    connection: Arc<Connection>,
    notifier: Arc<Notifier>,
}

impl Stream {
    pub(super) fn new(connection: Arc<Connection>, notifier: Arc<Notifier>) -> Self {
        Self { connection, notifier }
    }

    /// The setting of how far its data travels.
    pub fn reach(&self) -> Reach {
        Reach(self.connection.clone())
    }

    fn write(&self, cx: &Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut socket = self.connection.lock();
        let tcp = socket.tcp();
        if !tcp.may_send() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let mut written = 0;
        for part in parts {
            let taken = tcp.send_slice(part).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
            written += taken;
            if taken < part.len() {
                break;
            }
        }
        if written == 0 && parts.iter().any(|part| !part.is_empty()) {
            tcp.register_send_waker(cx.waker());
            return Poll::Pending;
        }
        drop(socket);
        self.notifier.notify(&self.connection);
        Poll::Ready(Ok(written))
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.connection.lock();
        let tcp = socket.tcp();
        let waiting = tcp.recv_queue();
        match tcp.recv_slice(buffer.initialize_unfilled()) {
            Ok(0) if waiting == 0 && buffer.remaining() > 0 => {
                tcp.register_recv_waker(cx.waker());
                return Poll::Pending;
            }
            Ok(read) => buffer.advance(read),
            // The peer has closed its sending side.
            Err(RecvError::Finished) => {}
            Err(RecvError::InvalidState) => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
        drop(socket);
        // The peer learns about free space from the next ACK; only a peer that may have filled the window needs
        // one immediately.
        if waiting >= RECEIVE_BUFFER / 2 {
            self.notifier.notify(&self.connection);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing: written data is already being sent.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.lock().tcp().close();
        self.notifier.notify(&self.connection);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.connection.lock().tcp().close();
        self.connection.release();
        self.notifier.notify(&self.connection);
    }
}
