//! Connects a WebSocket to a console until either of them ends.
//!
//! A session also ends if the viewer stops responding, if the viewer's token is revoked or expires, or if the VM
//! leaves the token's scope. The permission is checked repeatedly, because a console can stay open for a long time.

use crate::{app::App, caller::Caller, view::token::rights_now};
use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use bytes::{Bytes, BytesMut};
use futures::{
    SinkExt as _, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{MissedTickBehavior, interval, timeout},
};
use waifud_api::console::ToConsole;
use waifud_consensus::{
    Handle,
    state::{SubjectKey, View},
};
use waifud_control::ports::consoles::{Attached, FromViewer, Line, ToViewer};
use waifud_model::{
    ids::{NodeId, VmId},
    token::Role,
    vm::Phase,
};

const PING: Duration = Duration::from_secs(10);
/// How often the viewer's permission is checked. A revoked token must take effect quickly.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A viewer who has not responded for this long is disconnected. It covers three pings.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long closing the connection may take.
const FAREWELL: Duration = Duration::from_secs(1);
/// How many bytes are read from a screen at once.
const CHUNK: usize = 32 << 10;

/// A viewer whose permission is checked repeatedly.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    app: App,
    caller: Caller,
    /// None for a reader without a scope whose data needs no VM.
    vm: Option<VmId>,
    /// Set if the session ends when the VM leaves this node. Its client then connects again.
    owner: Option<NodeId>,
}

/// The reason why a session ends, which is sent to the viewer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Left,
    Silent,
    /// The node is stopping, or the console was closed here. Reconnecting may help.
    Away,
    Over,
    Forbidden,
    /// The VM is being deleted, or no longer exists.
    Deleted,
}

impl Reader {
    /// A viewer of a VM, whose permission is checked against this node's replica.
    pub(crate) fn new(app: &App, caller: Caller, vm: impl Into<Option<VmId>>) -> Self {
        Self { app: app.clone(), caller, vm: vm.into(), owner: None }
    }

    /// Returns when the viewer loses permission, or when the VM is deleted.
    pub(crate) async fn forbidden(&self) {
        self.end().await;
    }

    async fn end(&self) -> End {
        let mut tick = interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            if let Some(end) = self.ended(&self.app.consensus).await {
                return end;
            }
        }
    }

    async fn ended(&self, consensus: &Handle) -> Option<End> {
        let (Self { caller, vm, owner, .. }, now) = (self.clone(), self.app.clock.now());
        let check = move |view: &View<'_>| {
            let rights =
                rights_now(view, &caller, now)?.filter(|now| now.role.includes(caller.role.min(Role::Operator)));
            let Some(Caller { scope, .. }) = rights else { return Ok(Some(End::Forbidden)) };
            let Some(vm) = vm else { return Ok((!scope.has(caller.scope.labels())).then_some(End::Forbidden)) };
            if !view.sees(&scope, &SubjectKey::Vm(vm))? {
                return Ok(Some(End::Forbidden));
            }
            Ok(match view.vm(vm)?.filter(|vm| vm.phase != Phase::Deleting) {
                Some(vm) => owner.filter(|owner| *owner != vm.node).map(|_| End::Away),
                None => Some(End::Deleted),
            })
        };
        consensus.read(check).await.unwrap_or_else(|error| {
            // If the replica cannot be read, the viewer keeps access, and the next check follows soon.
            tracing::warn!(%error, "the permission of a viewer could not be checked");
            None
        })
    }
}

