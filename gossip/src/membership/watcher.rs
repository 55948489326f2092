//! Keeps chitchat running and passes data between it and the rest of the node.
//!
//! ```text
//!   waiting for this node's entry in table ──> one run of chitchat    ──shutdown──> end
//!                                   ^                    │
//!                                   └──── chitchat ended, or this node's address changed
//! ```
//!
//! chitchat's own rounds contact random nodes, which would keep a connection to each. So they are rare, and serve only to
//! forget dead nodes and withdrawn keys. This module has rounds of its own.

use super::{
    GossipConfig, GossipError, generation,
    liveness::{self, Members, Pulses},
    observations::{GENERATION_KEY, NodeObservations, Observations, Published},
    pace::{self, Pace, Round, Scale},
    transport::{MemberTransport, Shared},
    wire,
};
use crate::{peers::Peers, table::PeerTableWatch};
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, KeyChangeEvent, NodeState,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior, sleep_until},
};
use tokio_util::sync::CancellationToken;
use waifud_model::ids::NodeId;

/// How long chitchat remembers dead nodes. They stay in messages for half of this time. Observations of dead members
/// are stored here, so the time only has to cover the inconsistencies around a restart.
const DEAD_GRACE: Duration = Duration::from_secs(10 * 60);
/// How long withdrawn keys are remembered. A node that was disconnected for longer gets all data again.
const WITHDRAWN_GRACE: Duration = Duration::from_secs(10 * 60);
/// The length of chitchat's own rounds. It forgets only nodes that were silent for about as long.
const SWEEP: Duration = Duration::from_mins(2);
/// Changes within this time are sent together. Every member then copies and parses all keys of this node, so
/// the time is longer by the same for every 8 members and for every 16 keys, up to a round.
const GATHER: Duration = Duration::from_millis(20);
/// Among many calm nodes, every message has a slow value of one of them. Watchers look at all nodes, so they get these together.
const GATHER_SLOW: Duration = Duration::from_secs(10);
/// The pause between two runs of chitchat.
const REBIRTH_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Outputs {
    pub(super) members: watch::Sender<Arc<Members>>,
    pub(super) observations: watch::Sender<Arc<Observations>>,
}

pub(super) async fn run(
    peers: Peers,
    config: GossipConfig,
    published: Arc<Published>,
    outputs: Outputs,
    stop: CancellationToken,
) {
    let (pace, pulses, shared) = Default::default();
    let mut watcher =
        Watcher { peers, config, published, outputs, pace, pulses, shared, stirs: 0, copied_at: Instant::now() };
    while !stop.is_cancelled() {
        tokio::select! {
            () = stop.cancelled() => return,
            outcome = watcher.live() => match outcome {
                Ok(()) => tracing::info!("this node's address changed; gossip begins a new life"),
                Err(error) => {
                    tracing::error!(%error, "gossip begins a new life");
                    tokio::time::sleep(REBIRTH_PAUSE).await;
                }
            },
        }
    }
}

struct Watcher {
    peers: Peers,
    config: GossipConfig,
    published: Arc<Published>,
    outputs: Outputs,
    pace: Pace,
    pulses: Pulses,
    shared: Arc<Mutex<Shared>>,
    /// How often this node has made the cluster lively.
    stirs: u64,
    /// When the observations were last copied from chitchat.
    copied_at: Instant,
}

