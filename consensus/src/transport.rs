//! The connection to other nodes: sends a request or a snapshot file and returns the answer.
//!
//! Requests and answers are already encoded. An implementation authenticates the peer and does nothing else: it does
//! not look into the bytes, retry or queue.

use async_trait::async_trait;
use bytes::Bytes;
use std::{fmt::Debug, path::PathBuf, time::Duration};
use waifud_model::ids::NodeId;

/// Sends messages to other nodes.
///
/// The receiving side answers a call with [`Handle::serve_call`](crate::Handle::serve_call) and a snapshot with
/// [`Handle::serve_snapshot`](crate::Handle::serve_snapshot).
#[async_trait]
pub trait Transport: Send + Sync + Debug + 'static {
    /// Sends a request and waits at most `timeout` for the answer, including the time to connect.
    async fn call(&self, to: NodeId, kind: RpcKind, body: Bytes, timeout: Duration) -> Result<Bytes, TransportError>;

    /// Sends a header and then a file, and waits for the answer. The caller limits the time by dropping the future.
    async fn send_snapshot(&self, to: NodeId, header: Bytes, file: PathBuf) -> Result<Bytes, TransportError>;
}

/// The kind of a request: one byte on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum RpcKind {
    /// Log entries or a heartbeat, from the leader.
    AppendEntries = 1,
    Vote = 2,
    /// A candidate asks whether it would get a vote.
    PreVote = 3,
    TransferLeader = 4,
    /// A proposal, forwarded to the leader.
    Propose = 5,
    /// A reader asks the leader which index to wait for.
    ReadIndex = 6,
    /// Asks the leader to move the vote of a node that will be removed.
    RemoveVote = 7,
}

impl RpcKind {
    pub const ALL: [Self; 7] = [
        Self::AppendEntries,
        Self::Vote,
        Self::PreVote,
        Self::TransferLeader,
        Self::Propose,
        Self::ReadIndex,
        Self::RemoveVote,
    ];

    pub const fn byte(self) -> u8 {
        self as u8
    }

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.byte() == byte)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// There is no connection: the peer is unknown, down or cut off. The request was certainly not processed.
    #[error("node {node} cannot be reached: {why}")]
    Unreachable { node: NodeId, why: String },
    /// No answer arrived in time. The request may have been processed.
    #[error("node {node} did not answer within {after:?}")]
    Timeout { node: NodeId, after: Duration },
    /// The connection broke after the request was sent, or the peer refused it. The request may have been processed.
    #[error("the connection to node {node} failed: {why}")]
    Broken { node: NodeId, why: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rpc_kind_bytes_are_stable() {
        assert_eq!(RpcKind::ALL.map(RpcKind::byte), [1, 2, 3, 4, 5, 6, 7]);
        for byte in 0..=u8::MAX {
            assert_eq!(RpcKind::from_byte(byte).map(RpcKind::byte), (1..=7).contains(&byte).then_some(byte));
        }
    }
}
