//! The joining machine's side of a join. It tries the addresses in the token in order, until a member accepts it.

use super::{
    handler::JoinRefusal,
    pinned,
    proof::{self, Direction},
    token::JoinToken,
    wire::{ANSWER_MAX, Answer, Facts, Request, Welcome},
};
use crate::{
    identity::{Identity, IdentityError, KeyError, NodeKey, pin},
    table::PeerTable,
};
use rustls::AlertDescription;
use std::{
    fmt, io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::time::timeout;
use waifud_model::{name::NodeName, node::Capacity};

/// How long to wait for a connection to one address. A user is waiting, and there are at most five addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the cluster may take to decide. The member itself has a shorter limit.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long closing the connection may take.
const FAREWELL: Duration = Duration::from_millis(200);
/// The server name in the TLS handshake; members ignore it.
const SERVER_NAME: &str = "join.waifud.internal";

/// What a joining machine reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoiningNode {
    /// The requested name; unique in the cluster.
    pub name: NodeName,
    /// The address where peers can reach it. If the IP is unspecified (`0.0.0.0`), the member uses the one that this
    /// machine connected from.
    pub advertise: SocketAddr,
    pub capacity: Capacity,
}

#[derive(Debug, Clone)]
pub struct Joined {
    /// The machine's identity. Store it before doing anything else.
    pub identity: Identity,
    /// All members, including this machine.
    pub peers: PeerTable,
    /// Further data from the member's node.
    pub extra: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    #[error("no answer")]
    NoAnswer,
    /// The address responds, but does not belong to this cluster.
    #[error("what answers is not accepted as a member of the token's cluster: {0}")]
    NotTheCluster(String),
    #[error("it runs waifud 0.4 or older")]
    Older,
    #[error("the connection ended: {0}")]
    Ended(String),
    #[error("its answer cannot be used: {0}")]
    BadAnswer(String),
    /// The peer accepted the request but does not know the token: it is an impostor with the cluster's CA key.
    #[error("it could not prove that it knows the token")]
    Unproven,
    /// The member refused, but another one may accept.
    #[error(transparent)]
    Refused(JoinRefusal),
}

/// Why this machine did not join. A failed attempt leaves nothing behind and can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster refused, and would do so again.
    #[error("{addr} refused: {refusal}")]
    Refused { addr: SocketAddr, refusal: JoinRefusal },
    #[error("no member could be joined; if all nodes have moved since the token was made, make a new one there{}", Attempts(.0))]
    Nobody(Vec<(SocketAddr, AttemptError)>),
    #[error("{0} runs waifud 0.4 or older: first upgrade waifud on all nodes")]
    Older(SocketAddr),
    #[error("this machine's key cannot be used")]
    Key(#[from] KeyError),
    #[error("TLS cannot be set up")]
    Tls(#[from] rustls::Error),
    #[error("no UDP socket could be opened")]
    Socket(#[from] io::Error),
    #[error("the request to join cannot be encoded")]
    Encode(#[from] postcard::SerializerError<!, !>),
}

/// Prints one line for each address.
struct Attempts<'a>(&'a [(SocketAddr, AttemptError)]);

impl fmt::Display for Attempts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(addr, error)| write!(f, "\n  {addr}: {error}"))
    }
}

/// Joins with `token`. After any failure, call it again with the same `key`. If an earlier attempt succeeded but its
/// answer was lost, this machine becomes that node. Tries all addresses in the token, unless a refusal is final.
pub async fn redeem(token: &JoinToken, joining_node: &JoiningNode, key: &NodeKey) -> Result<Joined, JoinError> {
    let facts = Facts {
        name: joining_node.name.clone(),
        advertise: joining_node.advertise,
        capacity: joining_node.capacity.clone(),
        signing_request: key.signing_request()?,
    };
    let facts = postcard::to_vec(&facts)?;
    let config = pinned::client_config(token.ca_pin(), token.cluster())?;
    let mut attempts = Vec::new();
    for addr in token.addresses() {
        let local: SocketAddr =
            if addr.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
        let mut endpoint = quinn::Endpoint::client(local)?;
        endpoint.set_default_client_config(config.clone());
        let outcome = attempt(&endpoint, *addr, token, &facts, key).await;
        endpoint.close(quinn::VarInt::from_u32(0), b"");
        let _ = timeout(FAREWELL, endpoint.wait_idle()).await;
        match outcome {
            Ok(joined) => return Ok(joined),
            Err(AttemptError::Refused(refusal)) if refusal.is_final() => {
                return Err(JoinError::Refused { addr: *addr, refusal });
            }
            Err(error) => attempts.push((*addr, error)),
        }
    }
    if let Some((addr, _)) = attempts.iter().find(|(_, error)| matches!(error, AttemptError::Older)) {
        return Err(JoinError::Older(*addr));
    }
    Err(JoinError::Nobody(attempts))
}

