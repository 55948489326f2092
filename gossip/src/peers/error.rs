//! Errors of connections to peers, with texts for users.

use super::admission::Refusal;
use std::{io, net::SocketAddr, time::Duration};
use waifud_model::{ids::NodeId, name::NodeName};

/// Why the endpoint could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address cannot be used for listening.
    #[error("could not listen on UDP {addr}")]
    Socket {
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The identity cannot be used for a TLS configuration.
    #[error("the node's identity cannot be used for TLS")]
    Tls(#[from] rustls::Error),
    /// The TLS configuration cannot be used for QUIC.
    #[error("the TLS configuration cannot carry QUIC")]
    Quic(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
}

/// Why communication with a peer failed. It can be cloned, because all callers that wait for the same dial get its
/// result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The node is not a member.
    #[error("node {0} is not a member of this cluster")]
    Unknown(NodeId),
    /// The node is this one; nodes do not connect to themselves.
    #[error("node {0} is this node")]
    Myself(NodeId),
    /// No connection could be established.
    #[error("node {name} ({addr}) cannot be reached: {why}")]
    Unreachable {
        node: NodeId,
        name: NodeName,
        /// The address that was tried.
        addr: SocketAddr,
        /// The error of the last attempt.
        why: String,
    },
    /// The peer refuses this node.
    #[error("node {name} ({addr}) refuses this node: {why}{}", remedy(.why))]
    Refused {
        node: NodeId,
        name: NodeName,
        addr: SocketAddr,
        /// The peer's reason.
        why: String,
    },
    /// Another node or program answered at this address.
    #[error("what answers at {addr} is not node {name}: {why}{}", remedy(.why))]
    Impostor {
        /// The expected node.
        node: NodeId,
        name: NodeName,
        /// The address that was tried.
        addr: SocketAddr,
        /// How this was detected.
        why: String,
    },
    /// The connection or stream ended while it was in use.
    #[error("the connection to node {node} was lost: {why}")]
    Lost { node: NodeId, why: String },
    /// The peer's service reset the stream.
    #[error("node {node} reset the stream with code {code}")]
    Reset {
        node: NodeId,
        /// The service's error code.
        code: u64,
    },
    /// The reply is longer than the caller accepts.
    #[error("the reply of node {node} is longer than {limit} bytes")]
    TooLong {
        node: NodeId,
        /// The caller's limit.
        limit: usize,
    },
    /// No reply arrived in time.
    #[error("node {node} did not answer within {after:?}")]
    Timeout { node: NodeId, after: Duration },
    /// This node's endpoint is closed.
    #[error("this node is shutting down")]
    ShuttingDown,
}

impl PeerError {
    /// If the peer refuses this node as no member: the history that it has named, or else zero.
    pub fn no_member_in(&self) -> Option<u64> {
        let Self::Refused { why, .. } = self else { return None };
        Refusal::no_member_in(why)
    }

    /// True if the request certainly did not reach the peer, so that it can safely be repeated at another one.
    pub fn never_sent(&self) -> bool {
        match self {
            Self::Unknown(_)
            | Self::Myself(_)
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Impostor { .. }
            | Self::ShuttingDown => true,
            Self::Lost { .. } | Self::Reset { .. } | Self::TooLong { .. } | Self::Timeout { .. } => false,
        }
    }
}

/// A hint for errors for which TLS gives only a number.
fn remedy(why: &str) -> &'static str {
    // rustls also sends this alert (RFC 8446, section 6.2) for a certificate that is not valid yet.
    if why.contains("handshake failed: error 45") { "; compare the clocks of both machines" } else { "" }
}
