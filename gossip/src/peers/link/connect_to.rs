//! Connects to an address that a user gave, without knowing which member is there.
//!
//! TLS normally needs the expected name before the connection. Here the certificate of any node of this cluster is
//! accepted, and then checked against the table, as for incoming connections.

use super::super::{
    Inner,
    admission::{self, Refusal},
    dial,
    members::ServerVerifier,
    protocol::CloseCode,
    serve, tls,
};
use crate::identity::Certificate;
use crate::peers::ServerCheck;
use rustls::{
    Error,
    client::danger::ServerCertVerified,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::timeout;
use waifud_model::ids::NodeId;

/// Long enough for a slow connection; a user is waiting.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    #[error("no node answers at {addr}: {why}. Is waifud running there, and is UDP port {} open?", addr.port())]
    Silent { addr: SocketAddr, why: String },
    #[error("what answers at {addr} is no other member of this cluster: {why}")]
    NotAMember { addr: SocketAddr, why: String },
}

pub(super) async fn connect_to(inner: &Arc<Inner>, addr: SocketAddr) -> Result<NodeId, ConnectError> {
    let silent = |why: String| ConnectError::Silent { addr, why };
    let not_a_member = |why: String| ConnectError::NotAMember { addr, why };
    let identity = inner.identity.borrow().clone();
    let config = tls::client_config_for_any_node(&identity, &inner.members).map_err(|e| silent(e.to_string()))?;
    // The name is sent, but the other side ignores it.
    let connecting = inner.endpoint.connect_with(config, addr, &identity.node().dns_name());
    let connecting = connecting.map_err(|e| silent(e.to_string()))?;
    let connection = match timeout(TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(quinn::ConnectionError::TransportError(error))) => return Err(not_a_member(error.to_string())),
        Ok(Err(error)) => return Err(silent(dial::reason(&error))),
        Err(_) => return Err(silent("no answer".to_owned())),
    };
    let refuse = |refusal: Refusal| {
        CloseCode::Refused.close_with(&connection, &refusal.to_string());
        not_a_member(refusal.to_string())
    };
    let (subject, key) = admission::certified(&connection).map_err(refuse)?;
    let table = inner.table();
    let node = admission::admit(&table, identity.subject(), subject, key).map_err(refuse)?;
    let peer = table.get(&node).ok_or_else(|| refuse(Refusal::NotAMember(node)))?;
    match timeout(TIMEOUT, dial::welcome(&connection)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => return Err(not_a_member(dial::reason(&error))),
        Err(_) => return Err(silent("no welcome".to_owned())),
    }
    let run_id = admission::run_id(&connection);
    inner.runs.record(node, run_id, &connection).await.map_err(refuse)?;
    let connection = dial::add_to_pool(inner, node, peer, connection).map_err(|e| not_a_member(e.to_string()))?;
    inner.links.book.record_seen(node, addr, peer.addr);
    tokio::spawn(serve::run(inner.clone(), node, connection));
    Ok(node)
}

/// Accepts the certificate of any node of the cluster.
#[derive(Debug)]
pub(in crate::peers) struct AnyNode(pub(in crate::peers) ServerVerifier);

impl ServerCheck for AnyNode {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let shown = Certificate::parse(end_entity).map_err(|e| Error::General(e.to_string()))?;
        let name = ServerName::try_from(shown.subject.node.dns_name()).map_err(|e| Error::General(e.to_string()))?;
        self.0.check(end_entity, intermediates, &name, now)
    }
}
