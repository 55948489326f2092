//! Accepts connections: first come the limits, then TLS, then the check of the peer's identity, then the welcome.
//!
//! Unknown clients cost little. With more than [`UNPROVEN_MAX`] simultaneous handshakes, clients must prove that they
//! receive packets at their address (QUIC retry, which needs no state on this side). With more than
//! [`HANDSHAKES_MAX`], they are refused.

use super::{
    Inner,
    admission::{self, Refusal},
    link::canonical,
    protocol::{BULK_ALPN, CloseCode, JOIN_ALPN, MEMBER_ALPN, WELCOME},
    serve, transport,
    unknown_nodes::UnknownNode,
};
use crate::join;
use quinn::crypto::rustls::HandshakeData;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use waifud_model::ids::NodeId;

/// Most simultaneous handshakes. Enough for a hundred nodes after a power failure, but not for a flood.
const HANDSHAKES_MAX: usize = 128;
/// Most simultaneous handshakes with clients that have not proved their address.
const UNPROVEN_MAX: usize = 32;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Most simultaneous joins. Enough for setting up a whole rack at once; each client shows its token within seconds or
/// is disconnected.
const JOINS_MAX: usize = 64;

pub(super) async fn run(inner: Arc<Inner>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let joins = Arc::new(Semaphore::new(JOINS_MAX));
    while let Some(incoming) = inner.endpoint.accept().await {
        let under_way = HANDSHAKES_MAX - handshakes.available_permits();
        if under_way >= UNPROVEN_MAX && !incoming.remote_address_validated() && incoming.may_retry() {
            if let Err(error) = incoming.retry() {
                error.into_incoming().refuse();
            }
            continue;
        }
        let Ok(permit) = handshakes.clone().try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        tokio::spawn(handshake(inner.clone(), incoming, permit, joins.clone()));
    }
}

async fn handshake(inner: Arc<Inner>, incoming: quinn::Incoming, permit: OwnedSemaphorePermit, joins: Arc<Semaphore>) {
    let remote = canonical(incoming.remote_address());
    let connection = match timeout(HANDSHAKE_TIMEOUT, incoming).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return tracing::debug!(%remote, %error, "handshake failed"),
        Err(_) => return tracing::debug!(%remote, "handshake took too long"),
    };
    drop(permit);
    let data = connection.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
    match data.as_ref().and_then(|data| data.protocol.as_deref()) {
        Some(alpn @ (MEMBER_ALPN | BULK_ALPN)) => match admit(&inner, &connection, alpn == MEMBER_ALPN).await {
            Ok(node) if alpn == BULK_ALPN => serve::run_bulk(inner, node, connection).await,
            Ok(node) => serve::run(inner, node, connection).await,
            Err(refusal) => {
                tracing::warn!(%remote, %refusal, "a peer was refused");
                CloseCode::Refused
                    .close_with(&connection, &refusal.as_of(inner.applied(), inner.history.load(Ordering::Relaxed)));
            }
        },
        Some(JOIN_ALPN) => match (inner.handler(), joins.try_acquire_owned()) {
            (Some(handler), Ok(_permit)) => {
                join::serve(&connection, &*handler).await;
                CloseCode::Done.close(&connection);
            }
            (None, _) => CloseCode::Refused.close_with(&connection, "this node cannot let others join yet"),
            (_, Err(_)) => CloseCode::Refused.close_with(&connection, "too many machines join at once; try again"),
        },
        _ => CloseCode::Refused.close_with(&connection, &Refusal::NoProtocol.to_string()),
    }
}

/// Checks the peer, sends the welcome, and stores a connection that `is_shared` by all protocols.
async fn admit(inner: &Arc<Inner>, connection: &quinn::Connection, is_shared: bool) -> Result<NodeId, Refusal> {
    let myself = inner.identity.borrow().subject();
    let (subject, key) = admission::certified(connection)?;
    let node = admission::admit(&inner.table(), myself, subject, key).inspect_err(|refusal| {
        let unknown_node = UnknownNode { addr: canonical(connection.remote_address()), fingerprint: key };
        inner.refused.note(refusal, unknown_node);
    })?;
    inner.runs.record(node, admission::run_id(connection), connection).await?;
    transport::trust(connection);
    // The peer treats the first stream from this side as the welcome. If it does not arrive, the connection is dead,
    // which the serving task will notice.
    let _ = timeout(HANDSHAKE_TIMEOUT, welcome(connection)).await;
    let still_member = || admission::admit(&inner.table(), myself, subject, key).is_ok();
    if is_shared && !inner.links.add(node, connection, still_member) {
        return Err(Refusal::NotAMember(node));
    }
    inner.errors.clear(node);
    Ok(node)
}

async fn welcome(connection: &quinn::Connection) -> Option<()> {
    let mut stream = connection.open_uni().await.ok()?;
    stream.write_all(&[WELCOME]).await.ok()
}
