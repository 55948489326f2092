//! The network: subnets, the nodes' mesh endpoints, and the peers (outside machines that may reach the guests).

use crate::{problem::Failure, request::conditional::Revision};
use std::net::{Ipv4Addr, SocketAddr};
use waifud_api::net as wire;
use waifud_cloudinit::instance::DOMAIN;
use waifud_common::nearest::nearest;
use waifud_consensus::{
    Handle,
    state::{ReadError, View},
};
use waifud_control::error::{ControlError, Missing};
use waifud_model::{ipv6::Prefix, mesh::NetPeer, name::PeerName, network, node::Node, scope::Scope};

pub(crate) async fn net(consensus: &Handle, scope: &Scope) -> Result<wire::Net, Failure> {
    let (cluster, ipv6, nodes, mut foreign) =
        consensus.read(|view| Ok((view.cluster()?, view.ipv6()?, view.hosts()?, view.foreign_addresses()?))).await?;
    foreign.retain(|_, _| scope.is_whole());
    let cluster = cluster.ok_or(ControlError::NotInitialised)?;
    Ok(wire::Net {
        cidr: cluster.cidr,
        ipv6: ipv6.map(Prefix::whole),
        peers_subnet: network::peer_subnet(cluster.cidr, cluster.subnet_prefix),
        domain: DOMAIN.to_owned(),
        nodes: nodes.into_iter().map(|node| node_net(foreign.remove(&node.id).unwrap_or_default(), node)).collect(),
    })
}

fn node_net(foreign_addresses: Vec<Ipv4Addr>, node: Node) -> wire::NodeNet {
    let address = node.advertise.ip();
    let end =
        |end: waifud_model::mesh::MeshEnd| wire::MeshEnd { key: end.key, endpoint: SocketAddr::new(address, end.port) };
    wire::NodeNet {
        node: node.name,
        subnet: node.subnet,
        foreign_addresses,
        gateway: network::gateway(node.subnet),
        address,
        mesh: node.mesh.map(end),
    }
}

/// All peers, by name.
pub(crate) async fn peers(consensus: &Handle) -> Result<Vec<wire::NetPeer>, Failure> {
    let peers = consensus.read(|view| view.net_peers()).await?;
    Ok(peers.into_iter().map(Into::into).collect())
}

pub(crate) async fn peer(consensus: &Handle, name: PeerName) -> Result<wire::NetPeer, Failure> {
    let found = consensus.read(move |view| find_peer(view, &name)).await?;
    Ok(found.map_err(ControlError::Missing)?.into())
}

/// The revision of a peer. A peer never changes, but another peer can later have its name.
pub(crate) fn revision(peer: &wire::NetPeer) -> Result<Revision, Failure> {
    Revision::of(peer)
}

/// Finds a peer. If it does not exist, the error suggests the most similar name.
fn find_peer(view: &View<'_>, name: &PeerName) -> Result<Result<NetPeer, Missing>, ReadError> {
    if let Some(peer) = view.net_peer(name)? {
        return Ok(Ok(peer));
    }
    let similar = nearest(name.as_str(), view.net_peers()?.into_iter().map(|peer| peer.name));
    Ok(Err(Missing::Peer { name: name.clone(), similar }))
}
