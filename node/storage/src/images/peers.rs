//! Where other nodes' images come from: the edge to the peers' connections.

use async_trait::async_trait;
use std::{fmt::Debug, io};
use tokio::io::{AsyncRead, AsyncWrite};
use waifud_model::{digest::Blake3, ids::NodeId};

pub type PeerReader = Box<dyn AsyncRead + Send + Unpin>;
pub type PeerWriter = Box<dyn AsyncWrite + Send + Unpin>;

/// The other nodes, as far as images are concerned.
#[async_trait]
pub trait ImagePeers: Send + Sync + Debug {
    /// The nodes that say they have a version, the best first: alive, near, not busy. This node is not among them.
    async fn holders(&self, version: Blake3) -> Vec<NodeId>;

    /// A new stream to a node, at whose other end is [`super::Store::serve_blocks`]. The caller sets the time limit.
    async fn open(&self, node: NodeId) -> io::Result<(PeerReader, PeerWriter)>;
}

#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

#[async_trait]
impl ImagePeers for NoPeers {
    async fn holders(&self, _: Blake3) -> Vec<NodeId> {
        Vec::new()
    }

    async fn open(&self, _: NodeId) -> io::Result<(PeerReader, PeerWriter)> {
        Err(io::ErrorKind::NotConnected.into())
    }
}
