//! A leader that gets no answers stops sending heartbeats for a while, so that the other nodes can elect a leader
//! that they can reach.
//!
//! Its heartbeats may arrive even though no answer does, for example because of a one-way firewall rule or a full
//! connection table. The followers would then keep a leader that cannot commit anything. openraft has a remedy
//! (`quorum_loss_probe_interval`), but it stops the heartbeats as soon as the lease ends. Plain packet loss does that
//! to a healthy leader every few minutes, so leaders would be deposed for no reason.
//!
//! Followers answer a heartbeat only after all earlier entries are on their disks (`handle_append_entries` in
//! openraft). So a majority with slow disks looks like one that cannot answer. They are therefore sent a request that
//! needs no disk, and an answer to it counts as a sign of life.

use super::{Raft, leads, network::HEARTBEAT, pulse::Pulse};
use crate::transport::{RpcKind, Transport};
use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};
use waifud_model::ids::NodeId;

/// After so many leases without an answer from a majority, bad luck is ruled out, even with 20 % packet loss or a
/// slow connection.
const LEASES_OF_PATIENCE: u32 = 3;

/// The silence must last longer than a follower's longest wait before it asks for votes, which is two leases. It
/// begins when the leader gives up on its last heartbeat.
const LEASES_OF_SILENCE: u32 = 3;

/// When a majority last answered this leader while their disks were still busy.
#[derive(Debug, Clone, Default)]
pub(crate) struct MajorityContact(Arc<Mutex<Option<Instant>>>);

impl MajorityContact {
    pub(crate) fn last(&self) -> Option<Instant> {
        *self.0.lock()
    }

    fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }
}

/// Whether a majority of `voters`, including `me`, answers `within` that time.
async fn majority_answers(me: NodeId, voters: &BTreeSet<NodeId>, transport: &dyn Transport, within: Duration) -> bool {
    let needed = voters.len() / 2 + 1 - usize::from(voters.contains(&me));
    // The content of the answer does not matter: followers reply at once that they do not lead.
    let ask = |node: &NodeId| transport.call(*node, RpcKind::ReadIndex, Bytes::new(), within);
    let asked: FuturesUnordered<_> = voters.iter().filter(|node| **node != me).map(ask).collect();
    let answered = asked.filter(|answer| std::future::ready(answer.is_ok())).take(needed).count();
    tokio::time::timeout(within, answered).await.is_ok_and(|count| count == needed)
}

/// Runs until it is aborted.
pub(crate) async fn watch(
    me: NodeId,
    lease: Duration,
    raft: Raft,
    transport: Arc<dyn Transport>,
    reached: MajorityContact,
    pulse: Pulse,
) {
    let mut server = raft.server_metrics();
    let mut leads_since: Option<Instant> = None;
    loop {
        let voters: BTreeSet<_> = server.borrow_watched().membership_config.voter_ids().collect();
        if !leads(&raft) || voters.len() <= 1 {
            leads_since = None;
            if server.changed().await.is_err() {
                return;
            }
            continue;
        }
        let led = leads_since.get_or_insert_with(Instant::now).elapsed();
        let acked = raft.metrics().borrow_watched().last_quorum_acked.map(|at| at.elapsed());
        // Before the first answer, the election itself shows that a majority was reachable.
        let silence = acked.unwrap_or(led).min(led);
        if silence > lease && majority_answers(me, &voters, &*transport, lease).await {
            reached.note();
        } else if silence > lease * LEASES_OF_PATIENCE {
            tracing::warn!("no majority answers this leader: stopping heartbeats for a while");
            pulse.mute(true);
            sleep(HEARTBEAT + lease * LEASES_OF_SILENCE).await;
            pulse.mute(false);
            leads_since = None;
        }
        sleep_until(pulse.next(lease)).await;
    }
}
