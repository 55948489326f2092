//! The network: subnets, the mesh between the nodes, and the peers (outside machines that may reach the guests).

use crate::time::Time;
use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use utoipa::ToSchema;
use waifud_model::{
    mesh::MeshKey,
    name::{NodeName, PeerName},
};

/// The answer of `GET /net`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Net {
    /// The network from which all VMs get their addresses.
    #[schema(value_type = String)]
    pub cidr: Ipv4Net,
    /// The prefix of the VMs' IPv6 addresses, whose last 32 bits are their IPv4 addresses. Absent while IPv6 is switched off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ipv6: Option<Ipv6Net>,
    /// The subnet from which peers get their addresses. Absent if the cluster has a single subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub peers_subnet: Option<Ipv4Net>,
    /// The DNS domain of the VMs' names.
    pub domain: String,
    /// The nodes' parts of the network, by node name.
    pub nodes: Vec<NodeNet>,
}

/// A node's part of the network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeNet {
    /// The node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// The subnet from which the node's new VMs get their addresses.
    #[schema(value_type = String)]
    pub subnet: Ipv4Net,
    /// The addresses of its VMs that are of other subnets. Tokens with a scope do not get them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub foreign_addresses: Vec<Ipv4Addr>,
    /// The node's own address in that subnet: the guests' gateway and name server.
    #[schema(value_type = String, format = Ipv4)]
    pub gateway: Ipv4Addr,
    /// The address at which other nodes reach the node. A LAN's router can use it as the next hop.
    #[schema(value_type = String)]
    pub address: std::net::IpAddr,
    /// The node's mesh endpoint. Absent until the node has published it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshEnd>,
}

impl NodeNet {
    /// The networks that others should route to this node.
    pub fn networks(&self) -> impl Iterator<Item = Ipv4Net> {
        std::iter::once(self.subnet).chain(self.foreign_addresses.iter().map(|ip| Ipv4Net::from(*ip)))
    }
}

/// A node's mesh endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeshEnd {
    /// Its WireGuard public key, as `wg` writes it.
    #[schema(value_type = String)]
    pub key: MeshKey,
    /// The UDP address at which it listens.
    #[schema(value_type = String)]
    pub endpoint: SocketAddr,
}

/// A peer: a machine that is not a node but may reach the guests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetPeer {
    /// Its name.
    #[schema(value_type = String)]
    pub name: PeerName,
    /// Its WireGuard public key.
    #[schema(value_type = String)]
    pub key: MeshKey,
    /// Its address in the mesh.
    #[schema(value_type = String, format = Ipv4)]
    pub ip: Ipv4Addr,
    /// When it was added.
    pub created_at: Time,
}

/// A peer to add. Its private key stays on the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetPeerCreate {
    /// Its name.
    #[schema(value_type = String)]
    pub name: PeerName,
    /// Its WireGuard public key, as `wg pubkey` prints it.
    #[schema(value_type = String)]
    pub key: MeshKey,
}

impl From<waifud_model::mesh::NetPeer> for NetPeer {
    fn from(peer: waifud_model::mesh::NetPeer) -> Self {
        Self { name: peer.name, key: peer.key, ip: peer.ip, created_at: peer.created_at.into() }
    }
}
