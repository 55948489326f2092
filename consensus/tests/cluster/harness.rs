//! A cluster of nodes in one process, with a simulated network that can lose, delay and block messages.

use crate::{
    commands::{add_node, id, init, join_token},
    latency::Latencies,
};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use waifud_consensus::{
    Committed, Config, Handle, Liveness, Proposal, ProposeError, Role, RpcKind, SnapshotRule, Storage, Timing,
    Transport, TransportError, VoterRule,
};
use waifud_model::{command::Actor, digest::Blake3, ids::NodeId, level, time::Timestamp};

/// The time limit for all waits. In paused time it costs nothing.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The one-way latency of the network.
const LATENCY: Duration = Duration::from_micros(200);

#[derive(Debug, Default)]
struct Shared {
    nodes: BTreeMap<NodeId, Handle>,
    /// Nodes that are disconnected in both directions.
    cut: BTreeSet<NodeId>,
    /// Nodes that can send but not receive.
    deaf: BTreeSet<NodeId>,
    /// The number of lost messages out of 1000, for requests and answers.
    loss: u64,
    /// The log index at which each node joined.
    joined: BTreeMap<NodeId, u64>,
    /// Each node's own node table, and the index at which it was read.
    tables: BTreeMap<NodeId, (u64, BTreeSet<NodeId>)>,
    /// A random generator for each direction. tokio wakes tasks that wait for the same value in varying order, so
    /// with a shared generator the result would depend on which of two followers gets its entries first.
    dice: BTreeMap<(NodeId, NodeId), u64>,
}

impl Shared {
    fn loses(&mut self, from: NodeId, to: NodeId) -> bool {
        let dice = self.dice.entry((from, to)).or_insert(from.get() << 8 | to.get());
        // Knuth's MMIX generator. It is good enough for packet loss and gives the same numbers in every run.
        *dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (*dice >> 33) % 1000 < self.loss
    }
}

#[derive(Debug, Clone, Default)]
struct Net(Arc<Mutex<Shared>>);

impl Net {
    /// The receiving node, if this message arrives.
    fn reach(&self, from: NodeId, to: NodeId) -> Result<Option<Handle>, TransportError> {
        let mut shared = self.0.lock();
        if shared.cut.contains(&from) || shared.cut.contains(&to) || shared.deaf.contains(&to) {
            return Ok(None);
        }
        if shared.loses(from, to) {
            return Ok(None);
        }
        let found = shared.nodes.get(&to).cloned();
        found.map(Some).ok_or_else(|| TransportError::Unreachable { node: to, why: "nobody listens".into() })
    }

    /// Works like the real endpoint: a node neither calls nor admits nodes that are missing in its own node table.
    async fn admit(&self, from: NodeId, to: NodeId) -> Result<(), TransportError> {
        let speak = self.knows(from, to).await && self.knows(to, from).await;
        speak.then_some(()).ok_or_else(|| TransportError::Unreachable { node: to, why: "not a member".into() })
    }

    async fn knows(&self, judge: NodeId, other: NodeId) -> bool {
        let (handle, known, joined) = {
            let shared = self.0.lock();
            let Some(handle) = shared.nodes.get(&judge).cloned() else { return true };
            (handle, shared.tables.get(&judge).cloned(), shared.joined.get(&other).copied())
        };
        let index = handle.applied().borrow().index;
        let table = match known.filter(|(at, _)| *at == index) {
            Some((_, table)) => table,
            None => {
                let nodes = handle.read(|view| view.nodes()).await.unwrap_or_default();
                let table: BTreeSet<_> = nodes.into_iter().map(|node| node.id).collect();
                self.0.lock().tables.insert(judge, (index, table.clone()));
                table
            }
        };
        // A replica that is being filled, or that ends before the other node joined, is not asked.
        !table.contains(&judge) || table.contains(&other) || joined.is_none_or(|at| at > index)
    }
}

/// One node's connection to the network.
#[derive(Debug)]
struct Line {
    from: NodeId,
    net: Net,
}

#[async_trait]
impl Transport for Line {
    async fn call(&self, to: NodeId, kind: RpcKind, body: Bytes, within: Duration) -> Result<Bytes, TransportError> {
        let late = TransportError::Timeout { node: to, after: within };
        let call = async {
            sleep(LATENCY).await;
            let Some(peer) = self.net.reach(self.from, to)? else { return std::future::pending().await };
            self.net.admit(self.from, to).await?;
            let answer = peer.serve_call(self.from, kind, body).await;
            sleep(LATENCY).await;
            if self.net.reach(to, self.from)?.is_none() {
                return std::future::pending().await;
            }
            answer.map_err(|error| TransportError::Broken { node: to, why: error.to_string() })
        };
        timeout(within, call).await.unwrap_or(Err(late))
    }

