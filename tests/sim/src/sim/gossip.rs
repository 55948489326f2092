//! A simple replacement for the gossip protocol: in each round, every node receives the observations of all nodes that can
//! reach it. From this follow each node's [`Liveness`] and its view of the other nodes' VMs.

use super::{fabric::Fabric, host::Host};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use waifud_consensus::Liveness;
use waifud_control::ports::{KnownLevel, NodeSeen, Observed, Observer, Outlook, PoolReadings};
use waifud_model::{
    digest::Blake3,
    ids::{NodeId, VmId},
    level,
    observed::VmObservation,
    time::Timestamp,
};
use waifud_node::daemon::PublishPools;
use waifud_tasks::RoundError;
use waifud_vms::reconcile::Observations;

/// The time between two rounds.
pub(crate) const ROUND: Duration = Duration::from_millis(250);

/// A node counts as dead after this time without a message.
const SILENCE: Duration = Duration::from_secs(3);

/// What a node publishes.
#[derive(Debug, Clone, Default)]
struct Report {
    vms: BTreeMap<VmId, VmObservation>,
    replicas: BTreeMap<VmId, Timestamp>,
    pools: PoolReadings,
    is_libvirt_down: bool,
    failovers: BTreeMap<VmId, Outlook>,
}

#[derive(Debug, Default)]
struct Member {
    liveness: watch::Sender<Liveness>,
    observed: watch::Sender<Arc<Observed>>,
    published: Arc<Report>,
    /// The last report that the node has received from each node, and when.
    heard: BTreeMap<NodeId, (Instant, Arc<Report>, Timestamp)>,
}

/// The gossip of all running nodes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gossip {
    members: Arc<Mutex<BTreeMap<NodeId, Member>>>,
    /// Every node says that it has these.
    images: Arc<Mutex<BTreeSet<Blake3>>>,
}

impl Gossip {
    /// Adds a node that has just started and has received nothing.
    pub(crate) fn join(&self, node: NodeId) -> watch::Receiver<Liveness> {
        self.members.lock().entry(node).insert_entry(Member::default()).get().liveness.subscribe()
    }

    /// Removes a node that has stopped.
    pub(crate) fn leave(&self, node: NodeId) {
        self.members.lock().remove(&node);
    }

    pub(crate) fn add_image(&self, image: Blake3) {
        self.images.lock().insert(image);
    }

    /// Gives a node the reports of all nodes that can reach it.
    pub(crate) fn receive(&self, me: NodeId, fabric: &Fabric, clock_offset_ms: i64) {
        let (mut members, now) = (self.members.lock(), Instant::now());
        let senders = members.iter().filter(|(other, _)| **other == me || fabric.reaches(**other, me));
        let news: Vec<_> = senders
            .map(|(other, member)| (*other, (now, Arc::clone(&member.published), super::clock::now())))
            .collect();
        let Some(member) = members.get_mut(&me) else { return };
        member.heard.extend(news);
        let (mut liveness, mut observed) = (Liveness { clock_offset_ms, ..Liveness::default() }, Observed::default());
        for (other, (at, report, since)) in &member.heard {
            let alive = now.duration_since(*at) < SILENCE;
            if !alive {
                liveness.dead_since.insert(*other, *at + SILENCE);
            } else if *other != me {
                liveness.alive.insert(*other);
            }
            let (level, images) =
                (KnownLevel { level: level::NEWEST, ..KnownLevel::default() }, self.images.lock().clone());
            let seen = NodeSeen {
                alive,
                level,
                images,
                history: Some(0),
                since: if alive { Timestamp::default() } else { *since },
                vms: report.vms.clone(),
                replicas: report.replicas.clone(),
                ..NodeSeen::default()
            };
            observed.nodes.insert(*other, Arc::new(seen));
        }
        update(&member.liveness, liveness);
        update(&member.observed, Arc::new(observed));
    }

    /// The nodes that a node sees alive, including itself.
    pub(crate) fn alive_nodes(&self, me: NodeId) -> BTreeSet<NodeId> {
        let mut alive =
            self.members.lock().get(&me).map(|member| member.liveness.borrow().alive.clone()).unwrap_or_default();
        alive.insert(me);
        alive
    }

    /// The latest observation of a VM that a node has received from the VM's owner.
    pub(crate) fn sees(&self, me: NodeId, owner: NodeId, vm: VmId) -> Option<VmObservation> {
        self.report(me, owner)?.vms.get(&vm).copied()
    }

    fn report(&self, me: NodeId, of: NodeId) -> Option<Arc<Report>> {
        let members = self.members.lock();
        let member = members.get(&me)?;
        Some(Arc::clone(if me == of { &member.published } else { &member.heard.get(&of)?.1 }))
    }

    /// The port through which a node publishes its observations, and reads those of all.
    pub(crate) fn publisher(&self, node: NodeId) -> Arc<Publisher> {
        Arc::new(Publisher { node, gossip: self.clone() })
    }
}

fn update<T: PartialEq>(sender: &watch::Sender<T>, new: T) {
    if *sender.borrow() != new {
        sender.send_replace(new);
    }
}

/// The difference between a host's clock and the median of all clocks.
pub(crate) fn offset(host: &Host, hosts: &[Host]) -> i64 {
    let mut all: Vec<i64> = hosts.iter().map(|host| host.clock.off()).collect();
    all.sort_unstable();
    host.clock.off() - all.get(all.len() / 2).copied().unwrap_or(0)
}

#[derive(Debug)]
pub(crate) struct Publisher {
    node: NodeId,
    gossip: Gossip,
}

impl Publisher {
    pub(crate) fn publish_libvirt(&self, is_down: bool) {
        if self.is_libvirt_down(self.node) != is_down {
            self.change(|report| report.is_libvirt_down = is_down);
        }
    }

    fn change(&self, change: impl FnOnce(&mut Report)) {
        if let Some(member) = self.gossip.members.lock().get_mut(&self.node) {
            change(Arc::make_mut(&mut member.published));
        }
    }
}

impl Observations for Publisher {
    fn publish(&self, vm: VmId, seen: VmObservation) {
        self.change(|report| report.vms.extend([(vm, seen)]));
    }

    fn withdraw(&self, vm: VmId) {
        self.change(|report| report.vms.retain(|other, _| *other != vm));
    }

    fn publish_replica(&self, vm: VmId, at: Option<Timestamp>) {
        self.change(|report| {
            report.replicas.remove(&vm);
            report.replicas.extend(at.map(|at| (vm, at)));
        });
    }
}

impl PublishPools for Publisher {
    fn publish_pools(&self, readings: &PoolReadings) -> Result<(), RoundError> {
        self.change(|report| report.pools.clone_from(readings));
        Ok(())
    }
}

impl Observer for Publisher {
    fn observed(&self) -> watch::Receiver<Arc<Observed>> {
        self.gossip.members.lock().get(&self.node).map(|member| member.observed.clone()).unwrap_or_default().subscribe()
    }

    fn is_libvirt_down(&self, node: NodeId) -> bool {
        self.gossip.report(self.node, node).is_some_and(|report| report.is_libvirt_down)
    }

    fn failovers(&self, node: NodeId) -> BTreeMap<VmId, Outlook> {
        self.gossip.report(self.node, node).map(|report| report.failovers.clone()).unwrap_or_default()
    }

    fn publish_failovers(&self, all: BTreeMap<VmId, Outlook>) {
        self.change(|report| report.failovers = all);
    }

    fn pools(&self, node: NodeId) -> PoolReadings {
        self.gossip.report(self.node, node).map(|report| report.pools.clone()).unwrap_or_default()
    }
}
