//! Finds out which key a node at an address has, because older members report their peers without keys.

use super::{Inner, admission, dial::DIAL_TIMEOUT, protocol::CloseCode, tls};
use std::net::SocketAddr;
use tokio::time::timeout;
use waifud_model::{digest::Fingerprint, ids::NodeId};

/// The key of the node that answers at `addr` with a certificate for `node` from this cluster's CA. None if there is
/// no such answer.
///
/// Former members know the CA's key too, so the caller must have the address from a trusted member.
pub(super) async fn key_at(inner: &Inner, node: NodeId, addr: SocketAddr) -> Option<Fingerprint> {
    let identity = inner.identity.borrow().clone();
    let config = tls::client_config(&identity, &inner.members, super::protocol::MEMBER_ALPN).ok()?;
    let connecting = inner.endpoint.connect_with(config, addr, &node.dns_name()).ok()?;
    let connection = timeout(DIAL_TIMEOUT, connecting).await.ok()?.ok()?;
    let certified = admission::certified(&connection);
    CloseCode::Surplus.close(&connection);
    let (subject, key) = certified.ok()?;
    (subject.node == node && subject.cluster == identity.subject().cluster).then_some(key)
}
