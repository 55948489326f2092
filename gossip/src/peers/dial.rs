//! Connects to nodes and opens streams.
//!
//! Each dial has its own task. So a caller that gives up does not cancel the dial for others that wait for it, and
//! retrying does not restart it.

use super::{
    Inner,
    admission::{self, Refusal},
    error::PeerError,
    link::{Next, search},
    protocol::{CloseCode, MEMBER_ALPN, PeerStream, Protocol, StreamCode, WELCOME},
    serve, tls,
};
use crate::table::Peer;
use bytes::Bytes;
use quinn::ConnectionError;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use waifud_model::ids::NodeId;

/// How long a dial may take, including handshake and welcome. A request to another node has a second in total.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it may take to open a stream on an existing connection. This waits only if the peer limits the number of
/// streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Attempts to open a stream. The second is for the case that a pooled connection turns out to be dead.
const TRIES: usize = 2;

/// Opens a bidirectional stream to `to`.
pub(super) async fn open(inner: &Arc<Inner>, to: NodeId, protocol: Protocol) -> Result<PeerStream, PeerError> {
    let mut last = PeerError::ShuttingDown;
    for _ in 0..TRIES {
        let connection = connection(inner, to).await?;
        match timeout(OPEN_TIMEOUT, connection.open_bi()).await {
            Ok(Ok((mut send, recv))) => {
                begin(to, &mut send, protocol).await?;
                return Ok(PeerStream { send, recv });
            }
            Ok(Err(error)) => last = lost(inner, to, &error),
            Err(_) => return Err(PeerError::Timeout { node: to, after: OPEN_TIMEOUT }),
        }
    }
    Err(last)
}

/// Sends `message` on its own unidirectional stream and waits until it has arrived. So callers that send one message
/// after another never fill a slow connection with outdated ones. If the future is dropped early, the stream is reset
/// and nothing is delivered in part.
pub(super) async fn send_uni(
    inner: &Arc<Inner>,
    to: NodeId,
    protocol: Protocol,
    message: Bytes,
) -> Result<(), PeerError> {
    let connection = connection(inner, to).await?;
    let mut send = match timeout(OPEN_TIMEOUT, connection.open_uni()).await {
        Ok(opened) => opened.map_err(|error| lost(inner, to, &error))?,
        Err(_) => return Err(PeerError::Timeout { node: to, after: OPEN_TIMEOUT }),
    };
    begin(to, &mut send, protocol).await?;
    let lost = |why: String| PeerError::Lost { node: to, why };
    let mut whole = ResetOnDrop(send);
    whole.0.write_chunk(message).await.map_err(|e| lost(e.to_string()))?;
    whole.0.finish().map_err(|e| lost(e.to_string()))?;
    match whole.0.stopped().await {
        Ok(None) => Ok(()),
        Ok(Some(code)) => Err(PeerError::Reset { node: to, code: code.into_inner() }),
        Err(error) => Err(lost(error.to_string())),
    }
}

/// Resets a stream if it is dropped before all data has arrived. By default quinn would finish it with incomplete
/// data.
struct ResetOnDrop(quinn::SendStream);

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        // Fails if there is nothing left to reset.
        let _ = self.0.reset(StreamCode::GivenUp.code());
    }
}

pub(super) async fn begin(to: NodeId, send: &mut quinn::SendStream, protocol: Protocol) -> Result<(), PeerError> {
    let lost = |why: String| PeerError::Lost { node: to, why };
    send.set_priority(protocol.priority()).map_err(|e| lost(e.to_string()))?;
    send.write_all(&[protocol as u8]).await.map_err(|e| lost(e.to_string()))
}

fn lost(inner: &Inner, to: NodeId, error: &ConnectionError) -> PeerError {
    if inner.stop.is_cancelled() {
        return PeerError::ShuttingDown;
    }
    PeerError::Lost { node: to, why: reason(error) }
}

pub(super) async fn connection(inner: &Arc<Inner>, to: NodeId) -> Result<quinn::Connection, PeerError> {
    loop {
        if inner.stop.is_cancelled() {
            return Err(PeerError::ShuttingDown);
        }
        if to == inner.me() {
            return Err(PeerError::Myself(to));
        }
        let peer = inner.table().get(&to).cloned().ok_or(PeerError::Unknown(to))?;
        let mut dialling = match inner.links.next(to, Instant::now()) {
            Next::Use(connection) => return Ok(connection),
            Next::Fail(error) => return Err(error),
            Next::Wait(dialling) => dialling,
            Next::Dial(done) => {
                let dialling = done.subscribe();
                inner.runtime.spawn(dial_and_note(inner.clone(), to, peer, done));
                dialling
            }
        };
        // The dialling task closes this when it ends, in any case. The link then has the result.
        while dialling.changed().await.is_ok() {}
    }
}

