//! The simulated network between the nodes. It delays, loses and duplicates messages, and can disconnect nodes in one or both
//! directions.
//!
//! As with QUIC, only an answer shows that a request was served. Proposals are never duplicated, because a stream delivers its
//! bytes once.

use super::{planted::Planted, rng::SimRng, trace::Trace};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::{
    runtime::Handle as Runtime,
    sync::oneshot,
    time::{sleep, timeout},
};
use waifud_consensus::{Handle, RpcKind, Transport, TransportError};
use waifud_model::ids::NodeId;

/// The network's faults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quality {
    /// How many of a thousand messages are lost.
    pub(crate) loss: u64,
    /// How many of a thousand Raft messages arrive twice.
    pub(crate) twice: u64,
    /// How many of a thousand messages take up to three seconds.
    pub(crate) late: u64,
    /// The longest delay of the other messages, in microseconds.
    pub(crate) micros: u64,
}

impl Quality {
    /// A network without faults.
    pub(crate) const GOOD: Self = Self { loss: 0, twice: 0, late: 0, micros: 1_000 };
}

#[derive(Debug)]
struct Inner {
    /// The nodes that run, with their runtimes.
    up: BTreeMap<NodeId, (Handle, Runtime)>,
    /// Pairs of nodes where the first cannot send to the second.
    cut: BTreeSet<(NodeId, NodeId)>,
    quality: Quality,
    rng: SimRng,
    messages: u64,
    snapshots: u64,
    /// The node that receives changed log entries.
    corrupted: Option<NodeId>,
    /// The log index at which each node joined.
    joined: BTreeMap<NodeId, u64>,
    /// Each node's own node table, and the index at which it was read.
    tables: BTreeMap<NodeId, (u64, BTreeSet<NodeId>)>,
}

/// The network. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct Fabric {
    inner: Arc<Mutex<Inner>>,
    trace: Trace,
}

/// The delivery of one message.
struct Delivery {
    number: u64,
    takes: Duration,
    lost: bool,
    again: Option<Duration>,
}

impl Fabric {
    pub(crate) fn new(rng: SimRng, trace: Trace) -> Self {
        let inner = Inner {
            up: BTreeMap::new(),
            cut: BTreeSet::new(),
            quality: Quality::GOOD,
            rng,
            messages: 0,
            snapshots: 0,
            corrupted: None,
            joined: BTreeMap::new(),
            tables: BTreeMap::new(),
        };
        Self { inner: Arc::new(Mutex::new(inner)), trace }
    }

    pub(crate) fn transport(&self, from: NodeId) -> Arc<dyn Transport> {
        Arc::new(Line { from, fabric: self.clone() })
    }

    /// Connects a node that has started.
    pub(crate) fn attach(&self, node: NodeId, handle: Handle) {
        self.inner.lock().up.insert(node, (handle, Runtime::current()));
    }

    /// Disconnects a node that has stopped.
    pub(crate) fn detach(&self, node: NodeId) {
        self.inner.lock().up.remove(&node);
    }

    /// Records the log index at which a node became a member.
    pub(crate) fn joined(&self, node: NodeId, index: u64) {
        self.inner.lock().joined.insert(node, index);
    }

    /// Drops all messages from one node to another.
    pub(crate) fn cut(&self, from: NodeId, to: NodeId) {
        self.inner.lock().cut.insert((from, to));
    }

    /// Reconnects all nodes.
    pub(crate) fn reconnect_all(&self) {
        self.inner.lock().cut.clear();
    }

    /// Sets the network's faults.
    pub(crate) fn set_quality(&self, quality: Quality) {
        self.inner.lock().quality = quality;
    }

    /// Changes the log entries that are sent to a node: see [`Planted::Divergence`].
    pub(crate) fn corrupt(&self, planted: Option<Planted>, node: NodeId) {
        self.inner.lock().corrupted = (planted == Some(Planted::Divergence)).then_some(node);
    }