    async fn send_snapshot(&self, to: NodeId, header: Bytes, file: PathBuf) -> Result<Bytes, TransportError> {
        let Some(peer) = self.net.reach(self.from, to)? else { return std::future::pending().await };
        self.net.admit(self.from, to).await?;
        let bytes = std::fs::read(file).unwrap();
        let answer = peer.serve_snapshot(self.from, header, bytes.as_slice()).await;
        answer.map_err(|error| TransportError::Broken { node: to, why: error.to_string() })
    }
}

/// A cluster of nodes, numbered from 1.
pub(crate) struct Cluster {
    net: Net,
    storage: Storage,
    snapshot: SnapshotRule,
    timing: Timing,
    voters: VoterRule,
    level: u32,
    dirs: BTreeMap<u64, TempDir>,
    handles: BTreeMap<u64, Handle>,
    liveness: BTreeMap<u64, watch::Sender<Liveness>>,
    dead: BTreeMap<NodeId, Instant>,
    latencies: Latencies,
    began: Instant,
}

impl Cluster {
    pub(crate) fn new(storage: Storage) -> Self {
        Self {
            net: Net::default(),
            storage,
            snapshot: SnapshotRule::default(),
            timing: Timing::default(),
            voters: VoterRule::default(),
            level: level::NEWEST,
            dirs: BTreeMap::new(),
            handles: BTreeMap::new(),
            liveness: BTreeMap::new(),
            dead: BTreeMap::new(),
            latencies: Latencies::default(),
            began: Instant::now(),
        }
    }

    /// A cluster in simulated time, on one thread.
    pub(crate) fn simulated() -> Self {
        waifud_consensus::seed_this_thread(1);
        Self::new(Storage::Inline { durable: false })
    }

    pub(crate) fn with_snapshots(mut self, every: u64, keep: u64) -> Self {
        self.snapshot = SnapshotRule { every, keep };
        self
    }

    /// Only for tests of the upgrade from 0.4.
    pub(crate) fn before_upgrade(mut self) -> Self {
        self.level = level::BASE;
        self
    }

    /// Allows long answer times, because the machine that runs the tests may be busy.
    pub(crate) fn patient(mut self) -> Self {
        self.timing.answer_within = TIMEOUT;
        self
    }

    pub(crate) fn replacing_after(mut self, dead: Duration) -> Self {
        self.voters = VoterRule { replace_dead_after: dead };
        self
    }

    /// Grows to `count` nodes, with the right number of voters.
    pub(crate) async fn grown(mut self, count: u64) -> Self {
        self.start(1).await;
        self.node(1).bootstrap().await.unwrap();
        self.propose(1, init(self.level)).await.unwrap();
        self.propose(1, join_token()).await.unwrap();
        for n in 2..=count {
            self.join(n).await;
        }
        let voters = waifud_consensus::voters::target(usize::try_from(count).unwrap());
        self.until(1, "enough voters", |status| status.voters.len() == voters && !status.membership_changing).await;
        self
    }

    pub(crate) fn dir(&self, n: u64) -> PathBuf {
        self.dirs[&n].path().to_owned()
    }

    pub(crate) fn config(&mut self, n: u64) -> Config {
        let dir = self.dirs.entry(n).or_insert_with(|| tempfile::tempdir().unwrap()).path().to_owned();
        let began = self.began;
        let clock = move || Timestamp(1_000_000).plus(began.elapsed());
        Config {
            storage: self.storage,
            snapshot: self.snapshot,
            timing: self.timing,
            voters: self.voters,
            ..Config::new(dir, id(n), Arc::new(clock))
        }
    }

    /// Starts a node, with its existing data if there is any. Gossip considers it alive at once.
    pub(crate) async fn start(&mut self, n: u64) {
        let config = self.config(n);
        let (sender, receiver) = watch::channel(Liveness::default());
        let line = self.latencies.add_latency(id(n), Line { from: id(n), net: self.net.clone() });
        let handle = Handle::start(config, line, receiver).await.unwrap();
        self.net.0.lock().nodes.insert(id(n), handle.clone());
        self.handles.insert(n, handle);
        self.liveness.insert(n, sender);
        self.dead.remove(&id(n));
        self.gossip();
    }

    /// Delays every message to and from a node by this time.
    pub(crate) fn move_away(&self, n: u64, way: Duration) {
        self.latencies.set(id(n), way);
    }

    /// Delays each write to a node's disk by this time.
    pub(crate) fn slow_down_disk(&self, n: u64, write: Duration) {
        self.latencies.slow_down_disk(id(n), write);
    }

    /// Starts a node and adds it as a member.
    pub(crate) async fn join(&mut self, n: u64) {
        self.start(n).await;
        let at = self.leader().await;
        let joined = self.propose(at, add_node(n)).await.unwrap().index;
        self.net.0.lock().joined.insert(id(n), joined);
        self.until(n, "membership", |status| status.applied > 0).await;
    }

    /// Stops a node without a clean shutdown.
    pub(crate) async fn kill(&mut self, n: u64) {
        let handle = self.take(n);
        handle.stop().await;
    }

    /// Shuts a node down cleanly.
    pub(crate) async fn shut_down(&mut self, n: u64) {
        let handle = self.node(n).clone();
        handle.shutdown().await;
        drop(self.take(n));
    }

