//! The calls for the network: subnets, the mesh, forwards, the firewall, and the peers (outside machines that may reach the guests).

use super::{Answer, Client, ClientError, IdempotencyKey};
use crate::{
    firewall::{
        NetCheck, NetCheckQuery, NetRule, NetRulesChange, NetRulesChanged, NetStorage, StorageExceptionChange, VmAccess,
    },
    forward::{Forward, ForwardCreate, ForwardCreateQuery, ForwardsQuery},
    net::{Net, NetPeer, NetPeerCreate},
    paths,
    vm_change::DryRunQuery,
};
use waifud_model::{
    ids::ForwardId,
    name::{PeerName, VmName},
};

impl Client {
    pub async fn net(&self) -> Result<Answer<Net>, ClientError> {
        self.get(paths::NET).await
    }

    /// Lists the forwards by address and port: all, or those that name a VM or its labels.
    pub async fn forwards(&self, vm: Option<&VmName>) -> Result<Answer<Vec<Forward>>, ClientError> {
        self.get(paths::queried(paths::NET_FORWARDS, &ForwardsQuery { vm: vm.cloned() })).await
    }

    pub async fn add_forward(
        &self,
        forward: &ForwardCreate,
        query: ForwardCreateQuery,
        key: &IdempotencyKey,
    ) -> Result<Answer<Forward>, ClientError> {
        self.post(paths::queried(paths::NET_FORWARDS, &query), self.json(forward)?, key).await
    }

    pub async fn delete_forward(&self, id: ForwardId) -> Result<Answer<()>, ClientError> {
        self.remove(paths::net_forward(id)).await
    }

    /// Lists the rules of the firewall by their texts.
    pub async fn net_rules(&self) -> Result<Answer<Vec<NetRule>>, ClientError> {
        self.get(paths::NET_RULES).await
    }

    pub async fn change_net_rules(
        &self,
        change: &NetRulesChange,
        dry_run: bool,
        key: &IdempotencyKey,
    ) -> Result<Answer<NetRulesChanged>, ClientError> {
        self.post(paths::queried(paths::NET_RULES, &DryRunQuery { dry_run }), self.json(change)?, key).await
    }

    pub async fn net_check(&self, query: NetCheckQuery) -> Result<Answer<NetCheck>, ClientError> {
        self.get(paths::queried(paths::NET_CHECK, &query)).await
    }

    /// Lists the servers whose NFS or Ceph ports are closed to VMs, with the exceptions.
    pub async fn net_storage(&self) -> Result<Answer<Vec<NetStorage>>, ClientError> {
        self.get(paths::NET_STORAGE).await
    }

    pub async fn change_net_storage(
        &self,
        change: &StorageExceptionChange,
        key: &IdempotencyKey,
    ) -> Result<Answer<Vec<NetStorage>>, ClientError> {
        self.post(paths::NET_STORAGE.to_owned(), self.json(change)?, key).await
    }

    pub async fn vm_access(&self, name: &VmName) -> Result<Answer<VmAccess>, ClientError> {
        self.get(paths::vm(paths::VM_ACCESS, name)).await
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