    /// Whether one node can send messages to another, apart from random loss.
    pub(crate) fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        let inner = self.inner.lock();
        inner.up.contains_key(&from) && inner.up.contains_key(&to) && !inner.cut.contains(&(from, to))
    }

    /// The number of messages and snapshots sent so far.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let inner = self.inner.lock();
        (inner.messages, inner.snapshots)
    }

    fn send(&self, from: NodeId, to: NodeId, kind: Option<RpcKind>, size: usize) -> Delivery {
        let mut inner = self.inner.lock();
        inner.messages += 1;
        let number = inner.messages;
        let Quality { loss, twice, late, micros } = inner.quality;
        let raft = matches!(kind, Some(RpcKind::AppendEntries | RpcKind::Vote | RpcKind::PreVote));
        let takes = if inner.rng.permille(late) {
            inner.rng.millis(100..3000)
        } else {
            Duration::from_micros(inner.rng.within(100..micros.max(101)))
        };
        let lost = inner.rng.permille(loss);
        let again = (raft && inner.rng.permille(twice)).then(|| inner.rng.millis(1..1500));
        drop(inner);
        let what = kind.map_or_else(|| "Snapshot".to_owned(), |kind| format!("{kind:?}"));
        self.trace.line(format_args!(
            "msg {number} {from}>{to} {what} {size} takes {takes:?}{}{}",
            if lost { ", lost" } else { "" },
            if again.is_some() { ", twice" } else { "" }
        ));
        Delivery { number, takes, lost, again }
    }

    /// The receiver of a message that arrives now.
    fn arrive(&self, from: NodeId, to: NodeId) -> Arrival {
        let inner = self.inner.lock();
        if inner.cut.contains(&(from, to)) {
            return Arrival::Silence;
        }
        inner.up.get(&to).cloned().map_or(Arrival::NotListening, Arrival::At)
    }

    /// Whether both nodes accept each other. Like the real endpoint, a node rejects peers that are not in its node table.
    async fn admits(&self, from: NodeId, to: NodeId) -> bool {
        self.knows(from, to).await && self.knows(to, from).await
    }

    async fn knows(&self, judge: NodeId, other: NodeId) -> bool {
        let (handle, known, joined) = {
            let inner = self.inner.lock();
            let Some((handle, _)) = inner.up.get(&judge).cloned() else { return true };
            (handle, inner.tables.get(&judge).cloned(), inner.joined.get(&other).copied())
        };
        let index = handle.applied().borrow().index;
        let table = match known.filter(|(at, _)| *at == index) {
            Some((_, table)) => table,
            None => {
                // An unreadable table rejects no peer.
                let nodes = handle.read(|view| view.nodes()).await.unwrap_or_default();
                let table: BTreeSet<_> = nodes.into_iter().map(|node| node.id).collect();
                self.inner.lock().tables.insert(judge, (index, table.clone()));
                table
            }
        };
        // A replica that lacks its own node, or has not applied the other node's join, cannot judge.
        !table.contains(&judge) || table.contains(&other) || joined.is_none_or(|at| at > index)
    }

    /// Delays an answer and returns whether it arrives.
    async fn back(&self, from: NodeId, to: NodeId, number: u64, size: usize) -> bool {
        let (takes, lost) = {
            let mut inner = self.inner.lock();
            let Quality { loss, late, micros, .. } = inner.quality;
            let takes = if inner.rng.permille(late) {
                inner.rng.millis(100..3000)
            } else {
                Duration::from_micros(inner.rng.within(100..micros.max(101)))
            };
            (takes, inner.rng.permille(loss))
        };
        self.trace.line(format_args!("ans {number} {size} takes {takes:?}{}", if lost { ", lost" } else { "" }));
        sleep(takes).await;
        !lost && !self.inner.lock().cut.contains(&(from, to))
    }

    fn bytes_for(&self, to: NodeId, kind: RpcKind, body: Bytes) -> Bytes {
        let corrupted = kind == RpcKind::AppendEntries && self.inner.lock().corrupted == Some(to);
        if !corrupted {
            return body;
        }
        // VM names begin with this text. Changing a letter of a name makes the replica's state differ.
        let mut bytes = body.to_vec();
        let found = bytes.windows(6).position(|window| window == b"guest-");
        if let Some(at) = found {
            bytes[at] = b'q';
        }
        bytes.into()
    }
}

