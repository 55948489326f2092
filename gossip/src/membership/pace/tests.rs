//! Runs the pace and the failure detector of whole clusters in a model without a network.

use super::*;
use crate::membership::liveness::{Member, Pulses};
use std::collections::BTreeSet;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct Node {
    pace: Pace,
    pulses: Pulses,
    members: Members,
    unanswered: Unanswered,
    /// What it knows of each node's heartbeat, and of how often each has stirred the cluster.
    known: BTreeMap<NodeId, (u64, u64)>,
}

#[derive(Clone)]
struct Model {
    nodes: BTreeMap<NodeId, Node>,
    scale: Scale,
    exchanges: usize,
}

impl Model {
    /// A cluster that has become calm.
    fn of(size: u64) -> Self {
        let ids = (1..=size).map(NodeId::from_random);
        let member = Member { addr: ([10, 0, 0, 1], 1).into(), alive: false, since: Instant::now() };
        let scale = Scale::of(size as usize, INTERVAL);
        let node = |_| Node {
            pace: Pace { lively: 3 * scale.limit, ..Pace::default() },
            pulses: Pulses::default(),
            members: ids.clone().map(|id| (id, member.clone())).collect(),
            unanswered: Unanswered::new(),
            known: BTreeMap::new(),
        };
        let mut model = Self { nodes: ids.clone().map(|id| (id, node(id))).collect(), scale, exchanges: 0 };
        (0..5 * scale.limit).for_each(|_| model.round());
        assert!(model.is_right() && model.nodes.values().all(|node| node.pace.is_calm()));
        model
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn round(&mut self) {
        let scale = self.scale;
        let mut order: Vec<NodeId> = self.nodes.keys().copied().collect();
        // Not in the order of the ring, which would carry news all around it in one round.
        order.sort_by_key(|id| id.get() * 37 % 101);
        for me in order {
            let node = self.node(me);
            let round = node.pace.round(me, &node.members, &mut node.unanswered, scale);
            let beats = node.known.iter().map(|(id, (heartbeat, _))| ((*id, 1), *heartbeat));
            node.pulses.update(beats, round.weight, scale.limit);
            let mut has_changed = false;
            for (id, member) in &mut node.members {
                let alive = *id == me || node.pulses.is_alive((*id, 1));
                if std::mem::replace(&mut member.alive, alive) != alive {
                    node.unanswered.retain(|other, _| other != id || !alive);
                    has_changed = true;
                }
            }
            if round.misses_one || has_changed && node.pace.is_calm() {
                node.known.entry(me).or_default().1 += 1;
                self.stir(me);
            }
            round.contacts.into_iter().for_each(|other| self.exchange(me, other));
        }
    }

    fn stir(&mut self, me: NodeId) {
        let scale = self.scale;
        let node = self.node(me);
        let was_calm = node.pace.is_calm();
        node.pace.stir(scale);
        if was_calm {
            neighbours(me, &node.members, &node.unanswered).into_iter().for_each(|other| self.exchange(me, other));
        }
    }

    fn exchange(&mut self, me: NodeId, other: NodeId) {
        self.exchanges += 1;
        if !self.nodes.contains_key(&other) {
            return;
        }
        let mut stirred = Vec::new();
        for (from, to) in [(me, other), (other, me)] {
            self.node(from).known.entry(from).or_default().0 += 1;
            let (sent, node) = (self.nodes[&from].known.clone(), self.node(to));
            node.unanswered.remove(&from);
            for (id, (heartbeat, stirs)) in sent {
                let known = node.known.entry(id).or_default();
                stirred.extend((stirs > known.1).then_some(to));
                *known = (heartbeat.max(known.0), stirs.max(known.1));
            }
        }
        BTreeSet::from_iter(stirred).into_iter().for_each(|node| self.stir(node));
    }

    fn is_right(&self) -> bool {
        let is_right = |(id, member): (&NodeId, &Member)| member.alive == self.nodes.contains_key(id);
        self.nodes.values().all(|node| node.members.iter().all(is_right))
    }

    fn has_false_deaths(&self) -> bool {
        self.nodes.values().any(|node| self.nodes.keys().any(|id| !node.members[id].alive))
    }
}

#[test]
fn calm_cluster_gossips_rarely_and_finds_exactly_the_dead() {
    // The size, a node's exchanges in 40 rounds, and the rounds within which all know of the deaths.
    for (size, each, within) in [(2, 20, 8), (3, 20, 9), (7, 20, 10), (20, 20, 16), (21, 20, 16), (100, 8, 44)] {
        let mut calm = Model::of(size);
        calm.exchanges = 0;
        for _ in 0..40 {
            calm.round();
            assert!(calm.is_right(), "{size}");
        }
        assert_eq!(calm.exchanges, each * size as usize);
        // A third dies: next to each other in the ring, or spread over it.
        for step in [1, 3] {
            let mut model = calm.clone();
            (0..(size / 3).max(1)).for_each(|n| drop(model.nodes.remove(&NodeId::from_random(1 + n * step))));
            for round in 1..=within + 4 * model.scale.limit {
                model.round();
                assert!(!model.has_false_deaths() && (round < within || model.is_right()), "{size}, round {round}");
            }
            assert!(model.nodes.values().all(|node| node.pace.is_calm()), "{size}");
        }
    }
}

#[test]
fn only_a_late_lively_node_among_many_slows_down() {
    let length = |size, lively, late| {
        let (pace, scale) = (Pace { lively, ..Pace::default() }, Scale::of(size, INTERVAL));
        pace.length(INTERVAL, Duration::from_millis(late), scale).as_millis()
    };
    assert_eq!([2, 50, 9000].map(|late| length(100, 1, late)), [500, 1500, 2500]);
    assert_eq!([length(20, 1, 50), length(100, 0, 50)], [500; 2]);
}