pub(crate) async fn serial(socket: WebSocket, attached: Attached, reader: Reader) {
    let reader = Reader { owner: Some(reader.app.node), ..reader };
    let (mut sink, mut stream) = socket.split();
    let Attached { mut output, input } = attached;
    let shown = async {
        let mut ping = pings();
        loop {
            let message = tokio::select! {
                biased;
                next_output = output.recv() => match next_output {
                    Some(ToViewer::Bytes(bytes)) => Message::Binary(bytes),
                    Some(ToViewer::Control(message)) => match serde_json::to_string(&message) {
                        Ok(json) => Message::Text(json.into()),
                        Err(error) => {
                            tracing::error!(%error, "a console message could not be serialized");
                            continue;
                        }
                    },
                    None => return End::Away,
                },
                _ = ping.tick() => Message::Ping(Bytes::new()),
            };
            if sink.send(message).await.is_err() {
                return End::Left;
            }
        }
    };
    let typed = async {
        loop {
            let heard = match next(&mut stream).await {
                Ok(Message::Binary(bytes)) => FromViewer::Bytes(bytes),
                Ok(Message::Text(text)) => match serde_json::from_str::<ToConsole>(&text) {
                    Ok(message) => FromViewer::Control(message),
                    Err(error) => {
                        tracing::debug!(%error, "a viewer's message could not be parsed");
                        continue;
                    }
                },
                Ok(_) => continue,
                Err(end) => return end,
            };
            if input.send(heard).await.is_err() {
                return End::Away;
            }
        }
    };
    let end = tokio::select! { end = shown => end, end = typed => end, end = reader.end() => end };
    close(sink, stream, end).await;
}

/// Runs a session of a screen, which only carries bytes.
pub(crate) async fn screen(socket: WebSocket, line: Box<dyn Line>, reader: Reader) {
    let (mut sink, mut stream) = socket.split();
    let (mut from_guest, mut to_guest) = tokio::io::split(line);
    let shown = async {
        let mut ping = pings();
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            let message = tokio::select! {
                biased;
                read = from_guest.read_buf(&mut chunk) => match read {
                    Ok(0) | Err(_) => return End::Over,
                    Ok(_) => Message::Binary(chunk.freeze()),
                },
                _ = ping.tick() => Message::Ping(Bytes::new()),
            };
            if sink.send(message).await.is_err() {
                return End::Left;
            }
        }
    };
    let typed = async {
        loop {
            match next(&mut stream).await {
                Ok(Message::Binary(bytes)) if to_guest.write_all(&bytes).await.is_err() => return End::Over,
                Ok(_) => {}
                Err(end) => return end,
            }
        }
    };
    let end = tokio::select! { end = shown => end, end = typed => end, end = reader.end() => end };
    close(sink, stream, end).await;
}

fn pings() -> tokio::time::Interval {
    let mut ping = interval(PING);
    ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ping
}

/// Receives the next frame. Answers to pings also reset the deadline.
async fn next(stream: &mut SplitStream<WebSocket>) -> Result<Message, End> {
    match timeout(DEADLINE, stream.next()).await {
        Err(_) => Err(End::Silent),
        Ok(None | Some(Err(_) | Ok(Message::Close(_)))) => Err(End::Left),
        Ok(Some(Ok(message))) => Ok(message),
    }
}

/// Sends the reason, and reads until the other side closes too. Otherwise a client that is still sending its own close
/// frame would see a broken connection (RFC 6455, section 7.1.1).
async fn close(mut sink: SplitSink<WebSocket, Message>, mut stream: SplitStream<WebSocket>, end: End) {
    let (code, reason) = match end {
        End::Left => (close_code::NORMAL, ""),
        End::Silent => (close_code::AWAY, "no sign of life for 30 s"),
        End::Away => (close_code::AWAY, "the console was closed here; connect again"),
        End::Over => (close_code::NORMAL, "the guest went off"),
        End::Forbidden => (close_code::POLICY, "the token was revoked, has expired or is not for this VM any more"),
        End::Deleted => (close_code::NORMAL, "the VM was deleted"),
    };
    let words = async {
        // Sending fails if the viewer has already left, which does not matter.
        let _ = sink.send(Message::Close(Some(CloseFrame { code, reason: reason.into() }))).await;
        while matches!(stream.next().await, Some(Ok(message)) if !matches!(message, Message::Close(_))) {}
        let _ = sink.close().await;
    };
    let _ = timeout(FAREWELL, words).await;
}