enum Arrival {
    At((Handle, Runtime)),
    /// The machine is up, but the daemon is not.
    NotListening,
    Silence,
}

#[derive(Debug)]
struct Line {
    from: NodeId,
    fabric: Fabric,
}

type Answer = Result<Bytes, TransportError>;

impl Line {
    /// Delivers a message and its answer, even if the caller no longer waits.
    async fn carry(self, to: NodeId, kind: RpcKind, body: Bytes, delivery: Delivery, answer: oneshot::Sender<Answer>) {
        sleep(delivery.takes).await;
        if delivery.lost {
            return hold(answer).await;
        }
        let (peer, runtime) = match self.fabric.arrive(self.from, to) {
            Arrival::At(peer) => peer,
            Arrival::Silence => return hold(answer).await,
            Arrival::NotListening => return drop(answer.send(Err(not_listening(to)))),
        };
        if !self.fabric.admits(self.from, to).await {
            return drop(answer.send(Err(not_a_member(to))));
        }
        let (from, body) = (self.from, self.fabric.bytes_for(to, kind, body));
        let Ok(served) = runtime.spawn(async move { peer.serve_call(from, kind, body).await }).await else {
            return hold(answer).await;
        };
        let size = served.as_ref().map_or(0, Bytes::len);
        if self.fabric.back(to, self.from, delivery.number, size).await {
            // The caller may have given up.
            let _ = answer.send(served.map_err(|error| broken(to, &error)));
        } else {
            hold(answer).await;
        }
    }
}

#[async_trait]
impl Transport for Line {
    async fn call(&self, to: NodeId, kind: RpcKind, body: Bytes, within: Duration) -> Answer {
        let mut delivery = self.fabric.send(self.from, to, Some(kind), body.len());
        if let Some(after) = delivery.again.take() {
            let line = Self { from: self.from, fabric: self.fabric.clone() };
            let again = Delivery { number: delivery.number, takes: delivery.takes + after, lost: false, again: None };
            let (unused, _) = oneshot::channel();
            tokio::spawn(line.carry(to, kind, body.clone(), again, unused));
        }
        let (sender, receiver) = oneshot::channel();
        let line = Self { from: self.from, fabric: self.fabric.clone() };
        tokio::spawn(line.carry(to, kind, body, delivery, sender));
        match timeout(within, receiver).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => Err(TransportError::Timeout { node: to, after: within }),
        }
    }

    async fn send_snapshot(&self, to: NodeId, header: Bytes, file: PathBuf) -> Answer {
        let bytes = std::fs::read(file).map_err(|error| broken(to, &error))?;
        self.fabric.inner.lock().snapshots += 1;
        let delivery = self.fabric.send(self.from, to, None, bytes.len());
        sleep(delivery.takes).await;
        let (peer, runtime) = match self.fabric.arrive(self.from, to) {
            Arrival::NotListening => return Err(not_listening(to)),
            Arrival::At(peer) if !delivery.lost => peer,
            Arrival::At(_) | Arrival::Silence => return std::future::pending().await,
        };
        if !self.fabric.admits(self.from, to).await {
            return Err(not_a_member(to));
        }
        let from = self.from;
        let served = runtime.spawn(async move { peer.serve_snapshot(from, header, bytes.as_slice()).await });
        let served = served.await.map_err(|error| broken(to, &error))?;
        let size = served.as_ref().map_or(0, Bytes::len);
        if !self.fabric.back(to, self.from, delivery.number, size).await {
            return std::future::pending().await;
        }
        served.map_err(|error| broken(to, &error))
    }
}

/// Never answers, so that the caller runs into its deadline.
async fn hold(mut answer: oneshot::Sender<Answer>) {
    answer.closed().await;
}

fn not_listening(node: NodeId) -> TransportError {
    TransportError::Unreachable { node, why: "the daemon does not run".to_owned() }
}

fn not_a_member(node: NodeId) -> TransportError {
    TransportError::Unreachable { node, why: "not a member".to_owned() }
}

fn broken(node: NodeId, why: &dyn std::error::Error) -> TransportError {
    TransportError::Broken { node, why: why.to_string() }
}