async fn dial_and_note(inner: Arc<Inner>, to: NodeId, peer: Peer, done: watch::Sender<()>) {
    let outcome = tokio::select! {
        () = inner.stop.cancelled() => Err(PeerError::ShuttingDown),
        outcome = search::find(&inner, to, &peer) => outcome,
    };
    match outcome {
        Ok(connection) => {
            inner.links.dialled(to);
            inner.errors.clear(to);
            tokio::spawn(serve::run(inner.clone(), to, connection));
        }
        Err(error) => {
            tracing::debug!(%error, "dial failed");
            inner.note_failure(to, &error);
            // The member may have connected from its side meanwhile. No later dial would clear the error then.
            if matches!(error, PeerError::Unreachable { .. }) && inner.links.has(to) {
                inner.errors.clear(to);
            }
            inner.links.failed(to, error, Instant::now());
        }
    }
    drop(done);
}

/// Connects to `to` at the address in `peer`, verifies the peer's identity and waits for the welcome. Pass the
/// connection to [`add_to_pool`].
pub(super) async fn greet(inner: &Arc<Inner>, to: NodeId, peer: &Peer) -> Result<quinn::Connection, PeerError> {
    greet_for(inner, to, peer, MEMBER_ALPN).await
}

pub(super) async fn greet_for(
    inner: &Arc<Inner>,
    to: NodeId,
    peer: &Peer,
    alpn: &[u8],
) -> Result<quinn::Connection, PeerError> {
    let unreachable = |why: String| PeerError::Unreachable { node: to, name: peer.name.clone(), addr: peer.addr, why };
    let impostor = |why: String| PeerError::Impostor { node: to, name: peer.name.clone(), addr: peer.addr, why };
    let identity = inner.identity.borrow().clone();
    let config = tls::client_config(&identity, &inner.members, alpn).map_err(|e| unreachable(e.to_string()))?;
    let connecting =
        inner.endpoint.connect_with(config, peer.addr, &to.dns_name()).map_err(|e| unreachable(e.to_string()))?;
    let connection = connecting.await.map_err(|e| match &e {
        // If the server's certificate is refused on this side, the error is a TLS alert.
        ConnectionError::TransportError(e) => impostor(e.to_string()),
        e => unreachable(reason(e)),
    })?;
    let verdict = admission::certified(&connection)
        .and_then(|(subject, key)| admission::admit_only(&inner.table(), identity.subject(), subject, key, to));
    if let Err(refusal) = verdict {
        CloseCode::Refused.close_with(&connection, &refusal.to_string());
        return Err(impostor(refusal.to_string()));
    }
    if let Err(error) = welcome(&connection).await {
        let why = reason(&error);
        return Err(match &error {
            ConnectionError::ApplicationClosed(close) if close.error_code != CloseCode::Refused.code() => {
                unreachable(why)
            }
            // TLS itself refuses a certificate of another CA, and closes the connection below the application layer.
            ConnectionError::ApplicationClosed(_) | ConnectionError::ConnectionClosed(_) => {
                PeerError::Refused { node: to, name: peer.name.clone(), addr: peer.addr, why }
            }
            _ => unreachable(why),
        });
    }
    if let Err(refusal) = inner.runs.record(to, admission::run_id(&connection), &connection).await {
        CloseCode::Refused.close_with(&connection, &refusal.to_string());
        return Err(impostor(refusal.to_string()));
    }
    Ok(connection)
}

/// Adds a connection to `to` to the pool.
pub(super) fn add_to_pool(
    inner: &Inner,
    to: NodeId,
    peer: &Peer,
    connection: quinn::Connection,
) -> Result<quinn::Connection, PeerError> {
    let still_member = || inner.table().get(&to).is_some_and(|now| now.fingerprint == peer.fingerprint);
    if !inner.links.add(to, &connection, still_member) {
        CloseCode::Refused.close_with(&connection, &Refusal::NotAMember(to).to_string());
        return Err(PeerError::Unknown(to));
    }
    Ok(connection)
}

/// Waits until the other side has admitted this node.
pub(super) async fn welcome(connection: &quinn::Connection) -> Result<(), ConnectionError> {
    let mut stream = connection.accept_uni().await?;
    let mut byte = [0];
    if stream.read_exact(&mut byte).await.is_ok() && byte == [WELCOME] {
        return Ok(());
    }
    // Either the connection was closed with a reason, or the peer uses another protocol.
    CloseCode::Refused.close_with(connection, "that is no welcome");
    Err(connection.closed().await)
}

/// Why a connection ended, with the peer's own text if it sent one.
pub(super) fn reason(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ApplicationClosed(close) if !close.reason.is_empty() => {
            String::from_utf8_lossy(&close.reason).into_owned()
        }
        ConnectionError::TimedOut => "no answer".into(),
        error => error.to_string(),
    }
}