impl Watcher {
    /// One run of chitchat. Returns `Ok` if this node's address has changed.
    async fn live(&mut self) -> Result<(), GossipError> {
        let mut table = self.peers.table();
        let me = self.peers.me();
        let addr = self.own_address(&mut table, me).await;
        let generation = generation::next(self.config.generation_file.clone()).await?;
        let chitchat = self.spawn(ChitchatId::new(me.to_string(), generation, addr)).await?;
        tracing::info!(%generation, %addr, "gossip is up");

        let ended = chitchat.termination_watcher();
        tokio::pin!(ended);
        let (news, stirred) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let listen = |c: &mut Chitchat| {
            let (news, stirred) = (news.clone(), stirred.clone());
            let heard = move |event: KeyChangeEvent<'_>| {
                if event.key == GENERATION_KEY { &stirred } else { &news }.notify_one()
            };
            c.subscribe_event("", heard)
        };
        let _listening = chitchat.with_chitchat(listen).await;
        self.refresh(&chitchat, 0.0).await;
        self.pace.stir(self.scale());
        let mut rounds = tokio::time::interval_at(self.config.origin, self.config.interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let published = self.published.clone();
        let mut tell_at: Option<Instant> = None;
        let (mut passed, mut length) = (0.0, self.config.interval);
        loop {
            tokio::select! {
                result = &mut ended => {
                    let why = result.err().map_or_else(|| "without a word".to_owned(), |error| error.to_string());
                    return Err(GossipError::Ended(why));
                }
                () = published.changed() => {
                    let steps = 1 + table.borrow().len() / 8 + published.count() / 16;
                    tell_at.get_or_insert(Instant::now() + self.config.interval.min(GATHER * steps as u32));
                    continue;
                }
                () = sleep_until(tell_at.unwrap_or_else(Instant::now)), if tell_at.is_some() => {
                    tell_at = None;
                    self.stir(&chitchat, length == self.config.interval).await;
                }
                () = stirred.notified() => {
                    if self.pace.is_calm() {
                        self.tell_neighbours(&chitchat);
                    }
                    self.pace.stir(self.scale());
                    if self.scale().is_large {
                        continue;
                    }
                }
                // Among many nodes, each message has news, and its watchers look at all nodes. So they wait for the round.
                () = news.notified(), if !self.scale().is_large => {}
                // If the table is no longer updated, it stays as it is.
                Ok(()) = table.changed() => {
                    if table.borrow_and_update().get(&me).map(|peer| peer.addr) != Some(addr) {
                        return Ok(());
                    }
                }
                due = rounds.tick() => {
                    length = self.pace.length(self.config.interval, due.elapsed(), self.scale());
                    if length > self.config.interval {
                        rounds.reset_after(length);
                    }
                    let round = self.round(&chitchat).await;
                    passed += round.weight;
                    if round.is_rest {
                        continue;
                    }
                }
            }
            if self.refresh(&chitchat, std::mem::take(&mut passed)).await && self.pace.is_calm() {
                self.stir(&chitchat, true).await;
            }
        }
    }

