//! Keeps two views of the other nodes up to date: the peer table, from the replicated state; and liveness and clock errors for consensus,
//! from gossip.
//!
//! In: the applied state, gossip's members and their clocks. Out: a [`PeerTable`] for the endpoint, and a [`Liveness`] for consensus. A
//! machine that has just joined gets its first peers from the member that admitted it, and uses them until its own replica contains it.

use super::{
    history::{EPOCH, NO_EPOCH},
    keys::{APPLIED, HALTED, LEVEL},
    skew::{CLOCK, Skew},
};
use crate::host::clock;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use waifud_common::files;
use waifud_consensus::{Handle, Liveness, recover::epoch, state::NodeBrief};
use waifud_control::ports::KnownLevel;
use waifud_gossip::{
    Peer, PeerTable,
    membership::{Gossip, Member, Members, NodeObservations},
    peers::{Acceptance, Peers},
};
use waifud_model::{ids::NodeId, side_files};

/// A node that has just started receives the others' gossip within this time. Until then they count as neither alive nor dead.
const FIRST_WORD: Duration = Duration::from_secs(5);
/// Minimum time between two reads of the node table: there may be thousands of commits, but members change rarely.
const PACE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The replica is not up to date enough to know.
    CatchingUp,
    Member,
    Removed,
}

/// Reads the first table of a machine that has just joined.
pub(crate) fn read_first_table(path: &Path) -> io::Result<PeerTable> {
    Ok(side_files::PEERS.read_json(path)?.unwrap_or_default())
}

/// Stores the first table for the first start, durably.
pub(crate) fn write_first_table(path: &Path, table: &PeerTable) -> io::Result<()> {
    files::replace(path, &serde_json::to_vec_pretty(table).map_err(io::Error::other)?)
}

/// Keeps a copy of the table in `path`, so that `waifud rejoin` finds the others without the replicated state.
pub(crate) async fn remember_table(mut table: watch::Receiver<Arc<PeerTable>>, path: PathBuf) {
    loop {
        let (current, to) = (table.borrow_and_update().clone(), path.clone());
        let written = tokio::task::spawn_blocking(move || write_first_table(&to, &current)).await;
        if let Err(error) = written.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, file = %path.display(), "could not store the list of members");
        }
        if table.changed().await.is_err() {
            return;
        }
    }
}

/// The peer table of the replicated state. Empty while the state contains no cluster.
pub(crate) async fn replicated_table(consensus: &Handle) -> Result<PeerTable, waifud_consensus::ReadError> {
    let nodes = consensus.read(|view| view.nodes_brief()).await?;
    let entry = |NodeBrief { id, name, advertise, fingerprint, .. }| (id, Peer { name, addr: advertise, fingerprint });
    Ok(nodes.into_iter().map(entry).collect())
}

/// Updates the table from the replicated state. Ends with `stop`.
pub(crate) async fn follow_table(
    me: NodeId,
    consensus: Handle,
    table: watch::Sender<Arc<PeerTable>>,
    member_state: watch::Sender<MemberState>,
    stop: CancellationToken,
) {
    let mut setup = consensus.setup();
    let mut raft = consensus.status();
    loop {
        setup.mark_unchanged();
        let mut some_leave = false;
        match replicated_table(&consensus).await {
            Ok(replicated) => {
                let now = judge(me, *member_state.borrow(), &replicated);
                if now != MemberState::CatchingUp {
                    let status = raft.borrow_and_update().clone();
                    let in_raft = |node: &NodeId| status.voters.contains(node) || status.learners.contains(node);
                    table.send_if_modified(|current| {
                        let leaving = leaving(me, current, &replicated, in_raft);
                        some_leave = !leaving.is_empty();
                        let next = leaving.into_iter().chain(replicated).collect();
                        let changed = **current != next;
                        if changed {
                            *current = Arc::new(next);
                        }
                        changed
                    });
                }
                member_state.send_if_modified(|known| std::mem::replace(known, now) != now);
            }
            Err(error) => tracing::error!(%error, "the node table could not be read; the last one stays in use"),
        }
        let next = async {
            tokio::time::sleep(PACE).await;
            tokio::select! {
                changed = setup.changed() => changed,
                Ok(()) = raft.changed(), if some_leave => Ok(()),
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            changed = next => if changed.is_err() { return },
        }
    }
}

/// This node's membership, also according to its peers: a node that was removed while it was off cannot learn that from its own replica.
pub(crate) fn confirmed_by_peers(
    mut replicated: watch::Receiver<MemberState>,
    peers: Peers,
    stop: CancellationToken,
) -> watch::Receiver<MemberState> {
    let (sender, heard) = watch::channel(*replicated.borrow());
    let mut refusals = peers.failures();
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let is_refused = peers.acceptance() == Acceptance::NotAMember;
            let now = match *replicated.borrow_and_update() {
                MemberState::Member if is_refused => MemberState::Removed,
                other => other,
            };
            sender.send_if_modified(|known| std::mem::replace(known, now) != now);
            let changed = tokio::select! {
                changed = replicated.changed() => changed,
                changed = refusals.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }));
    heard
}

