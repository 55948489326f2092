//! chitchat's network transport. It translates between chitchat's addresses and authenticated members.
//!
//! The sender of a message is the member whose key its connection was authenticated with. chitchat sees that member's
//! address from the table, regardless of where the packets came from. A message to an address is sent to the member
//! with that address in the table. If there is none, it is dropped.

use super::{
    outbox::Outboxes,
    pace::Unanswered,
    wire::{self, WireError},
};
use crate::{
    peers::Peers,
    table::{PeerTable, PeerTableWatch, member_at},
};
use async_trait::async_trait;
use bytes::Bytes;
use chitchat::{
    ChitchatId, ChitchatMessage,
    transport::{Socket, Transport},
};
use parking_lot::Mutex;
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};
use tokio::sync::mpsc;
use waifud_model::ids::NodeId;

/// Messages that wait for chitchat: two rounds with a hundred peers. Further ones are dropped.
const INBOX: usize = 256;

/// What the socket shares with the watcher.
#[derive(Default)]
pub(super) struct Shared {
    /// The ids that chitchat knows. It keeps those of nodes that left the table until they expire. Until then chitchat
    /// must receive their entries in digests, otherwise every peer would send their whole state again in each message.
    pub(super) known: BTreeSet<ChitchatId>,
    pub(super) unanswered: Unanswered,
}

/// Opens sockets that use the endpoint.
pub(super) struct MemberTransport {
    pub(super) peers: Peers,
    pub(super) shared: Arc<Mutex<Shared>>,
}

#[async_trait]
impl Transport for MemberTransport {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let (inbox, messages) = mpsc::channel(INBOX);
        self.peers.direct_gossip(inbox);
        Ok(Box::new(MemberSocket {
            table: self.peers.table(),
            outboxes: Outboxes::new(self.peers.clone()),
            messages,
            shared: self.shared.clone(),
        }))
    }
}

struct MemberSocket {
    table: PeerTableWatch,
    outboxes: Outboxes,
    messages: mpsc::Receiver<(NodeId, Bytes)>,
    shared: Arc<Mutex<Shared>>,
}

#[async_trait]
impl Socket for MemberSocket {
    /// Never waits and never fails, because an error would end chitchat.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        if wire::is_idle(&message) {
            return Ok(());
        }
        let Some(node) = member_at(&self.table.borrow(), to) else { return Ok(()) };
        match wire::encode(&message) {
            Ok(bytes) => self.outboxes.send(node, bytes),
            Err(error) => tracing::error!(%error, "a gossip message could not be encoded"),
        }
        Ok(())
    }

    /// Can be cancelled at any time without losing a message, because it waits only for the channel.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let Some((from, bytes)) = self.messages.recv().await else { anyhow::bail!("the endpoint is gone") };
            match self.understand(from, &bytes) {
                Some(Ok(message)) => return Ok(message),
                Some(Err(error)) => tracing::warn!(node = %from, %error, "ignoring a gossip message"),
                None => {}
            }
        }
    }
}

impl MemberSocket {
    /// Decodes a message of `from`; none if that node is no longer a member.
    fn understand(&self, from: NodeId, bytes: &[u8]) -> Option<Result<(SocketAddr, ChitchatMessage), WireError>> {
        let table = self.table.borrow();
        let addr = table.get(&from)?.addr;
        let mut shared = self.shared.lock();
        shared.unanswered.remove(&from);
        Some(wire::decode(bytes, |id| is_welcome(&table, &shared.known, id)).map(|message| (addr, message)))
    }
}

/// Whether chitchat may receive data about `id`: it knows the id already, or the id is a member at its recorded
/// address.
fn is_welcome(table: &PeerTable, known: &BTreeSet<ChitchatId>, id: &ChitchatId) -> bool {
    wire::node_of(id).and_then(|node| table.get(&node)).is_some_and(|peer| peer.addr == id.gossip_advertise_addr)
        || known.contains(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;
    use waifud_model::digest::Fingerprint;

    #[test]
    fn only_members_at_recorded_address_are_accepted() {
        let (node, addr): (NodeId, SocketAddr) = (NodeId::from_random(2), ([10, 0, 0, 2], 7400).into());
        let peer = Peer { name: "n2".parse().unwrap(), addr, fingerprint: Fingerprint([2; 32]) };
        let table = PeerTable::from([(node, peer)]);
        let none = BTreeSet::new();
        let welcome = |id: &str, addr| is_welcome(&table, &none, &ChitchatId::new(id, 1, addr));
        assert!(welcome(&node.to_string(), addr));
        assert!(!welcome(&node.to_string(), ([10, 0, 0, 3], 7400).into()));
        assert!(!welcome(&NodeId::from_random(3).to_string(), addr));
        assert!(!welcome("n2", addr));
        let left = ChitchatId::new(NodeId::from_random(3).to_string(), 1, addr);
        assert!(is_welcome(&table, &BTreeSet::from([left.clone()]), &left));
    }
}
