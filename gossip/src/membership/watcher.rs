//! Keeps chitchat running and passes data between it and the rest of the node.
//!
//! ```text
//!   waiting for this node's entry in table ──> one run of chitchat    ──shutdown──> end
//!                                   ^                    │
//!                                   └──── chitchat ended, or this node's address changed
//! ```
//!
//! chitchat's own seed list is fixed at its start, so it is not used. Instead, this module contacts a few dead
//! members in every round, at their current addresses in the table.

use super::{
    GossipConfig, GossipError, generation,
    liveness::{LivenessTracker, Members},
    observations::{GENERATION_KEY, NodeObservations, Observations, Published},
    transport::{KnownIds, MemberTransport},
    wire,
};
use crate::{
    peers::Peers,
    table::{PeerTable, PeerTableWatch},
};
use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior},
};
use tokio_util::sync::CancellationToken;
use waifud_model::ids::NodeId;

/// How long chitchat remembers dead nodes. They stay in messages for half of this time. Observations of dead members
/// are stored here, so the time only has to cover the inconsistencies around a restart.
const DEAD_GRACE: Duration = Duration::from_secs(10 * 60);
/// How long withdrawn keys are remembered. A node that was disconnected for longer gets all data again.
const WITHDRAWN_GRACE: Duration = Duration::from_secs(10 * 60);
/// A longer pause between updates is an outage. Including it in the mean would make the failure detector too slow.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The number of dead members to contact in each round.
const SEEDS: usize = 2;
/// The number of members that get a change at once, instead of in the next round.
const NOTIFIED_AT_ONCE: usize = 3;
/// Changes within this time are sent together.
const GATHER: Duration = Duration::from_millis(20);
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
    let liveness = LivenessTracker::new(config.timing.interval);
    let mut watcher = Watcher { peers, config, published, outputs, liveness, turn: 0 };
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
    liveness: LivenessTracker,
    /// Rotates through the members to contact first.
    turn: usize,
}

/// chitchat's data at one moment.
struct Overview {
    live: BTreeSet<NodeId>,
    known: BTreeSet<ChitchatId>,
    observations: Observations,
}

