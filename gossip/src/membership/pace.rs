//! Whom to contact in a round, and how long silence may last. Pure.
//!
//! Members form a ring in the order of their ids. Each contacts three *neighbours* at fixed distances, so it needs few
//! connections, and news crosses a hundred nodes in about six steps. A cluster is *calm* while nothing happens, and then
//! gossips rarely. News, or a neighbour that does not answer, makes all nodes *lively* for long enough to judge a silence.

use super::liveness::Members;
use std::{collections::BTreeMap, time::Duration};
use waifud_model::ids::NodeId;

const NEIGHBOURS: usize = 3;
/// The most missing members to contact in a lively round.
const SOUGHT: usize = 2;
/// A node that stalls for a second must not count as dead, however short the rounds are.
const LEAST_SILENCE: (u32, Duration) = (4, Duration::from_secs(2));
/// A lively round lasts at least so many times as long as the node had to wait for its CPU.
const STRETCH: u32 = 30;

/// For each member that was contacted and has sent nothing since: how many rounds ago that was.
pub(super) type Unanswered = BTreeMap<NodeId, u32>;

/// Each message names all members, so larger clusters send fewer, and wait longer for news of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    /// Neighbours to contact in a lively round.
    at_once: usize,
    /// A calm node contacts one neighbour in so many rounds.
    stride: u32,
    /// The lively rounds of silence after which a node counts as dead.
    pub(super) limit: u32,
    pub(super) is_large: bool,
}

impl Scale {
    pub(super) fn of(members: usize, interval: Duration) -> Self {
        let size = u32::try_from(members).unwrap_or(u32::MAX).max(1);
        let least = LEAST_SILENCE.0.max(LEAST_SILENCE.1.div_duration_f32(interval).ceil() as u32);
        let at_once = (100 / size as usize).clamp(1, NEIGHBOURS);
        let (stride, limit) = (size.div_ceil(20), least.saturating_add(size.min(200) / 10));
        Self { at_once, stride: stride.max(2), limit, is_large: stride > 1 }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Pace {
    /// The rounds until this node is calm.
    lively: u32,
    /// The rounds since the last contact.
    rested: u32,
    turns: (usize, usize),
}

#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) contacts: Vec<NodeId>,
    /// It lies between two contacts of a calm node.
    pub(super) is_rest: bool,
    /// How much this round counts towards [`Scale::limit`].
    pub(super) weight: f32,
    /// A live member has just failed to answer, so the cluster must become lively.
    pub(super) misses_one: bool,
}

impl Pace {
    pub(super) const fn is_calm(&self) -> bool {
        self.lively == 0
    }

    pub(super) const fn stir(&mut self, scale: Scale) {
        self.lively = scale.limit.saturating_mul(3);
    }

    /// The length of a round that has begun `late`. A node that lacks CPU slows down, at most to the pace of a calm one.
    /// Otherwise late answers would keep an overloaded cluster lively, and that would keep it overloaded.
    pub(super) fn length(&self, interval: Duration, late: Duration, scale: Scale) -> Duration {
        let most = if scale.is_large && !self.is_calm() { scale.stride } else { 1 };
        late.saturating_mul(STRETCH).clamp(interval, interval * most)
    }

    pub(super) fn round(&mut self, me: NodeId, members: &Members, unanswered: &mut Unanswered, scale: Scale) -> Round {
        unanswered.retain(|node, _| members.contains_key(node));
        unanswered.values_mut().for_each(|rounds| *rounds = rounds.saturating_add(1));
        let is_calm = self.is_calm();
        let is_late = |(node, rounds): (&NodeId, &u32)| *rounds == patience(members) && members[node].alive;
        // While enough lively rounds remain, more would only add to the load that may be the cause.
        let misses_one = self.lively <= scale.limit && unanswered.iter().any(is_late);
        self.lively = self.lively.saturating_sub(1);
        self.rested += 1;
        let weight = if is_calm { 0.5 / scale.stride as f32 } else { 1.0 };
        if is_calm && self.rested < scale.stride {
            return Round { contacts: Vec::new(), is_rest: true, weight, misses_one };
        }
        self.rested = 0;
        let (near, far) = if is_calm { (1, 1) } else { (scale.at_once, SOUGHT.min(scale.at_once)) };
        let missing = members.keys().filter(|node| **node != me && !answers(**node, members, unanswered));
        // Nodes begin at different places, so that they do not all dial the same ones.
        let (before, after): (Vec<NodeId>, Vec<NodeId>) = missing.partition(|node| **node < me);
        let mut contacts = in_turn(&neighbours(me, members, unanswered), &mut self.turns.0, near);
        contacts.extend(in_turn(&[after, before].concat(), &mut self.turns.1, far));
        for node in &contacts {
            unanswered.entry(*node).or_default();
        }
        Round { contacts, is_rest: false, weight, misses_one }
    }
}

/// The rounds within which a member must answer. Among many nodes, some answer is always a little late.
pub(super) fn patience(members: &Members) -> u32 {
    (members.len().min(200) as u32).div_ceil(25)
}

fn answers(node: NodeId, members: &Members, unanswered: &Unanswered) -> bool {
    members[&node].alive && unanswered.get(&node).is_none_or(|rounds| *rounds <= patience(members))
}

/// The members that `me` contacts. One that does not answer is replaced by the next in the ring.
pub(super) fn neighbours(me: NodeId, members: &Members, unanswered: &Unanswered) -> Vec<NodeId> {
    let ring: Vec<NodeId> = members.range(me..).chain(members.range(..me)).map(|(node, _)| *node).collect();
    let mut found = Vec::new();
    for step in 0..NEIGHBOURS {
        let distance = (ring.len() as f32).powf(step as f32 / NEIGHBOURS as f32).round() as usize;
        let mut others = ring.iter().cycle().skip(distance).take(ring.len()).copied();
        let next = others.find(|node| *node != me && !found.contains(node) && answers(*node, members, unanswered));
        found.extend(next);
    }
    found
}

fn in_turn(all: &[NodeId], turn: &mut usize, count: usize) -> Vec<NodeId> {
    let start = turn.checked_rem(all.len()).unwrap_or(0);
    *turn = start + count;
    all.iter().cycle().skip(start).take(count.min(all.len())).copied().collect()
}

#[cfg(test)]
mod tests;
