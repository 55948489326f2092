//! Outgoing messages, with a short queue and a task for each member.
//!
//! chitchat sends from its only loop, which must never wait for a peer. Messages that do not fit into the queue are
//! dropped, because the next round sends the same data and more. Only one message at a time is sent to a peer. If all
//! were given to QUIC at once, a connection slower than the rounds would send dozens of outdated ones in parallel and
//! finish none in time.

use crate::peers::{PeerError, Peers};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::mpsc, time::timeout};
use waifud_model::ids::NodeId;

/// A round sends only a few messages to a peer. If there are more in the queue, the peer does not accept them.
const QUEUE: usize = 4;
/// After this time, an unsent message is outdated.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Outboxes {
    peers: Peers,
    queues: BTreeMap<NodeId, mpsc::Sender<Bytes>>,
}

impl Outboxes {
    pub(super) fn new(peers: Peers) -> Self {
        Self { peers, queues: BTreeMap::new() }
    }

    /// Queues `message` without waiting.
    pub(super) fn send(&mut self, to: NodeId, message: Bytes) {
        // A task ends when its node is no longer in the table.
        self.queues.retain(|_, queue| !queue.is_closed());
        let queue = self.queues.entry(to).or_insert_with(|| {
            let (queue, messages) = mpsc::channel(QUEUE);
            tokio::spawn(deliver(self.peers.clone(), to, messages));
            queue
        });
        if queue.try_send(message).is_err() {
            tracing::trace!(node = %to, "a gossip message was dropped");
        }
    }
}

async fn deliver(peers: Peers, to: NodeId, mut messages: mpsc::Receiver<Bytes>) {
    while let Some(message) = messages.recv().await {
        match timeout(SEND_TIMEOUT, peers.send_gossip(to, message)).await {
            Ok(Err(PeerError::Unknown(_) | PeerError::ShuttingDown)) => return,
            Ok(Err(error)) => tracing::trace!(%error, "a gossip message was lost"),
            Ok(Ok(())) | Err(_) => {}
        }
    }
}