impl Watcher {
    /// One run of chitchat. Returns `Ok` if this node's address has changed.
    async fn live(&mut self) -> Result<(), GossipError> {
        let mut table = self.peers.table();
        let me = self.peers.me();
        let addr = self.own_address(&mut table, me).await;
        let generation = generation::next(self.config.generation_file.clone()).await?;
        let known = KnownIds::default();
        let chitchat = self.spawn(ChitchatId::new(me.to_string(), generation, addr), known.clone()).await?;
        tracing::info!(%generation, %addr, "gossip is up");

        let ended = chitchat.termination_watcher();
        tokio::pin!(ended);
        let news = Arc::new(Notify::new());
        let listen = |c: &mut Chitchat| {
            let news = news.clone();
            (c.subscribe_event("", move |_| news.notify_one()), c.live_nodes_watcher())
        };
        let (_listening, mut liveness) = chitchat.with_chitchat(listen).await;
        let mut rounds = tokio::time::interval(self.config.timing.interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let published = self.published.clone();
        let mut tell_at: Option<Instant> = None;
        loop {
            let telling = tell_at.unwrap_or_else(Instant::now);
            tokio::select! {
                result = &mut ended => {
                    let why = result.err().map_or_else(|| "without a word".to_owned(), |error| error.to_string());
                    return Err(GossipError::Ended(why));
                }
                () = published.changed() => {
                    tell_at.get_or_insert(Instant::now() + GATHER);
                    continue;
                }
                () = tokio::time::sleep_until(telling), if tell_at.is_some() => {
                    tell_at = None;
                    self.restore(&chitchat).await;
                    self.notify(&chitchat);
                }
                () = news.notified() => {}
                // Its sender exists as long as the handle.
                Ok(()) = liveness.changed() => liveness.mark_unchanged(),
                // If the table is no longer updated, it stays as it is.
                Ok(()) = table.changed() => {
                    if table.borrow_and_update().get(&me).map(|peer| peer.addr) != Some(addr) {
                        return Ok(());
                    }
                }
                _ = rounds.tick() => {
                    // Data from other nodes may have replaced this node's own observations.
                    self.restore(&chitchat).await;
                    self.seek(&chitchat);
                }
            }
            self.refresh(&chitchat, &known, me).await;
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

    async fn spawn(&self, id: ChitchatId, known: KnownIds) -> Result<ChitchatHandle, GossipError> {
        let timing = &self.config.timing;
        let listen_addr = id.gossip_advertise_addr;
        let generation = id.generation_id.to_string();
        let config = ChitchatConfig {
            chitchat_id: id,
            cluster_id: self.peers.cluster().to_string(),
            gossip_interval: timing.interval,
            listen_addr,
            seed_nodes: Vec::new(),
            failure_detector_config: FailureDetectorConfig::new(
                timing.phi,
                timing.window,
                PAUSE_MAX,
                timing.prior,
                DEAD_GRACE,
            ),
            marked_for_deletion_grace_period: WITHDRAWN_GRACE,
            catchup_callback: None,
            extra_liveness_predicate: None,
        };
        let mut values = vec![(GENERATION_KEY.to_owned(), generation)];
        values.extend(self.published.all());
        let transport = MemberTransport { peers: self.peers.clone(), known };
        chitchat::spawn_chitchat(config, values, &transport).await.map_err(|e| GossipError::Spawn(format!("{e:#}")))
    }

    async fn restore(&self, chitchat: &ChitchatHandle) {
        chitchat.with_chitchat(|c| self.published.restore(c.self_node_state())).await;
    }

    /// Sends a change to some live members at once; they pass it on in their rounds.
    fn notify(&mut self, chitchat: &ChitchatHandle) {
        self.gossip_with(chitchat, NOTIFIED_AT_ONCE, true);
    }

    /// Contacts some dead members, in turn.
    fn seek(&mut self, chitchat: &ChitchatHandle) {
        self.gossip_with(chitchat, SEEDS, false);
    }

    fn gossip_with(&mut self, chitchat: &ChitchatHandle, count: usize, alive: bool) {
        let me = self.peers.me();
        let members = self.outputs.members.borrow().clone();
        let some: Vec<_> =
            members.iter().filter(|(id, m)| **id != me && m.alive == alive).map(|(_, m)| m.addr).collect();
        for addr in in_turn(&some, self.turn, count) {
            // Fails only if chitchat has ended, which is detected elsewhere.
            let _ = chitchat.gossip(addr);
        }
        self.turn = self.turn.wrapping_add(count);
    }

    /// Publishes chitchat's current data about members.
    async fn refresh(&mut self, chitchat: &ChitchatHandle, known: &KnownIds, me: NodeId) {
        let table = self.peers.table().borrow().clone();
        let last = self.outputs.observations.borrow().clone();
        let overview = chitchat.with_chitchat(|c| overview(c, &table, &last)).await;
        *known.write().unwrap_or_else(PoisonError::into_inner) = overview.known;
        if let Some(members) = self.liveness.update(Instant::now(), me, &table, &overview.live) {
            let before = self.outputs.members.borrow().clone();
            let was_dead = |id: &NodeId| before.get(id).is_some_and(|member| !member.alive);
            // Do this before reporting that they are alive, so that new connections do not get an old error.
            for (id, _) in members.iter().filter(|(id, member)| member.alive && was_dead(id)) {
                self.peers.heard_again(*id);
            }
            self.outputs.members.send_replace(Arc::new(members));
        }
        if !same(&overview.observations, &last) {
            self.outputs.observations.send_replace(Arc::new(overview.observations));
        }
    }
}

/// `count` elements of `all`, starting at `turn` and wrapping around.
fn in_turn(all: &[SocketAddr], turn: usize, count: usize) -> impl Iterator<Item = SocketAddr> {
    let start = turn.checked_rem(all.len()).unwrap_or(0);
    all.iter().cycle().skip(start).take(count.min(all.len())).copied()
}

fn overview(chitchat: &Chitchat, table: &PeerTable, last: &Observations) -> Overview {
    let live: BTreeSet<&ChitchatId> = chitchat.live_nodes().collect();
    let mut newest: BTreeMap<NodeId, &NodeState> = BTreeMap::new();
    for (id, state) in chitchat.node_states() {
        let Some(node) = wire::node_of(id) else { continue };
        // A run that is currently alive is newer than a dead one, even if that has a higher number.
        let rank = |id: &ChitchatId| (live.contains(id), id.generation_id);
        if newest.get(&node).is_none_or(|other| rank(other.chitchat_id()) < rank(id)) {
            newest.insert(node, state);
        }
    }
    let observations = table
        .keys()
        .filter_map(|node| {
            let last = last.get(node);
            let copy = newest.get(node).map(|state| NodeObservations::copy(state, last)).or_else(|| last.cloned())?;
            Some((*node, copy))
        })
        .collect();
    Overview {
        live: live.into_iter().filter_map(wire::node_of).collect(),
        known: chitchat.node_states().keys().cloned().collect(),
        observations,
    }
}

fn same(one: &Observations, other: &Observations) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|((a, x), (b, y))| a == b && Arc::ptr_eq(x, y))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_contacted_in_turn() {
        let all: Vec<SocketAddr> = (1..=5).map(|n| ([10, 0, 0, n], 7400).into()).collect();
        assert_eq!(in_turn(&all, 0, 2).collect::<Vec<_>>(), all[0..2]);
        assert_eq!(in_turn(&all, 4, 2).collect::<Vec<_>>(), [all[4], all[0]]);
        assert_eq!(in_turn(&all, 7, 9).count(), 5);
        assert_eq!(in_turn(&[], 7, 2).count(), 0);
    }
}
