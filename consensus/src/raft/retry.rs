//! How long to wait before an unreachable peer is tried again: a short time while gossip receives its heartbeats,
//! longer while gossip considers it dead. The wait ends as soon as gossip hears from it again.
//!
//! Gossip may be wrong, so peers that it considers dead are still tried, only less often.

use super::Raft;
use crate::liveness::Liveness;
use openraft::network::Backoff;
use std::{collections::BTreeSet, iter, time::Duration};
use tokio::sync::watch;
use waifud_model::ids::NodeId;

/// The first pause; each following one is twice as long.
const FIRST: Duration = Duration::from_millis(50);

/// The longest pause for a live peer. Heartbeats continue meanwhile, so a follower that only lost its connection
/// waits at most this long for entries.
const LONGEST: Duration = Duration::from_millis(500);

/// The longest pause for a dead peer. A cluster may have hundreds of them, and each attempt costs as much as a
/// successful one.
const LONGEST_DEAD: Duration = Duration::from_secs(16);

/// The pauses between attempts to reach `target`.
pub(crate) fn pauses(target: NodeId, liveness: watch::Receiver<Liveness>) -> Backoff {
    let mut next = FIRST;
    Backoff::new(iter::repeat_with(move || {
        let dead = liveness.borrow().dead_since.contains_key(&target);
        let pause = next.min(if dead { LONGEST_DEAD } else { LONGEST });
        next = pause * 2;
        pause
    }))
}

/// Waits until gossip hears from `target`, but no longer than the longest pause for dead peers. This is for
/// snapshots: [`reset_pauses`] does not end their pauses, so those stay short and the longer wait is done here.
pub(crate) async fn until_alive(target: NodeId, mut liveness: watch::Receiver<Liveness>) {
    let until_alive = liveness.wait_for(|liveness| !liveness.dead_since.contains_key(&target));
    // On a timeout, or if gossip has stopped, the peer is tried anyway.
    let _ = tokio::time::timeout(LONGEST_DEAD, until_alive).await;
}

/// Waits until gossip has considered `target` dead and then hears from it again.
pub(crate) async fn until_returned(target: NodeId, mut liveness: watch::Receiver<Liveness>) {
    for dead in [true, false] {
        let changed = liveness.wait_for(|liveness| liveness.dead_since.contains_key(&target) == dead);
        if changed.await.is_err() {
            // Gossip has stopped, so there are no more updates.
            std::future::pending::<()>().await;
        }
    }
}

/// Ends the pauses for nodes that gossip hears again. Runs until it is aborted.
pub(crate) async fn reset_pauses(raft: Raft, mut liveness: watch::Receiver<Liveness>) {
    let mut known = BTreeSet::new();
    loop {
        let alive = liveness.borrow_and_update().alive.clone();
        let back: Vec<NodeId> = alive.difference(&known).copied().collect();
        known = alive;
        // An empty list would reset the pauses of all nodes. A node that does not lead has no pauses to end.
        if (!back.is_empty() && raft.trigger().reset_backoff(back).await.is_err()) || liveness.changed().await.is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn dead_peers_are_retried_less_often() {
        let (sender, liveness) = watch::channel(Liveness::default());
        let node = NodeId::from_random(2);
        let mut pauses = pauses(node, liveness);
        let unheard: Vec<Duration> = pauses.by_ref().take(6).collect();
        assert_eq!(unheard, [50, 100, 200, 400, 500, 500].map(Duration::from_millis));
        sender.send_modify(|liveness| {
            liveness.dead_since.insert(node, Instant::now());
        });
        let dead: Vec<Duration> = pauses.by_ref().take(6).collect();
        assert_eq!(dead, [1, 2, 4, 8, 16, 16].map(Duration::from_secs));
        sender.send_modify(|liveness| {
            liveness.dead_since.clear();
        });
        assert_eq!(pauses.next(), Some(LONGEST));
    }
}
