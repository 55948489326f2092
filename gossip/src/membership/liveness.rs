//! The failure detector, and the record of which members are alive, and since when. Pure.

use crate::table::PeerTable;
use std::{collections::BTreeMap, net::SocketAddr};
use tokio::time::Instant;
use waifud_model::ids::NodeId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub addr: SocketAddr,
    /// Whether it was heard from recently.
    pub alive: bool,
    /// When it became alive or dead, by this node's monotonic clock; never before this node started.
    pub since: Instant,
}

pub type Members = BTreeMap<NodeId, Member>;

/// A node, and the generation of its gossip.
pub(super) type Run = (NodeId, u64);

/// The heartbeats of all runs. Silence is counted in this node's rounds, so none passes while this node is suspended.
#[derive(Debug, Clone, Default)]
pub(super) struct Pulses(BTreeMap<Run, Pulse>);

#[derive(Debug, Clone, Default)]
struct Pulse {
    heartbeat: u64,
    /// How often it has risen since the last silence. One rise may be old news that has taken another way.
    rises: u8,
    silence: f32,
    /// The longest silence of late that has ended in time. A bad link raises the limit.
    usual: f32,
}

impl Pulses {
    /// Takes the present heartbeats, after `rounds` rounds. A run is dead after more than `limit` without a new one.
    pub(super) fn update(&mut self, heartbeats: impl Iterator<Item = (Run, u64)>, rounds: f32, limit: u32) {
        let (mut before, limit) = (std::mem::take(&mut self.0), limit as f32);
        let update = |(run, heartbeat)| {
            let mut pulse = before.remove(&run).unwrap_or(Pulse { heartbeat, ..Pulse::default() });
            if heartbeat > pulse.heartbeat {
                let usual = if pulse.rises == 0 { 0.0 } else { pulse.silence.max(pulse.usual * 0.9) };
                pulse = Pulse { heartbeat, rises: pulse.rises.saturating_add(1), silence: 0.0, usual };
            } else {
                pulse.silence += rounds;
                if pulse.silence >= (3.0 * pulse.usual).clamp(limit, 4.0 * limit) {
                    pulse.rises = 0;
                }
            }
            (run, pulse)
        };
        self.0 = heartbeats.map(update).collect();
    }

    pub(super) fn is_alive(&self, run: Run) -> bool {
        self.0.get(&run).is_some_and(|pulse| pulse.rises >= 2)
    }
}

/// The members of `table`, if they differ from `before`.
pub(super) fn changed(before: &Members, table: &PeerTable, is_alive: impl Fn(NodeId) -> bool) -> Option<Members> {
    let now = Instant::now();
    let members: Members = table
        .iter()
        .map(|(id, peer)| {
            let (alive, known) = (is_alive(*id), before.get(id));
            if known.is_some_and(|known| known.alive != alive) {
                tracing::info!(node = %id, alive, "membership changed");
            }
            let since = known.filter(|known| known.alive == alive).map_or(now, |known| known.since);
            (*id, Member { addr: peer.addr, alive, since })
        })
        .collect();
    (members != *before).then_some(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;
    use std::time::Duration;
    use waifud_model::digest::Fingerprint;

    fn id(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    fn table(nodes: impl IntoIterator<Item = u8>) -> PeerTable {
        let peer = |n: u8| Peer {
            name: format!("n{n}").parse().unwrap(),
            addr: ([10, 0, 0, n], 7400).into(),
            fingerprint: Fingerprint([n; 32]),
        };
        nodes.into_iter().map(|n| (id(n.into()), peer(n))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn since_changes_only_with_liveness() {
        let start = Instant::now();
        let first = changed(&Members::new(), &table([1, 2]), |node| node != id(2)).unwrap();
        tokio::time::advance(Duration::from_secs(1)).await;
        let second = changed(&first, &table([1, 2]), |_| true).unwrap();
        assert_eq!((second[&id(1)].since, second[&id(2)].since), (start, Instant::now()));
        assert_eq!(changed(&second, &table([1, 2]), |_| true), None);
        assert_eq!(changed(&second, &table([1]), |_| true).unwrap().len(), 1);
    }

    /// For each round, `+` is a new heartbeat; the result has `a` where the run is alive.
    fn verdicts(rounds: &str) -> String {
        let (mut pulses, mut heartbeat, run) = (Pulses::default(), 1, (id(2), 1));
        let verdict = |round| {
            heartbeat += u64::from(round == '+');
            pulses.update([(run, heartbeat)].into_iter(), 1.0, 4);
            if pulses.is_alive(run) { 'a' } else { '.' }
        };
        rounds.chars().map(verdict).collect()
    }

    #[test]
    fn life_needs_two_new_heartbeats_and_ends_with_silence() {
        assert_eq!(verdicts("+++-----"), "..aaaa..");
        assert_eq!(verdicts("+++----+----+"), "..aaaa.......", "late news of a dead node does not revive it");
        assert_eq!(verdicts("+++----++----"), "..aaaa..aaaa.", "an outage does not raise the limit");
        assert_eq!(verdicts("+++--+------"), "..aaaaaaaaa.", "a bad link does");
    }
}
