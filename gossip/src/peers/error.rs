//! Errors of connections to peers, with texts for users.

use super::admission::Refusal;
use std::{io, net::SocketAddr, time::Duration};
use waifud_model::{ids::NodeId, name::NodeName};

#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("could not listen on UDP {addr}")]
    Socket { addr: SocketAddr, source: io::Error },
    #[error("the node's identity cannot be used for TLS")]
    Tls(#[from] rustls::Error),
    #[error("the TLS configuration cannot carry QUIC")]
    Quic(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
}

/// Why communication with a peer failed. It can be cloned, because all callers that wait for the same dial get its
/// result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    #[error("node {0} is not a member of this cluster")]
    Unknown(NodeId),
    /// The node is this one; nodes do not connect to themselves.
    #[error("node {0} is this node")]
    Myself(NodeId),
    #[error("node {name} ({addr}) cannot be reached: {why}")]
    Unreachable { node: NodeId, name: NodeName, addr: SocketAddr, why: String },
    #[error("node {name} ({addr}) refuses this node: {why}{}", remedy(.why))]
    Refused { node: NodeId, name: NodeName, addr: SocketAddr, why: String },
    #[error("what answers at {addr} is not node {name}: {why}{}", remedy(.why))]
    Impostor { node: NodeId, name: NodeName, addr: SocketAddr, why: String },
    #[error("the connection to node {node} was lost: {why}")]
    Lost { node: NodeId, why: String },
    #[error("node {node} reset the stream with code {code}")]
    Reset { node: NodeId, code: u64 },
    #[error("the reply of node {node} is longer than {limit} bytes")]
    TooLong { node: NodeId, limit: usize },
    #[error("node {node} did not answer within {after:?}")]
    Timeout { node: NodeId, after: Duration },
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