/// Cancels `open`, and with it HTTPS, when this node is removed: its data is out of date and it cannot carry out requests. The local socket
/// stays open and reports the removal.
pub(crate) async fn close_when_removed(mut member_state: watch::Receiver<MemberState>, open: CancellationToken) {
    let removed = member_state.wait_for(|member_state| *member_state == MemberState::Removed);
    if let Some(Ok(_)) = open.run_until_cancelled(removed).await {
        tracing::error!("this node was removed from its cluster: it no longer serves HTTPS");
        open.cancel();
    }
}

/// Removed nodes that are still in Raft's configuration. They stay connected for that moment, so that they receive the entry that
/// removes them, and the answer if they have proposed it.
fn leaving(me: NodeId, before: &PeerTable, replicated: &PeerTable, in_raft: impl Fn(&NodeId) -> bool) -> PeerTable {
    let leaves = |node: &NodeId| *node != me && !replicated.contains_key(node) && in_raft(node);
    before.iter().filter(|(node, _)| leaves(node)).map(|(node, peer)| (*node, peer.clone())).collect()
}

/// A replica that is being filled passes through states that do not contain this node yet.
fn judge(me: NodeId, before: MemberState, replicated: &PeerTable) -> MemberState {
    match (replicated.contains_key(&me), before) {
        (true, _) => MemberState::Member,
        (false, MemberState::CatchingUp) => MemberState::CatchingUp,
        (false, MemberState::Member | MemberState::Removed) => MemberState::Removed,
    }
}

/// Informs consensus which nodes are alive, and how far this node's clock is off. Ends with `stop`.
pub(crate) async fn follow_members(
    me: NodeId,
    gossip: Gossip,
    consensus: Handle,
    liveness: watch::Sender<Liveness>,
    stop: CancellationToken,
) {
    let (mut members, mut observations) = (gossip.members(), gossip.observations());
    let (applied, status) = (consensus.applied(), consensus.status());
    let mut skew = Skew::default();
    let (mut reached, mut halted, mut heard) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    loop {
        for (node, seen) in observations.borrow_and_update().iter() {
            if let Some(applied) = seen.get(APPLIED).and_then(|text| text.parse::<u64>().ok()) {
                let most = reached.entry(*node).or_default();
                *most = applied.max(*most);
            }
            // A restarted node may be unfit without having published it yet.
            let is_out = is_outdated(seen, applied.borrow().level) || has_diverged(seen, status.borrow().term);
            match seen.get(HALTED).or(is_out.then_some("")) {
                Some(_) => drop(halted.entry(*node).or_insert_with(Instant::now)),
                None => drop(halted.remove(node)),
            }
            if let Some(value) = seen.get(CLOCK) {
                skew.record(*node, value, clock::now());
            }
        }
        let (mut current, unsure) = alive(&members.borrow_and_update(), &mut heard);
        let (level, term) = (applied.borrow().level, status.borrow().term);
        let those = |is_one: &dyn Fn(&NodeObservations) -> bool| {
            observations
                .borrow()
                .iter()
                .filter(|(node, seen)| **node != me && is_one(seen))
                .map(|(node, _)| *node)
                .collect()
        };
        current.outdated = those(&|seen| is_outdated(seen, level));
        current.diverged = those(&|seen| has_diverged(seen, term));
        current.clock_offset_ms = skew.offset_ms(me, &current.alive);
        reached.retain(|node, _| *node == me || members.borrow().contains_key(node));
        // A node that has stopped taking part counts as dead, so that its vote moves to another node.
        for (node, since) in &halted {
            if current.alive.remove(node) {
                current.dead_since.insert(*node, *since);
            }
        }
        liveness.send_if_modified(|known| {
            // Log progress alone does not count as a change.
            known.reached.clear();
            let changed = *known != current;
            if changed && current.clock_is_wrong() && !known.clock_is_wrong() {
                tracing::error!(
                    ahead_ms = current.clock_offset_ms,
                    "this node's clock is far from the others'; it will not lead until that is fixed"
                );
            }
            *known = Liveness { reached: reached.clone(), ..current };
            changed
        });
        tokio::select! {
            () = stop.cancelled() => return,
            changed = members.changed() => if changed.is_err() { return },
            changed = observations.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(FIRST_WORD), if unsure => {}
        }
    }
}

