//! Connects the replica of the [crowd](super::crowd) with real daemons.

use async_trait::async_trait;
use bytes::{BufMut as _, Bytes, BytesMut};
use std::{path::PathBuf, time::Duration};
use waifud_consensus::{Handle, RpcKind, Transport, TransportError};
use waifud_gossip::peers::{PeerStream, Peers, Protocol, Service};
use waifud_model::ids::NodeId;

/// The maximum size of a call, which may contain a batch of entries.
const MESSAGE_MAX: usize = 64 << 20;

/// Sends calls in the daemon's format: a byte for the kind, then the body. Snapshots are not supported, because no node falls far enough
/// behind here.
#[derive(Debug)]
pub(super) struct Link(pub(super) Peers);

#[async_trait]
impl Transport for Link {
    async fn call(&self, to: NodeId, kind: RpcKind, body: Bytes, timeout: Duration) -> Result<Bytes, TransportError> {
        let mut request = BytesMut::with_capacity(body.len() + 1);
        request.put_u8(kind.byte());
        request.put(body);
        let answer = self.0.call(to, Protocol::Raft, request.freeze(), timeout, MESSAGE_MAX).await;
        answer.map_err(|error| TransportError::Broken { node: to, why: error.to_string() })
    }

    async fn send_snapshot(&self, to: NodeId, _: Bytes, _: PathBuf) -> Result<Bytes, TransportError> {
        Err(TransportError::Unreachable { node: to, why: "snapshots are not supported here".to_owned() })
    }
}

/// Serves the peers' calls.
#[derive(Debug)]
pub(super) struct Calls(pub(super) Handle);

#[async_trait]
impl Service for Calls {
    async fn serve(&self, from: NodeId, mut stream: PeerStream) {
        let Ok(request) = stream.recv.read_to_end(MESSAGE_MAX).await.map(Bytes::from) else { return };
        let Some(kind) = request.first().copied().and_then(RpcKind::from_byte) else { return };
        if let Ok(answer) = self.0.serve_call(from, kind, request.slice(1..)).await {
            // If this fails, the caller is gone or runs into its own deadline.
            let _ = stream.send.write_chunk(answer).await;
        }
    }
}
