//! A connection for much data. It has its own congestion window and buffers, so consensus does not wait behind it.

use super::{
    PeerError, PeerStream, Peers, Protocol, dial,
    link::canonical,
    protocol::{BULK_ALPN, CloseCode},
};
use crate::table::Peer;
use std::time::Duration;
use tokio::time::timeout;
use waifud_model::ids::NodeId;

/// Longer than for other dials, because the usual connection shows that the peer is there.
const DIAL_WITHIN: Duration = Duration::from_secs(5);

/// Dropping it ends all its streams. So does a silence of a few seconds.
#[derive(Debug)]
pub struct BulkConnection {
    to: NodeId,
    connection: quinn::Connection,
}

impl Peers {
    /// Opens a new connection to a member, at the address of the usual one. The caller's runtime drives it.
    pub async fn connect_bulk(&self, to: NodeId) -> Result<BulkConnection, PeerError> {
        let addr = canonical(dial::connection(&self.inner, to).await?.remote_address());
        let peer = Peer { addr, ..self.inner.table().get(&to).cloned().ok_or(PeerError::Unknown(to))? };
        let greeted = timeout(DIAL_WITHIN, dial::greet_for(&self.inner, to, &peer, BULK_ALPN)).await;
        let connection = greeted.unwrap_or(Err(PeerError::Timeout { node: to, after: DIAL_WITHIN }))?;
        Ok(BulkConnection { to, connection })
    }
}

impl BulkConnection {
    pub async fn open(&self, protocol: Protocol) -> Result<PeerStream, PeerError> {
        let lost = |error| PeerError::Lost { node: self.to, why: dial::reason(&error) };
        let (mut send, recv) = self.connection.open_bi().await.map_err(lost)?;
        dial::begin(self.to, &mut send, protocol).await?;
        Ok(PeerStream { send, recv })
    }
}

impl Drop for BulkConnection {
    fn drop(&mut self) {
        CloseCode::Done.close(&self.connection);
    }
}
