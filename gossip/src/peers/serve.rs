//! Handles incoming streams. Each is passed to the service that its first byte selects.

use super::{
    Inner,
    protocol::{CloseCode, GOSSIP_MESSAGE_MAX, PeerStream, Protocol, StreamCode},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use waifud_model::ids::NodeId;

/// How long the first byte of a stream, or a whole gossip message, may take to arrive.
const FIRST_WORDS: Duration = Duration::from_secs(5);
/// Enough for the longest address with a port.
const ADDRESS_MAX: usize = 64;

/// Each connection costs both sides a ping every two seconds. So one is closed after so many looks without data.
const UNUSED: (u32, Duration) = (3, Duration::from_secs(15));

/// Handles the streams of `connection`, whose key belongs to `node`, until it ends.
pub(super) async fn run(inner: Arc<Inner>, node: NodeId, connection: quinn::Connection) {
    tracing::debug!(%node, remote = %connection.remote_address(), "connected");
    let serving = Arc::new(());
    let streams = async {
        loop {
            tokio::select! {
                stream = connection.accept_bi() => match stream {
                    Ok((send, recv)) => {
                        tokio::spawn(request(inner.clone(), node, PeerStream { send, recv }, serving.clone()));
                    }
                    Err(error) => break error,
                },
                stream = connection.accept_uni() => match stream {
                    Ok(recv) => drop(tokio::spawn(message(inner.clone(), node, recv))),
                    Err(error) => break error,
                },
            }
        }
    };
    tokio::select! {
        error = streams => tracing::debug!(%node, %error, "disconnected"),
        () = until_unused(&connection, &serving) => CloseCode::Done.close(&connection),
    }
}

/// `serving` has a clone for each request that this side still works on.
async fn until_unused(connection: &quinn::Connection, serving: &Arc<()>) {
    let (mut looks, mut before) = (0, 0);
    while looks < UNUSED.0 {
        sleep(UNUSED.1).await;
        let is_serving = Arc::strong_count(serving) > 1;
        if is_serving {
            // The caller cannot tell a long request from an unused connection. An empty stream counts as data there.
            drop(connection.open_uni().await);
        }
        let stats = connection.stats();
        let frames = stats.frame_tx.stream + stats.frame_rx.stream;
        looks = if !is_serving && frames == before { looks + 1 } else { 0 };
        before = frames;
    }
}

/// The same for a bulk connection. The pool does not close it when its node is removed, so each stream is checked.
pub(super) async fn run_bulk(inner: Arc<Inner>, node: NodeId, connection: quinn::Connection) {
    while let Ok((send, recv)) = connection.accept_bi().await {
        if !inner.table().contains_key(&node) {
            return CloseCode::Removed.close(&connection);
        }
        tokio::spawn(request(inner.clone(), node, PeerStream { send, recv }, Arc::default()));
    }
}

async fn first_byte(recv: &mut quinn::RecvStream) -> Option<u8> {
    let mut byte = [0];
    timeout(FIRST_WORDS, recv.read_exact(&mut byte)).await.ok()?.ok()?;
    Some(byte[0])
}

async fn request(inner: Arc<Inner>, node: NodeId, mut stream: PeerStream, serving: Arc<()>) {
    let Some(byte) = first_byte(&mut stream.recv).await else { return refuse(stream, StreamCode::Silent) };
    let Some((protocol, (service, runtime))) = Protocol::from_byte(byte).and_then(|p| Some((p, inner.service(p)?)))
    else {
        tracing::debug!(%node, byte, "refused a stream without a service");
        return refuse(stream, StreamCode::Unserved);
    };
    // Fails only if the stream is already closed, which the service will notice.
    let _ = stream.send.set_priority(protocol.priority());
    match runtime {
        Some(runtime) => drop(runtime.spawn(async move { (service.serve(node, stream).await, drop(serving)) })),
        None => service.serve(node, stream).await,
    }
}

fn refuse(mut stream: PeerStream, code: StreamCode) {
    // Both fail only if the stream is already closed.
    let _ = stream.send.reset(code.code());
    let _ = stream.recv.stop(code.code());
}

async fn message(inner: Arc<Inner>, node: NodeId, mut recv: quinn::RecvStream) {
    let protocol = first_byte(&mut recv).await.and_then(Protocol::from_byte);
    let longest = match protocol {
        Some(Protocol::Gossip) => GOSSIP_MESSAGE_MAX,
        Some(Protocol::Duplicate) => ADDRESS_MAX,
        _ => {
            let _ = recv.stop(StreamCode::Unserved.code());
            return;
        }
    };
    let message = match timeout(FIRST_WORDS, recv.read_to_end(longest)).await {
        Ok(Ok(message)) => message,
        // Logged, because the sender would repeat this message again and again.
        Ok(Err(quinn::ReadToEndError::TooLong)) => return tracing::warn!(%node, ?protocol, "a message is too long"),
        Ok(Err(quinn::ReadToEndError::Read(_))) | Err(_) => return,
    };
    if protocol == Some(Protocol::Duplicate) {
        inner.note_duplicate(node, &String::from_utf8_lossy(&message));
    } else if let Some(inbox) = inner.gossip() {
        // Gossip may lose messages. If the queue is full, the next message has the same data and more.
        let _ = inbox.try_send((node, Bytes::from(message)));
    }
}