/// Whether a node's build is too old for the cluster. False until the node has published its level.
pub(super) fn is_outdated(seen: &NodeObservations, level: u32) -> bool {
    seen.get(LEVEL).and_then(|text| text.parse::<KnownLevel>().ok()).is_some_and(|known| known.level < level)
}

/// Whether a node's copy of the state belongs to another history than this one's, whose term is `term`.
pub(crate) fn has_diverged(seen: &NodeObservations, term: u64) -> bool {
    term > 0 && seen.get(EPOCH).is_some_and(|theirs| theirs != NO_EPOCH && theirs.parse() != Ok(epoch(term)))
}

/// The nodes that are alive, and whether it is too early to judge some of them. `heard`: all nodes seen alive since this node started.
fn alive(members: &Members, heard: &mut BTreeSet<NodeId>) -> (Liveness, bool) {
    heard.extend(members.iter().filter(|(_, member)| member.alive).map(|(node, _)| *node));
    let is_unsure = |(node, member): &(&NodeId, &Member)| !heard.contains(node) && member.since.elapsed() < FIRST_WORD;
    let (unsure, known): (Vec<_>, Vec<_>) = members.iter().partition(is_unsure);
    let dead = known.iter().filter(|(_, member)| !member.alive);
    let liveness = Liveness {
        alive: known.iter().filter(|(_, member)| member.alive).map(|(node, _)| **node).collect(),
        dead_since: dead.map(|(node, member)| (**node, member.since)).collect(),
        ..Liveness::default()
    };
    (liveness, !unsure.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::digest::Fingerprint;

    #[test]
    fn node_counts_as_removed_only_after_being_a_member() {
        let me = NodeId::from_random(1);
        let peer = Peer {
            name: "n1".parse().unwrap(),
            addr: "127.0.0.1:1".parse().unwrap(),
            fingerprint: Fingerprint([1; 32]),
        };
        let with_me = PeerTable::from([(me, peer)]);
        let without = PeerTable::new();
        assert_eq!(judge(me, MemberState::CatchingUp, &without), MemberState::CatchingUp);
        assert_eq!(judge(me, MemberState::CatchingUp, &with_me), MemberState::Member);
        assert_eq!(judge(me, MemberState::Member, &without), MemberState::Removed);
        assert_eq!(judge(me, MemberState::Removed, &without), MemberState::Removed);
    }

    #[test]
    fn removed_node_stays_a_peer_while_raft_lists_it() {
        let node = NodeId::from_random;
        let peer = |n: u8| Peer {
            name: format!("n{n}").parse().unwrap(),
            addr: ([127, 0, 0, n], 1).into(),
            fingerprint: Fingerprint([n; 32]),
        };
        let table = |nodes: &[u8]| nodes.iter().map(|n| (node(u64::from(*n)), peer(*n))).collect::<PeerTable>();
        let (before, replicated) = (table(&[1, 2, 3]), table(&[1, 3]));
        assert_eq!(leaving(node(1), &before, &replicated, |_| true), table(&[2]));
        assert_eq!(leaving(node(1), &before, &replicated, |_| false), PeerTable::new());
        assert_eq!(leaving(node(2), &before, &replicated, |_| true), PeerTable::new(), "a node is not its own peer");
    }

    #[test]
    fn first_peer_table_is_written_and_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers");
        assert!(read_first_table(&path).unwrap().is_empty());
        let peer = Peer {
            name: "n1".parse().unwrap(),
            addr: "127.0.0.1:1".parse().unwrap(),
            fingerprint: Fingerprint([1; 32]),
        };
        let table = PeerTable::from([(NodeId::from_random(1), peer)]);
        write_first_table(&path, &table).unwrap();
        assert_eq!(read_first_table(&path).unwrap(), table);
        std::fs::write(&path, "nonsense").unwrap();
        assert!(read_first_table(&path).is_err());
    }
}
