//! The methods of the endpoint that concern members' addresses.

use super::{super::Peers, announce, connect_to, survey};
use crate::addresses::ObservedAddresses;
use std::{io, net::SocketAddr, path::PathBuf, sync::Arc};
use tokio::sync::watch;
use waifud_model::ids::NodeId;

impl Peers {
    /// Stores members' addresses in `file`, so that they survive a restart.
    pub fn remember_addresses(&self, file: PathBuf) -> io::Result<()> {
        self.inner.links.book.keep_in(file)
    }

    /// The current addresses of members, as this node finds out.
    pub fn observed_addresses(&self) -> watch::Receiver<Arc<ObservedAddresses>> {
        self.inner.links.observed_addresses.subscribe()
    }

    /// Records that `node` may be at `addr`, so that it is dialled there too. The peer must still prove its key.
    pub fn hint(&self, node: NodeId, addr: SocketAddr) {
        let is_other = node != self.me() && self.inner.table().get(&node).is_some_and(|peer| peer.addr != addr);
        if is_other && self.inner.links.book.hint(node, addr) {
            self.inner.links.reset_backoff(node);
        }
    }

    /// Announces this node to `targets`, usually broadcast addresses. Members without a connection to this node then
    /// dial it.
    pub fn announce(&self, targets: &[SocketAddr]) {
        announce::send(&self.inner, targets);
    }

    /// Connects to the member at `addr`, whichever it is, and stores the address.
    pub async fn connect_to(&self, addr: SocketAddr) -> Result<NodeId, connect_to::ConnectError> {
        connect_to::connect_to(&self.inner, addr).await
    }

    /// Dials members that announce themselves, until the endpoint stops.
    pub(crate) async fn answer_announcements(&self) {
        announce::answer(&self.inner).await;
    }

    /// Keeps [`observed_addresses`](Self::observed_addresses) up to date, until the endpoint stops.
    pub(crate) async fn survey(&self) {
        survey::run(&self.inner).await;
    }
}
