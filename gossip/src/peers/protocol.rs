//! Constants of the wire protocol: ALPN names, the first byte of each stream, and the codes for closing connections
//! and streams.

use async_trait::async_trait;
use quinn::VarInt;
use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::io::AsyncWrite;
use waifud_model::ids::NodeId;

pub(crate) const MEMBER_ALPN: &[u8] = b"waifud/1";
/// Connections for much data, which would delay consensus on the usual one.
pub(crate) const BULK_ALPN: &[u8] = b"waifud-bulk/1";
/// Connections of machines that want to become members.
/// Members with 0.4 know only `/1`, so they admit no machine with this version: it could not apply their log.
pub(crate) const JOIN_ALPN: &[u8] = b"waifud-join/2";

/// The accepting side sends this on a separate stream after it has admitted the connecting member. Without it, a
/// finished handshake would look like success, although in TLS 1.3 the client's certificate is checked only
/// afterwards.
pub(crate) const WELCOME: u8 = 1;

/// The largest gossip message. chitchat fills messages up to 65,507 bytes, the limit of a UDP datagram, but does not
/// count its own header of four bytes, and our frame adds some more. 1 KiB is enough for both.
pub(crate) const GOSSIP_MESSAGE_MAX: usize = 65_507 + 1_024;

/// The purpose of a stream. The number is its first byte, and is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[repr(u8)]
pub enum Protocol {
    /// Membership and observations; one unidirectional stream for each message.
    Gossip = 1,
    Raft = 2,
    Snapshot = 3,
    /// HTTP requests that another node must answer, including consoles.
    Api = 4,
    Image = 5,
    /// The address of another machine with the receiver's identity; one unidirectional stream for each message.
    Duplicate = 6,
    /// The move of a VM, on a [connection of its own](super::BulkConnection).
    Migration = 7,
}

impl Protocol {
    const ALL: [Self; 7] =
        [Self::Gossip, Self::Raft, Self::Snapshot, Self::Api, Self::Image, Self::Duplicate, Self::Migration];

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|p| *p as u8 == byte)
    }

    /// Which stream is sent first when a connection is busy. Elections and heartbeats must not wait for an image.
    pub(crate) fn priority(self) -> i32 {
        match self {
            Self::Gossip | Self::Raft => 2,
            Self::Api | Self::Duplicate => 1,
            Self::Snapshot => 0,
            Self::Image | Self::Migration => -1,
        }
    }
}

#[derive(Debug)]
pub struct PeerStream {
    /// The sending side. Dropping it finishes the stream; [`quinn::SendStream::reset`] signals an error.
    pub send: quinn::SendStream,
    pub recv: quinn::RecvStream,
}

/// The code for withdrawing a request.
const TAKEN_BACK: VarInt = VarInt::from_u32(101);

/// The sending side of a stream with a request. If it is dropped before the request is [answered](Self::answered),
/// the request is withdrawn. Otherwise QUIC would continue to resend lost data, and the request would be carried out
/// seconds after the caller has given up.
#[derive(Debug)]
pub struct RequestSender {
    pub(super) send: quinn::SendStream,
    answered: Arc<AtomicBool>,
}

/// Marks a request as answered; then its stream ends normally.
#[derive(Debug, Clone)]
pub struct AnsweredFlag(Arc<AtomicBool>);

impl RequestSender {
    pub fn on(send: quinn::SendStream) -> Self {
        Self { send, answered: Arc::default() }
    }

    /// A handle to mark the request as answered, for callers that pass the stream on.
    pub fn answered(&self) -> AnsweredFlag {
        AnsweredFlag(Arc::clone(&self.answered))
    }
}

impl AnsweredFlag {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Drop for RequestSender {
    fn drop(&mut self) {
        if !self.answered.load(Ordering::Relaxed) {
            // Fails only if all data has arrived, or if the connection is closed.
            let _ = self.send.reset(TAKEN_BACK);
        }
    }
}

impl AsyncWrite for RequestSender {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}

/// Handles the streams of one protocol.
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Handles one stream that `from` opened. The first byte was already read, and `from` is the node that the
    /// connection's key belongs to. Runs in its own task. If the connection ends, the task notices that only when it
    /// next uses the stream.
    async fn serve(&self, from: NodeId, stream: PeerStream);
}

/// Why a connection is closed. The number is sent to the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum CloseCode {
    ShuttingDown = 0,
    /// The peer may not connect; the reason text says why.
    Refused = 1,
    Removed = 2,
    /// The peer has more connections than it needs.
    Surplus = 3,
    Done = 4,
}

impl CloseCode {
    fn reason(self) -> &'static str {
        match self {
            Self::ShuttingDown => "the node is shutting down",
            Self::Refused => "refused",
            Self::Removed => "the node was removed from the cluster",
            Self::Surplus => "the node has newer connections",
            Self::Done => "done",
        }
    }

    pub(crate) fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }

    pub(crate) fn close(self, connection: &quinn::Connection) {
        connection.close(self.code(), self.reason().as_bytes());
    }

    pub(crate) fn close_with(self, connection: &quinn::Connection, reason: &str) {
        connection.close(self.code(), reason.as_bytes());
    }

    pub(crate) fn close_endpoint(self, endpoint: &quinn::Endpoint) {
        endpoint.close(self.code(), self.reason().as_bytes());
    }
}

/// Why a stream is refused. The number is sent to the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum StreamCode {
    /// No service is registered for this protocol.
    Unserved = 1,
    /// The first byte did not arrive in time.
    Silent = 2,
    /// The sender no longer needs the stream.
    GivenUp = 3,
}

impl StreamCode {
    pub(crate) fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_are_found_by_first_byte() {
        for protocol in Protocol::ALL {
            assert_eq!(Protocol::from_byte(protocol as u8), Some(protocol));
        }
        assert_eq!(Protocol::from_byte(0), None);
        assert_eq!(Protocol::from_byte(255), None);
    }
}
