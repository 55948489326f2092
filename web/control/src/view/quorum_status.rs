//! The node's view of the consensus: whether there is a quorum, and how fresh the local data is.
//!
//! Pure functions of the consensus status and the observations. The results appear in headers, `/cluster`, `/readyz`
//! and metrics. They only inform people and programs, and never decide whether something is allowed.

use crate::ports::Observed;
use std::time::Duration;
use waifud_api::node::NodeRole;
use waifud_consensus::{Role, Status};
use waifud_model::{ids::NodeId, time::Timestamp};

/// If this node has not heard of a quorum for this long, its data may be out of date. It covers several lost
/// heartbeats and an election.
const FRESH: Duration = Duration::from_secs(2);

/// What a node knows about the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The number of reachable voters, including this node.
    pub alive: u32,
    pub voters: u32,
    /// True if changes can be made: a majority of the voters is reachable, and this node is in contact with their
    /// leader.
    pub quorum: bool,
    /// How long ago this node last knew that it was up to date.
    pub age: Option<Duration>,
    /// Why the data may be out of date.
    pub stale: Option<Stale>,
}

/// Why data may be out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stale {
    NoQuorum,
    /// There is a majority, but this node is not in contact with it.
    Lagging,
}

impl Stale {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoQuorum => "no_quorum",
            Self::Lagging => "lagging",
        }
    }
}

/// Computes the quorum status of the node that has the given consensus status.
pub fn of(status: &Status, observed: &Observed, now: Timestamp) -> QuorumStatus {
    let heard = status.voters.iter().filter(|id| is_taking_part(status, observed, **id)).count();
    let number = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let alive = number(heard);
    let voters = number(status.voters.len());
    let majority = heard * 2 > status.voters.len();
    let age = if majority { data_age(status, observed) } else { time_without_majority(status, observed, now) };
    let fresh = age.is_some_and(|age| age <= FRESH);
    let stale = match (majority, fresh) {
        // A removed node gets no updates.
        _ if observed.removed => Some(Stale::NoQuorum),
        (true, true) => None,
        (true, false) => Some(Stale::Lagging),
        (false, _) => Some(Stale::NoQuorum),
    };
    // A replica that was off may only know the former voters. They are reachable, but have no leader for it.
    let quorum = majority && status.is_led && !observed.removed;
    QuorumStatus { alive, voters, quorum, age, stale }
}

/// True if the node is this one, or alive and taking part. A node that stopped taking part still sends gossip, but
/// answers no leader.
fn is_taking_part(status: &Status, observed: &Observed, id: NodeId) -> bool {
    id == status.node || observed.takes_part(id)
}

/// The age of the data while a majority is reachable. `None` without contact to a leader.
fn data_age(status: &Status, observed: &Observed) -> Option<Duration> {
    let leader = status.leader?;
    match status.role {
        // A single voter needs no confirmation from others.
        Role::Leader if status.voters.len() == 1 => Some(Duration::ZERO),
        Role::Leader => status.last_quorum_ack.map(|at| at.elapsed()),
        // A follower that loses its leader becomes a candidate within a second, and then names no leader.
        Role::Follower | Role::Learner => is_taking_part(status, observed, leader).then_some(Duration::ZERO),
        Role::Candidate | Role::Halted => None,
    }
}

/// How long there has been no majority: the time since the voter that would complete it fell silent.
fn time_without_majority(status: &Status, observed: &Observed, now: Timestamp) -> Option<Duration> {
    let heard = status.voters.iter().filter(|id| is_taking_part(status, observed, **id)).count();
    let missing = (status.voters.len() / 2 + 1).checked_sub(heard + 1)?;
    let silent = status.voters.iter().filter(|id| !is_taking_part(status, observed, **id));
    let mut since: Vec<Timestamp> = silent.filter_map(|id| observed.seen(*id)).map(|seen| seen.since).collect();
    since.sort_unstable_by(|a, b| b.cmp(a));
    since.get(missing).map(|since| now.since(*since))
}

pub fn role(status: &Status, id: NodeId) -> NodeRole {
    if status.leader == Some(id) {
        NodeRole::Leader
    } else if status.voters.contains(&id) {
        NodeRole::Voter
    } else {
        NodeRole::Learner
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::NodeSeen;
    use std::collections::{BTreeMap, BTreeSet};

    fn id(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    /// The status of node 1, with voters 1, 2 and 3. Each of the others fell silent at the given time, or is alive.
    fn quorum_status(role: Role, leader: Option<u64>, silent: [Option<u64>; 2]) -> QuorumStatus {
        let status = Status {
            node: id(1),
            role,
            term: 1,
            leader: leader.map(id),
            is_led: leader.is_some(),
            voters: [1, 2, 3].map(id).into(),
            learners: BTreeSet::new(),
            last_log: 1,
            applied: 1,
            snapshot: None,
            purged: None,
            last_quorum_ack: None,
            matched: BTreeMap::new(),
            membership_changing: false,
            halted: None,
        };
        let seen = |since: Option<u64>| NodeSeen {
            alive: since.is_none(),
            since: Timestamp(since.unwrap_or(0)),
            ..NodeSeen::default()
        };
        let nodes = [(id(2), seen(silent[0]).into()), (id(3), seen(silent[1]).into())].into();
        let observed = Observed { nodes, ..Observed::default() };
        of(&status, &observed, Timestamp(10_000))
    }

    #[test]
    fn follower_with_leader_is_fresh() {
        let quorum_status = quorum_status(Role::Follower, Some(2), [None, Some(1_000)]);
        assert_eq!(
            (quorum_status.quorum, quorum_status.alive, quorum_status.voters, quorum_status.stale),
            (true, 2, 3, None)
        );
    }

    #[test]
    fn node_without_leader_is_lagging() {
        assert_eq!(quorum_status(Role::Candidate, None, [None, None]).stale, Some(Stale::Lagging));
        assert_eq!(quorum_status(Role::Follower, Some(3), [None, Some(1_000)]).stale, Some(Stale::Lagging));
    }

    #[test]
    fn reachable_voters_without_leader_are_no_quorum() {
        let quorum_status = quorum_status(Role::Follower, None, [None, None]);
        assert_eq!((quorum_status.quorum, quorum_status.alive, quorum_status.voters), (false, 3, 3));
    }

    #[test]
    fn age_counts_from_loss_of_majority() {
        let quorum_status = quorum_status(Role::Candidate, None, [Some(1_000), Some(4_000)]);
        assert_eq!((quorum_status.quorum, quorum_status.stale), (false, Some(Stale::NoQuorum)));
        assert_eq!(quorum_status.age, Some(Duration::from_millis(6_000)));
    }
}