    /// This node's address in the table, which its peers also know. Never returns if the table is no longer updated,
    /// because the daemon is then ending.
    async fn own_address(&self, table: &mut PeerTableWatch, me: NodeId) -> SocketAddr {
        loop {
            if let Some(peer) = table.borrow_and_update().get(&me) {
                return peer.addr;
            }
            if table.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn spawn(&self, id: ChitchatId) -> Result<ChitchatHandle, GossipError> {
        let listen_addr = id.gossip_advertise_addr;
        let generation = id.generation_id.to_string();
        let config = ChitchatConfig {
            chitchat_id: id,
            cluster_id: self.peers.cluster().to_string(),
            gossip_interval: SWEEP,
            listen_addr,
            seed_nodes: Vec::new(),
            // Three times the mean of one measured pause and five assumed ones.
            failure_detector_config: FailureDetectorConfig::new(3.0, 1, SWEEP, SWEEP / 3, DEAD_GRACE),
            marked_for_deletion_grace_period: WITHDRAWN_GRACE,
            catchup_callback: None,
            // Otherwise it copies the state of all nodes for an unused channel.
            extra_liveness_predicate: Some(Box::new(|_| false)),
        };
        let mut values = vec![(GENERATION_KEY.to_owned(), generation)];
        values.extend(self.published.all());
        let transport = MemberTransport { peers: self.peers.clone(), shared: self.shared.clone() };
        chitchat::spawn_chitchat(config, values, &transport).await.map_err(|e| GossipError::Spawn(format!("{e:#}")))
    }

    fn scale(&self) -> Scale {
        Scale::of(self.outputs.members.borrow().len(), self.config.interval)
    }

    async fn round(&mut self, chitchat: &ChitchatHandle) -> Round {
        let (members, scale) = (self.outputs.members.borrow().clone(), self.scale());
        let failures = self.peers.failures().borrow().clone();
        let round = {
            let unanswered = &mut self.shared.lock().unanswered;
            // A failed dial stays an error until another one succeeds, so these members are sought too.
            for node in failures.keys() {
                unanswered.entry(*node).or_insert(pace::patience(&members));
            }
            self.pace.round(self.peers.me(), &members, unanswered, scale)
        };
        // Slow values get in here. And data from other nodes may have replaced this node's own.
        chitchat.with_chitchat(|c| self.published.restore(c.self_node_state())).await;
        if round.misses_one {
            self.stir(chitchat, true).await;
        }
        contact(chitchat, &members, &round.contacts);
        round
    }

    /// Makes the cluster lively, and sends this node's changes to its neighbours: `at_once`, or in the next rounds.
    async fn stir(&mut self, chitchat: &ChitchatHandle, at_once: bool) {
        self.stirs += 1;
        let update = |c: &mut Chitchat| {
            self.published.restore(c.self_node_state());
            c.self_node_state().set(GENERATION_KEY, self.stirs);
        };
        chitchat.with_chitchat(update).await;
        self.pace.stir(self.scale());
        if at_once {
            self.tell_neighbours(chitchat);
        }
    }

    fn tell_neighbours(&self, chitchat: &ChitchatHandle) {
        let members = self.outputs.members.borrow().clone();
        let neighbours = pace::neighbours(self.peers.me(), &members, &self.shared.lock().unanswered);
        contact(chitchat, &members, &neighbours);
    }

    /// Publishes chitchat's current data, after `passed` rounds. Returns whether the members have changed.
    async fn refresh(&mut self, chitchat: &ChitchatHandle, passed: f32) -> bool {
        let (me, table, scale) = (self.peers.me(), self.peers.table().borrow().clone(), self.scale());
        let (last, before) = (self.outputs.observations.borrow().clone(), self.outputs.members.borrow().clone());
        let chitchat = chitchat.chitchat();
        let chitchat = chitchat.lock().await;
        let states = chitchat.node_states();
        let runs = states.iter().filter_map(|(id, state)| Some(((wire::node_of(id)?, id.generation_id), state)));
        self.pulses.update(runs.clone().map(|(run, state)| (run, state.heartbeat().into())), passed, scale.limit);
        let own = (me, chitchat.self_chitchat_id().generation_id);
        let mut newest: BTreeMap<NodeId, ((bool, u64), &NodeState)> = BTreeMap::new();
        for (run @ (node, generation), state) in runs {
            // A run that is currently alive is newer than a dead one, even if that has a higher number.
            let rank = (run == own || self.pulses.is_alive(run), generation);
            if newest.get(&node).is_none_or(|(other, _)| *other < rank) {
                newest.insert(node, (rank, state));
            }
        }
        let observed = |node: &NodeId| {
            let copy = newest.get(node).map(|(_, state)| NodeObservations::copy(state, last.get(node)));
            Some((*node, copy.or_else(|| last.get(node).cloned())?))
        };
        let may_wait = scale.is_large && self.pace.is_calm() && self.copied_at.elapsed() < GATHER_SLOW;
        let members =
            liveness::changed(&before, &table, |node| newest.get(&node).is_some_and(|((alive, _), _)| *alive));

        let mut shared = self.shared.lock();
        if !shared.known.iter().eq(states.keys()) {
            shared.known = states.keys().cloned().collect();
        }
        let has_changed = members.is_some();
        if let Some(members) = members {
            let was_dead = |id: &NodeId| before.get(id).is_some_and(|member| !member.alive);
            // Do this before reporting that they are alive, so that new connections do not get an old error.
            for (id, _) in members.iter().filter(|(id, member)| member.alive && was_dead(id)) {
                shared.unanswered.remove(id);
                self.peers.heard_again(*id);
            }
            self.outputs.members.send_replace(Arc::new(members));
        }
        if has_changed || !may_wait {
            self.copied_at = Instant::now();
            let observations: Observations = table.keys().filter_map(observed).collect();
            if !same(&observations, &last) {
                self.outputs.observations.send_replace(Arc::new(observations));
            }
        }
        has_changed
    }
}

fn contact(chitchat: &ChitchatHandle, members: &Members, nodes: &[NodeId]) {
    for node in nodes {
        // Fails only if chitchat has ended, which is detected elsewhere.
        let _ = chitchat.gossip(members[node].addr);
    }
}

fn same(one: &Observations, other: &Observations) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|((a, x), (b, y))| a == b && Arc::ptr_eq(x, y))
}