    fn take(&mut self, n: u64) -> Handle {
        self.net.0.lock().nodes.remove(&id(n));
        self.liveness.remove(&n);
        self.handles.remove(&n).unwrap()
    }

    /// Disconnects a node in both directions.
    pub(crate) fn cut(&self, n: u64) {
        self.net.0.lock().cut.insert(id(n));
    }

    /// Blocks messages to a node, but not from it.
    pub(crate) fn drop_incoming(&self, n: u64) {
        self.net.0.lock().deaf.insert(id(n));
    }

    pub(crate) fn reconnect(&self, n: u64) {
        let mut shared = self.net.0.lock();
        shared.cut.remove(&id(n));
        shared.deaf.remove(&id(n));
    }

    /// Loses this many of 1000 messages.
    pub(crate) fn lose(&self, permille: u64) {
        self.net.0.lock().loss = permille;
    }

    /// Makes gossip consider a node dead.
    pub(crate) fn declare_dead(&mut self, n: u64) {
        self.dead.insert(id(n), Instant::now());
        self.gossip();
    }

    /// Sets the offset of a node's clock.
    pub(crate) fn skew(&self, n: u64, offset_ms: i64) {
        self.liveness[&n].send_modify(|liveness| liveness.clock_offset_ms = offset_ms);
    }

    pub(crate) fn gossip(&self) {
        let known = self.dirs.keys().map(|n| id(*n));
        let alive: BTreeSet<_> = known.filter(|node| !self.dead.contains_key(node)).collect();
        let applied = self.handles.iter().map(|(n, handle)| (id(*n), handle.applied().borrow().index));
        let applied: Vec<_> = applied.collect();
        for sender in self.liveness.values() {
            sender.send_modify(|liveness| {
                for (node, index) in &applied {
                    let most = liveness.reached.entry(*node).or_default();
                    *most = (*most).max(*index);
                }
                liveness.alive.clone_from(&alive);
                liveness.dead_since.clone_from(&self.dead);
            });
        }
    }

    /// A node learns nothing more by gossip. Dropping the result would tell it that gossip has ended.
    pub(crate) fn stop_gossip_to(&mut self, n: u64) -> watch::Sender<Liveness> {
        self.liveness.remove(&n).unwrap()
    }

    pub(crate) fn node(&self, n: u64) -> &Handle {
        &self.handles[&n]
    }

    pub(crate) fn running(&self) -> Vec<u64> {
        self.handles.keys().copied().collect()
    }

    /// Proposes a command as a local user of node `n`.
    pub(crate) async fn propose(&self, n: u64, proposal: Proposal) -> Result<Committed, ProposeError> {
        let actor = Actor::Local { node: id(n), uid: 0 };
        self.node(n).propose(Proposal { actor, ..proposal }).await
    }

    /// Waits until a node's status meets a condition.
    pub(crate) async fn until(
        &self,
        n: u64,
        what: &str,
        wanted: impl FnMut(&waifud_consensus::Status) -> bool,
    ) -> waifud_consensus::Status {
        let mut status = self.node(n).status();
        let reached = timeout(TIMEOUT, status.wait_for(wanted)).await;
        match reached {
            Ok(Ok(status)) => status.clone(),
            Ok(Err(_)) => panic!("node {n} ended before: {what}"),
            Err(_) => panic!("node {n} never had: {what}; {:?}", self.node(n).status().borrow()),
        }
    }

    /// The current leader. Waits until all connected nodes agree on it.
    pub(crate) async fn leader(&self) -> u64 {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let cut = self.net.0.lock().cut.clone();
            let mut seen = BTreeSet::new();
            for (n, handle) in self.handles.iter().filter(|(n, _)| !cut.contains(&id(**n))) {
                let status = handle.status().borrow().clone();
                let belongs = status.voters.contains(&id(*n)) || status.learners.contains(&id(*n));
                if belongs {
                    seen.insert(status.leader);
                }
            }
            if seen.len() == 1
                && let Some(Some(leader)) = seen.first()
                && let Some((n, _)) = self.handles.iter().find(|(n, handle)| {
                    id(**n) == *leader && handle.status().borrow().role == Role::Leader && !cut.contains(leader)
                })
            {
                return *n;
            }
            assert!(Instant::now() < deadline, "no leader that all agree on: {seen:?}");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until all running nodes have applied the same entries, and checks that their digests are equal.
    pub(crate) async fn digest(&self) -> Blake3 {
        let leader = self.leader().await;
        let upto = self.node(leader).linearize(TIMEOUT).await.unwrap();
        let mut digests = BTreeSet::new();
        for n in self.running() {
            assert!(self.node(n).wait_applied(upto, TIMEOUT).await, "node {n} stays behind {upto}");
            digests.insert(self.node(n).state_digest().await.unwrap().1);
        }
        assert_eq!(digests.len(), 1, "equal logs must give equal states");
        *digests.first().unwrap()
    }
}
