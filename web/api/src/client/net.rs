//! The calls for the network: subnets, the mesh, and the peers (outside machines that may reach the guests).

use super::{Answer, Client, ClientError, IdempotencyKey};
use crate::{
    net::{Net, NetPeer, NetPeerCreate},
    paths,
};
use waifud_model::name::PeerName;

impl Client {
    pub async fn net(&self) -> Result<Answer<Net>, ClientError> {
        self.get(paths::NET).await
    }

    /// Lists the peers, by name.
    pub async fn net_peers(&self) -> Result<Answer<Vec<NetPeer>>, ClientError> {
        self.get(paths::NET_PEERS).await
    }

    /// Adds a peer. Only its public key is sent.
    pub async fn add_net_peer(
        &self,
        peer: &NetPeerCreate,
        key: &IdempotencyKey,
    ) -> Result<Answer<NetPeer>, ClientError> {
        self.post(paths::NET_PEERS.to_owned(), self.json(peer)?, key).await
    }

    pub async fn delete_net_peer(&self, name: &PeerName) -> Result<Answer<()>, ClientError> {
        self.remove(paths::net_peer(paths::NET_PEER, name)).await
    }
}
