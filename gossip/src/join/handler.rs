//! The member's side of a join.
//!
//! This module checks proofs and signs certificates. The node checks tokens, assigns ids and commits the new member,
//! through [`JoinHandler`].

use super::{
    proof::{self, Direction, ProofError},
    wire::{Answer, Facts, REQUEST_MAX, Request, Welcome},
};
use crate::{
    identity::{Ca, NodePublicKey},
    table::PeerTable,
};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::{
    net::SocketAddr,
    time::{Duration, SystemTime},
};
use tokio::time::timeout;
use waifud_model::{
    digest::Fingerprint,
    ids::{NodeId, TokenId},
    name::NodeName,
    node::Capacity,
};

/// How long a whole join may take on this side; most of it is the commit.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the request may take to arrive. Until then the sender is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the joining machine may take to receive the answer.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// A machine that wants to join. So far it has only proved that it has the private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applicant {
    /// The requested name.
    pub name: NodeName,
    /// The address where peers can reach it. If the machine did not know its own, this is the address that it
    /// connected from.
    pub advertise: SocketAddr,
    pub capacity: Capacity,
    pub fingerprint: Fingerprint,
}

/// The data needed to sign a certificate.
#[derive(Debug)]
pub struct Prepared {
    /// The id for the applicant.
    pub node: NodeId,
    pub ca: Ca,
}

/// The data that a new member gets.
#[derive(Debug, Clone)]
pub struct Admission {
    pub node: NodeId,
    pub peers: PeerTable,
    /// Further data from the node; not interpreted here.
    pub extra: Vec<u8>,
}

/// Why a machine may not join. Sent to the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRefusal {
    /// The token does not exist or was revoked. A member whose replica is behind also returns this.
    #[error("the join token is unknown here, or was revoked")]
    UnknownToken,
    #[error("the join token has expired; make a new one with `waifuctl cluster token create`")]
    Expired,
    #[error("the join token is used up; make a new one with `waifuctl cluster token create`")]
    UsedUp,
    #[error("the join token's secret is wrong")]
    WrongSecret,
    #[error("the request to join cannot be used: {0}")]
    BadRequest(String),
    /// The name, the address or another unique value is taken.
    #[error("{0}")]
    Conflict(String),
    #[error("the cluster cannot take a new node now: {0}")]
    Unavailable(String),
}

impl JoinRefusal {
    /// True if other members would give the same answer, so that asking them is pointless.
    pub fn is_final(&self) -> bool {
        !matches!(self, Self::UnknownToken | Self::Unavailable(_))
    }
}

/// Decides which machines become members. The node implements it with the replicated state.
///
/// The methods are called in this order for each request. Requests may be repeated, and may reach two members at
/// once.
#[async_trait]
pub trait JoinHandler: Send + Sync + 'static {
    /// The key of `token`, even if the token has expired or is used up. That matters only for machines that are not
    /// members yet, which is checked in [`prepare`](Self::prepare).
    async fn token_key(&self, token: TokenId) -> Result<[u8; 32], JoinRefusal>;

    /// Chooses the applicant's id. If a member already has its key, this is that member's id; otherwise a new one, if
    /// `token` can still be used. Changes nothing.
    async fn prepare(&self, token: TokenId, applicant: &Applicant) -> Result<Prepared, JoinRefusal>;

    /// Makes the applicant a member and returns after the commit. If a member already has its key, perhaps under
    /// another id, it returns that member and commits nothing.
    async fn admit(&self, token: TokenId, node: NodeId, applicant: &Applicant) -> Result<Admission, JoinRefusal>;
}

/// Handles one connection of a machine that wants to join.
pub(crate) async fn serve(connection: &quinn::Connection, handler: &dyn JoinHandler) {
    let remote = connection.remote_address();
    match timeout(JOIN_TIMEOUT, exchange(connection, handler)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::info!(%remote, %error, "a join failed"),
        Err(_) => tracing::info!(%remote, "a join took too long"),
    }
}

