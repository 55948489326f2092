//! The table of members, which is the basis of every decision about peers.
//!
//! The node fills it from the replicated node table and passes it in through a `watch` channel. This crate never
//! changes it and uses no other information about membership: a valid certificate of a node that is not in the table
//! is not accepted.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::sync::watch;
use waifud_model::{digest::Fingerprint, ids::NodeId, name::NodeName, node::Node};

/// The data needed to connect to a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub name: NodeName,
    /// The UDP address where it listens.
    pub addr: SocketAddr,
    /// The key that its certificate must contain.
    pub fingerprint: Fingerprint,
}

impl From<&Node> for Peer {
    fn from(node: &Node) -> Self {
        Self { name: node.name.clone(), addr: node.advertise, fingerprint: node.fingerprint }
    }
}

/// All members, including this node.
pub type PeerTable = BTreeMap<NodeId, Peer>;

pub type PeerTableWatch = watch::Receiver<Arc<PeerTable>>;

/// The member that listens on `addr`. Apply ensures that advertised addresses are unique.
pub(crate) fn member_at(table: &PeerTable, addr: SocketAddr) -> Option<NodeId> {
    table.iter().find(|(_, peer)| peer.addr == addr).map(|(id, _)| *id)
}
