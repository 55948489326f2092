//! Wakes Raft only when it has something to do. With our settings, openraft's own timer would tick sixteen times a second.
//!
//! A leader's heartbeats are sent from here. A voter's timer runs only while it hears no leader. Learners decide nothing, so
//! the leader spares them, unless they wait for an answer: they get one heartbeat a second, and entries in batches.

use super::Raft;
use crate::{config::Timing, handle::Contact};
use openraft::{ServerState, async_runtime::WatchReceiver};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use waifud_model::ids::NodeId;

/// A learner takes its leader for gone after three of these.
const LEARNERS_HEARTBEAT: Duration = Duration::from_secs(1);
/// For each so many learners, entries are gathered for this long.
const GATHER: (usize, Duration) = (8, Duration::from_millis(16));
/// A busy learner gets fewer batches: they are gathered for so many times its last answer's time, but at most so many times as
/// long as usual.
const WHEN_BUSY: (u32, u32) = (8, 6);
/// How long a learner is not spared after its request. It must still learn that its entry was committed.
const HURRY: Duration = Duration::from_millis(300);

#[derive(Debug, Clone)]
pub(crate) struct Pulse {
    pub(crate) origin: Instant,
    state: watch::Sender<State>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Sent {
    Heartbeat,
    Entries { took: Duration },
}

#[derive(Debug, Default)]
struct State {
    learners: BTreeSet<NodeId>,
    hurried_until: BTreeMap<NodeId, Instant>,
    is_muted: bool,
}

impl State {
    fn spares(&self, node: NodeId) -> bool {
        self.learners.contains(&node) && self.hurried_until.get(&node).is_none_or(|until| *until <= Instant::now())
    }
}

impl Pulse {
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now(), state: watch::Sender::default() }
    }

    /// The next multiple of `period`. Timers that end together wake the process only once.
    pub(crate) fn next(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let past = (now - self.origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
        now + period - Duration::from_nanos(past as u64)
    }

    /// Stops or resumes the heartbeats.
    pub(crate) fn mute(&self, is_muted: bool) {
        self.state.send_modify(|state| state.is_muted = is_muted);
    }

    /// Waits until the next heartbeat, or the next entries, may be sent to `node`.
    pub(crate) async fn spare(&self, node: NodeId, after: Sent) {
        let mut state = self.state.subscribe();
        let gather = GATHER.1 * (state.borrow().learners.len() / GATHER.0) as u32;
        let period = match after {
            Sent::Heartbeat => LEARNERS_HEARTBEAT,
            Sent::Entries { took } => (took * WHEN_BUSY.0).clamp(gather, gather * WHEN_BUSY.1).min(LEARNERS_HEARTBEAT),
        };
        if !period.is_zero() {
            drop(timeout_at(self.next(period), state.wait_for(|state| !state.spares(node))).await);
        }
    }

    /// `node` is not spared while it waits for `answer`.
    pub(crate) async fn hurry<T>(&self, node: NodeId, answer: impl Future<Output = T>) -> T {
        let hurry = async {
            loop {
                self.state.send_if_modified(|state| {
                    let was_spared = state.spares(node);
                    state.hurried_until.insert(node, Instant::now() + HURRY);
                    was_spared
                });
                sleep(HURRY / 2).await;
            }
        };
        tokio::select! {
            biased;
            never = hurry => never,
            answer = answer => answer,
        }
    }

    /// Runs until it is aborted.
    pub(crate) async fn run(self, me: NodeId, timing: Timing, raft: Raft, contact: Contact) {
        let mut server = raft.server_metrics();
        loop {
            let (leads, is_alone, votes) = {
                // The other metrics may be older than the change that has woken this task.
                let metrics = server.borrow_watched();
                let (now, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
                self.state.send_if_modified(|state| {
                    let learners: BTreeSet<_> = now.membership().learner_ids().collect();
                    state.hurried_until.retain(|node, _| learners.contains(node));
                    std::mem::replace(&mut state.learners, learners) != state.learners
                });
                let votes = now.voter_ids().chain(committed.voter_ids()).any(|node| node == me);
                (metrics.state == ServerState::Leader, now.nodes().count() == 1, votes)
            };
            let work = async {
                if leads && !is_alone {
                    self.send_heartbeats(timing.heartbeat, &raft).await;
                } else if !leads && votes {
                    watch_leader(timing.election_max, &raft, &contact).await;
                }
                pending().await
            };
            raft.runtime_config().tick(false);
            tokio::select! {
                biased;
                changed = server.changed() => if changed.is_err() { return },
                () = work => {}
            }
        }
    }

    /// Returns when Raft has stopped.
    async fn send_heartbeats(&self, interval: Duration, raft: &Raft) {
        loop {
            sleep_until(self.next(interval)).await;
            let is_muted = self.state.borrow().is_muted;
            if !is_muted && raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}

/// No election is due within a lease after a leader's message.
async fn watch_leader(lease: Duration, raft: &Raft, contact: &Contact) {
    let mut last = contact.subscribe();
    loop {
        let now = Instant::now();
        let lease_ends = last.borrow_and_update().map(|at| at + lease).filter(|end| *end > now);
        raft.runtime_config().tick(lease_ends.is_none());
        // Each message replaces the timer, so that it does not wake an idle node.
        drop(timeout_at(lease_ends.unwrap_or(now + lease), last.changed()).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_learners(count: u64) -> Pulse {
        let pulse = Pulse::new();
        pulse.state.send_modify(|state| state.learners = (1..=count).map(NodeId::from_random).collect());
        pulse
    }

    async fn pause(pulse: &Pulse, node: u64, after: Sent) -> u128 {
        let began = Instant::now();
        pulse.spare(NodeId::from_random(node), after).await;
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_learners_wait_and_few_get_their_entries_at_once() {
        assert_eq!(pause(&with_learners(1), 1, Sent::Heartbeat).await, 1000);
        assert_eq!(pause(&with_learners(1), 2, Sent::Heartbeat).await, 0);
        for (learners, took, waits) in [(7, 500, 0), (8, 500, 96), (95, 5, 176), (95, 50, 400), (95, 500, 1000)] {
            let took = Duration::from_millis(took);
            assert_eq!(pause(&with_learners(learners), 1, Sent::Entries { took }).await, waits);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn learner_does_not_wait_while_its_request_does() {
        let pulse = with_learners(1);
        let request = async {
            sleep(Duration::from_millis(100)).await;
            let slow = async {
                sleep(Duration::from_secs(5)).await;
                pause(&pulse, 1, Sent::Heartbeat).await
            };
            pulse.hurry(NodeId::from_random(1), slow).await
        };
        assert_eq!(tokio::join!(pause(&pulse, 1, Sent::Heartbeat), request), (100, 0));
        sleep(HURRY).await;
        assert_eq!(pause(&pulse, 1, Sent::Heartbeat).await, 600);
    }
}
