//! Decides the next membership change.

use std::collections::BTreeSet;
use waifud_model::ids::NodeId;

/// What the leader knows about the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Situation {
    /// The leader itself.
    pub me: NodeId,
    /// The members of the cluster according to the node table.
    pub members: BTreeSet<NodeId>,
    pub witnesses: BTreeSet<NodeId>,
    /// Members that will be removed. They hand over their votes first.
    pub leaving: BTreeSet<NodeId>,
    /// The voters. If a change was interrupted, these are the new ones.
    pub voters: BTreeSet<NodeId>,
    /// A change of voters was interrupted and must be finished.
    pub unfinished: bool,
    pub learners: BTreeSet<NodeId>,
    /// The nodes that are alive, according to gossip.
    pub alive: BTreeSet<NodeId>,
    /// The nodes that are dead, according to gossip.
    pub dead: BTreeSet<NodeId>,
    /// The nodes that have been dead for so long that they must be replaced.
    pub long_dead: BTreeSet<NodeId>,
    /// Followers that have nearly all of the log.
    pub caught_up: BTreeSet<NodeId>,
    /// Removed nodes that still follow for a moment, so that they learn of their removal.
    pub lingering: BTreeSet<NodeId>,
}

impl Situation {
    /// The nodes that may vote after all current removals. A single host votes alone, so that it needs no other machine.
    fn staying(&self) -> BTreeSet<NodeId> {
        let staying = &self.members - &self.leaving;
        let hosts = &staying - &self.witnesses;
        if hosts.len() == 1 { hosts } else { staying }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Let these nodes follow without a vote.
    AddLearners(BTreeSet<NodeId>),
    /// Make these nodes the voters; former voters become learners.
    SetVoters(BTreeSet<NodeId>),
    /// Hand leadership over to this node, because the current leader is leaving or is a witness.
    HandOver(NodeId),
    /// Remove these learners, which have left the cluster.
    Remove(BTreeSet<NodeId>),
}

/// How many voters a cluster of this size should have: 1 for 1-2 nodes, 3 for 3-4, 5 for 5 or more.
///
/// Two voters would be worse than one, because the loss of either stops them. More than five cost more than they
/// help.
pub const fn target(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=4 => 3,
        _ => 5,
    }
}

/// The next change; none if there is nothing to do, or if it must wait.
pub fn plan(now: &Situation) -> Option<Step> {
    // Before the first command there is no node table, and the initial voter is correct.
    if now.members.is_empty() {
        return None;
    }
    // Until this change is finished, every decision needs the old and the new voters. So it comes first.
    if now.unfinished {
        return Some(Step::SetVoters(now.voters.clone()));
    }
    let known = &now.voters | &now.learners;
    let missing = &now.members - &known;
    if !missing.is_empty() {
        return Some(Step::AddLearners(missing));
    }
    let staying = now.staying();
    // No node is left to take over the votes. The last node cannot be removed, so one of the removals will fail.
    if staying.is_empty() {
        return None;
    }
    let wanted = wanted(now);
    if !staying.contains(&now.me) && now.voters.contains(&now.me) {
        return leave(now, &wanted);
    }
    if wanted != now.voters {
        return Some(Step::SetVoters(wanted));
    }
    let gone: BTreeSet<_> = now
        .learners
        .iter()
        .filter(|node| !now.members.contains(node) && !now.lingering.contains(node))
        .copied()
        .collect();
    if !gone.is_empty() {
        return Some(Step::Remove(gone));
    }
    // The leader refreshes templates and backs the cluster up, which a witness cannot do.
    let mut hosts = now.voters.difference(&now.witnesses).filter(|_| now.witnesses.contains(&now.me));
    hosts.find(|node| now.alive.contains(node) && now.caught_up.contains(node)).copied().map(Step::HandOver)
}

/// How many more voters can be lost before the cluster can no longer make changes.
fn tolerated_losses(now: &Situation) -> usize {
    let living = now.voters.iter().filter(|node| now.members.contains(node) && !now.dead.contains(node)).count();
    living.saturating_sub(now.voters.len() / 2 + 1)
}

/// The desired voters; fewer if there are not enough nodes.
///
/// A voter that has just died remains one while the cluster can lose another, because it may only be rebooting. If
/// the next loss would stop all changes, a live node replaces it at once.
fn wanted(now: &Situation) -> BTreeSet<NodeId> {
    let staying = now.staying();
    let seats = target(staying.len());
    let given_up = if tolerated_losses(now) == 0 { &now.dead | &now.long_dead } else { now.long_dead.clone() };
    let (dead, mut kept): (Vec<_>, Vec<_>) =
        now.voters.intersection(&staying).copied().partition(|node| given_up.contains(node) && *node != now.me);
    // If there are too many voters, prefer the leader, then live nodes.
    kept.sort_by_key(|node| (*node != now.me, !now.alive.contains(node), *node));
    kept.truncate(seats);
    let ready = now
        .learners
        .iter()
        .filter(|node| staying.contains(node) && now.alive.contains(node) && now.caught_up.contains(node));
    let mut wanted: BTreeSet<_> = kept.iter().chain(ready).copied().take(seats).collect();
    let added = wanted.iter().rfind(|node| !kept.contains(node)).copied();
    // A dead voter without a replacement stays: removing it would not make the majority smaller, and it may come
    // back.
    for node in dead {
        if wanted.len() < seats {
            wanted.insert(node);
        }
    }
    // An even number of voters needs as large a majority as the next odd number. So a dead member can be added as a
    // voter, if the cluster could then still lose one more.
    let living = wanted.difference(&now.dead).count();
    if wanted.len() % 2 == 0 && wanted.len() < seats && living > wanted.len().div_ceil(2) + 1 {
        let silent = staying.difference(&wanted).copied().find(|node| now.dead.contains(node));
        wanted.extend(silent);
    }
    // Growing to an even number makes the majority larger without adding safety, so wait for another node.
    if wanted.len() % 2 == 0
        && wanted.len() > now.voters.len()
        && let Some(added) = added
    {
        wanted.remove(&added);
    }
    wanted
}

/// For a leader that is leaving or no longer a member: another node must lead before it can go.
fn leave(now: &Situation, wanted: &BTreeSet<NodeId>) -> Option<Step> {
    let successors: BTreeSet<_> = now.voters.intersection(&now.staying()).copied().collect();
    if let Some(successor) = successors.iter().find(|node| now.alive.contains(node)) {
        return Some(Step::HandOver(*successor));
    }
    // No other node votes yet. Until one of them leads, this node keeps its vote as well.
    let mut both = wanted.clone();
    both.insert(now.me);
    (both != now.voters).then_some(Step::SetVoters(both))
}

/// Why a member cannot hand over its vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Too few voters would be alive without it. These nodes are silent and must come back or be removed first.
    Silent(BTreeSet<NodeId>),
    /// All other nodes are also being removed.
    Others,
}

/// Checks whether the votes can be moved so that a majority of the voters is alive without `node`.
pub fn obstacle(now: &Situation, node: NodeId) -> Option<Obstacle> {
    let mut after = now.clone();
    after.leaving.insert(node);
    // Live learners have time to catch up before the votes move.
    after.caught_up.clone_from(&now.learners);
    let staying = after.staying();
    if staying.is_empty() {
        return (now.members.len() > 1).then_some(Obstacle::Others);
    }
    let voters = wanted(&after);
    let alive = voters.intersection(&now.alive).count();
    (alive * 2 <= voters.len()).then(|| Obstacle::Silent(&staying - &now.alive))
}

#[cfg(test)]
mod tests;