async fn attempt(
    endpoint: &quinn::Endpoint,
    addr: SocketAddr,
    token: &JoinToken,
    facts: &[u8],
    key: &NodeKey,
) -> Result<Joined, AttemptError> {
    let connecting = endpoint.connect(addr, SERVER_NAME).map_err(|e| AttemptError::Ended(e.to_string()))?;
    let connection = match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(quinn::ConnectionError::TransportError(e))) => return Err(AttemptError::NotTheCluster(e.reason)),
        Ok(Err(quinn::ConnectionError::ConnectionClosed(close)))
            if close.error_code
                == quinn::TransportErrorCode::crypto(AlertDescription::NoApplicationProtocol.into()) =>
        {
            return Err(AttemptError::Older);
        }
        Ok(Err(quinn::ConnectionError::TimedOut)) | Err(_) => return Err(AttemptError::NoAnswer),
        Ok(Err(e)) => return Err(AttemptError::Ended(e.to_string())),
    };
    let proof = proof::prove(&connection, Direction::Request, &token.key(), facts)
        .map_err(|e| AttemptError::Ended(e.to_string()))?;
    let request = Request { token: token.id(), proof, facts: facts.to_vec() };
    let request = postcard::to_vec(&request).map_err(|e| AttemptError::Ended(e.to_string()))?;
    let answer = match timeout(ANSWER_TIMEOUT, ask(&connection, &request)).await {
        Ok(Some(answer)) => answer,
        Ok(None) => return Err(AttemptError::Ended(close_reason(&connection))),
        Err(_) => return Err(AttemptError::NoAnswer),
    };
    match postcard::from_bytes(&answer).map_err(|_| AttemptError::BadAnswer("it could not be decoded".into()))? {
        Answer::Refused(refusal) => Err(AttemptError::Refused(refusal)),
        Answer::Admitted { proof, welcome } => {
            proof::check(&connection, Direction::Welcome, &token.key(), &welcome, &proof)
                .map_err(|_| AttemptError::Unproven)?;
            let welcome: Welcome = postcard::from_bytes(&welcome)
                .map_err(|_| AttemptError::BadAnswer("its welcome could not be decoded".into()))?;
            become_member(token, key, welcome)
        }
    }
}

/// Sends the request and returns the answer; none if the connection ended.
async fn ask(connection: &quinn::Connection, request: &[u8]) -> Option<Vec<u8>> {
    let (mut send, mut recv) = connection.open_bi().await.ok()?;
    send.write_all(request).await.ok()?;
    send.finish().ok()?;
    recv.read_to_end(ANSWER_MAX).await.ok()
}

/// Checks the member's answer. The certificate must be for this machine's key, in the token's cluster, and signed by
/// the pinned CA.
fn become_member(token: &JoinToken, key: &NodeKey, welcome: Welcome) -> Result<Joined, AttemptError> {
    let bad = |what: &str| AttemptError::BadAnswer(what.to_owned());
    if pin(&welcome.ca) != token.ca_pin() {
        return Err(bad("it names another CA"));
    }
    let identity = Identity::new(key.clone(), &welcome.certificate, &welcome.ca)
        .map_err(|e: IdentityError| AttemptError::BadAnswer(e.to_string()))?;
    if identity.subject().cluster != token.cluster() || identity.node() != welcome.node {
        return Err(bad("its certificate is for another node"));
    }
    if welcome.peers.get(&welcome.node).is_none_or(|peer| peer.fingerprint != identity.fingerprint()) {
        return Err(bad("this machine is not among the members"));
    }
    Ok(Joined { identity, peers: welcome.peers, extra: welcome.extra })
}

fn close_reason(connection: &quinn::Connection) -> String {
    match connection.close_reason() {
        Some(quinn::ConnectionError::ApplicationClosed(close)) => String::from_utf8_lossy(&close.reason).into_owned(),
        Some(error) => error.to_string(),
        None => "the answer was broken off".into(),
    }
}
