//! Dials a member at all possible addresses: the last proven one, the recorded one, and those that others have
//! reported.
//!
//! The dials start shortly after one another, and the first that proves the member's key is used.

use super::super::{
    Inner,
    dial::{self, DIAL_TIMEOUT},
    error::PeerError,
    serve,
};
use crate::table::Peer;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};
use waifud_model::ids::NodeId;

/// How long to wait before the next address is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(100);
/// The time limit for a single address when no caller waits for the result.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to `to`, within [`DIAL_TIMEOUT`].
pub(in crate::peers) async fn find(
    inner: &Arc<Inner>,
    to: NodeId,
    peer: &Peer,
) -> Result<quinn::Connection, PeerError> {
    let until = Instant::now() + DIAL_TIMEOUT;
    let mut dials = JoinSet::new();
    for (turn, addr) in (0..).zip(inner.links.book.candidates(to, peer)) {
        let (inner, there) = (inner.clone(), Peer { addr, ..peer.clone() });
        dials.spawn(async move {
            sleep(HEAD_START * turn).await;
            dial::greet(&inner, to, &there).await
        });
    }
    let mut failure = None;
    while let Ok(Some(dialled)) = timeout_at(until, dials.join_next()).await {
        match dialled {
            Ok(Ok(connection)) => return dial::add_to_pool(inner, to, peer, connection),
            Ok(Err(error)) => {
                failure = Some(match failure {
                    Some(known) => more_informative(known, error),
                    None => error,
                });
            }
            // The dial panicked, which is already logged.
            Err(_) => {}
        }
    }
    Err(failure.unwrap_or_else(|| PeerError::Unreachable {
        node: to,
        name: peer.name.clone(),
        addr: peer.addr,
        why: "no answer".into(),
    }))
}

/// The more informative error: first a refusal by the member itself, then an answer of another peer, then no answer.
fn more_informative(one: PeerError, other: PeerError) -> PeerError {
    let rank = |error: &PeerError| match error {
        PeerError::Refused { .. } => 2,
        PeerError::Impostor { .. } => 1,
        _ => 0,
    };
    if rank(&other) > rank(&one) { other } else { one }
}

/// Whether `node` answers at `addr`. The resulting connection is kept and used like any other.
pub(in crate::peers) async fn reaches(inner: &Arc<Inner>, node: NodeId, peer: &Peer, addr: SocketAddr) -> bool {
    let there = Peer { addr, ..peer.clone() };
    let Ok(Ok(connection)) = timeout(TIMEOUT, dial::greet(inner, node, &there)).await else { return false };
    let Ok(connection) = dial::add_to_pool(inner, node, peer, connection) else { return false };
    tokio::spawn(serve::run(inner.clone(), node, connection));
    true
}