#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("no request came")]
    Silent(#[from] tokio::time::error::Elapsed),
    #[error("the connection ended")]
    Connection(#[from] quinn::ConnectionError),
    #[error("the request did not arrive")]
    Read(#[from] quinn::ReadToEndError),
    #[error("the answer could not be sent")]
    Write(#[from] quinn::WriteError),
    #[error("the answer could not be finished")]
    Closed(#[from] quinn::ClosedStream),
    #[error("the answer could not be encoded")]
    Encode(#[from] postcard::SerializerError<!, !>),
}

async fn exchange(connection: &quinn::Connection, handler: &dyn JoinHandler) -> Result<(), ExchangeError> {
    let (mut send, request) = timeout(REQUEST_TIMEOUT, request(connection)).await??;
    let answer = match decide(connection, handler, &request).await {
        Ok(admitted) => admitted,
        Err(refusal) => {
            tracing::warn!(remote = %connection.remote_address(), %refusal, "a join was refused");
            Answer::Refused(refusal)
        }
    };
    send.write_all(&postcard::to_vec(&answer)?).await?;
    send.finish()?;
    // The connection is closed after this returns. Closing it before the answer has arrived would lose the answer.
    let _ = timeout(FETCH_TIMEOUT, send.stopped()).await;
    Ok(())
}

async fn request(connection: &quinn::Connection) -> Result<(quinn::SendStream, Vec<u8>), ExchangeError> {
    let (send, mut recv) = connection.accept_bi().await?;
    Ok((send, recv.read_to_end(REQUEST_MAX).await?))
}

async fn decide(
    connection: &quinn::Connection,
    handler: &dyn JoinHandler,
    request: &[u8],
) -> Result<Answer, JoinRefusal> {
    let bad = |what: &str| JoinRefusal::BadRequest(what.to_owned());
    let request: Request = postcard::from_bytes(request).map_err(|_| bad("it could not be decoded"))?;
    let key = handler.token_key(request.token).await?;
    proof::check(connection, Direction::Request, &key, &request.facts, &request.proof).map_err(|e| match e {
        ProofError::Wrong => JoinRefusal::WrongSecret,
        ProofError::Session => JoinRefusal::Unavailable(e.to_string()),
    })?;

    let facts: Facts = postcard::from_bytes(&request.facts).map_err(|_| bad("its facts could not be decoded"))?;
    let public = NodePublicKey::from_signing_request(&facts.signing_request).map_err(|e| bad(&e.to_string()))?;
    let applicant = Applicant {
        name: facts.name,
        advertise: known_address(facts.advertise, connection.remote_address()),
        capacity: facts.capacity,
        fingerprint: public.fingerprint(),
    };
    let sign =
        |ca: &Ca, node| ca.sign(&public, node, SystemTime::now()).map_err(|e| JoinRefusal::Unavailable(e.to_string()));

    let Prepared { node, ca } = handler.prepare(request.token, &applicant).await?;
    let mut certificate = sign(&ca, node)?;
    let Admission { node: admitted, peers, extra } = handler.admit(request.token, node, &applicant).await?;
    if admitted != node {
        // The same machine joined through another member at the same time.
        certificate = sign(&ca, admitted)?;
    }
    let welcome = Welcome { node: admitted, certificate, ca: ca.certificate().to_vec(), peers, extra };
    let unavailable = |e: &dyn std::fmt::Display| JoinRefusal::Unavailable(e.to_string());
    let welcome = postcard::to_vec(&welcome).map_err(|e| unavailable(&e))?;
    let proof = proof::prove(connection, Direction::Welcome, &key, &welcome).map_err(|e| unavailable(&e))?;
    tracing::info!(node = %admitted, name = %applicant.name, address = %applicant.advertise, "a node joined");
    Ok(Answer::Admitted { proof, welcome })
}

/// A machine that does not know its own address sends the unspecified one, with its port.
fn known_address(claimed: SocketAddr, seen: SocketAddr) -> SocketAddr {
    if claimed.ip().is_unspecified() { SocketAddr::new(seen.ip().to_canonical(), claimed.port()) } else { claimed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unspecified_address_is_replaced() {
        let seen: SocketAddr = "[::ffff:10.0.0.7]:50000".parse().unwrap();
        let filled = known_address("0.0.0.0:7400".parse().unwrap(), seen);
        assert_eq!(filled, "10.0.0.7:7400".parse().unwrap());
        assert_eq!(known_address("[::]:7400".parse().unwrap(), seen), filled);
        let claimed = "192.168.1.2:7400".parse().unwrap();
        assert_eq!(known_address(claimed, seen), claimed);
    }

    #[test]
    fn temporary_refusals_are_not_final() {
        assert!(!JoinRefusal::UnknownToken.is_final());
        assert!(!JoinRefusal::Unavailable("no quorum".into()).is_final());
        assert!(JoinRefusal::WrongSecret.is_final());
        assert!(JoinRefusal::Expired.is_final());
    }
}
