//! Rules for machines outside the cluster that may reach the guests.

use super::{super::view::View, RuleError};
use std::net::Ipv4Addr;
use waifud_model::{
    mesh::{MeshKey, NetPeer},
    name::PeerName,
    network,
    reject::Reject,
};

/// Whether a peer may be added. Returns its address.
pub(in crate::state) fn may_add(view: View<'_>, name: &PeerName, key: MeshKey) -> Result<Ipv4Addr, RuleError> {
    if view.net_peer(name)?.is_some() {
        return Err(Reject::PeerTaken { what: "name".to_owned(), holder: format!("peer {name}") }.into());
    }
    key_is_free(view, key)?;
    free_address(view)
}

pub(in crate::state) fn may_remove(view: View<'_>, name: &PeerName) -> Result<NetPeer, RuleError> {
    view.net_peer(name)?.ok_or_else(|| Reject::NoSuchPeer(name.clone()).into())
}

/// Refuses a key that a peer or a node has. Two endpoints with the same key would receive each other's packets.
pub(in crate::state) fn key_is_free(view: View<'_>, key: MeshKey) -> Result<(), RuleError> {
    let taken = |holder| Err(RuleError::Reject(Reject::PeerTaken { what: "key".to_owned(), holder }));
    if let Some(peer) = view.net_peers()?.iter().find(|peer| peer.key == key) {
        return taken(format!("peer {}", peer.name));
    }
    if let Some(node) = view.nodes()?.iter().find(|node| node.mesh.is_some_and(|end| end.key == key)) {
        return taken(format!("node {}", node.name));
    }
    Ok(())
}

fn free_address(view: View<'_>) -> Result<Ipv4Addr, RuleError> {
    let cluster = view.cluster()?.ok_or(Reject::NotInitialised)?;
    let subnet = network::peer_subnet(cluster.cidr, cluster.subnet_prefix).ok_or(Reject::NoPeerAddress)?;
    for ip in network::guest_addresses(subnet, view.last_peer_ip()?) {
        if !view.has_peer_ip(ip)? {
            return Ok(ip);
        }
    }
    Err(Reject::NoPeerAddress.into())
}
