//! Stopping a node, either with a handover of leadership or at once.

use super::{Handle, Role};
use crate::raft::disk_stall;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::task::AbortHandle;
use waifud_model::ids::NodeId;

/// A handover takes some ten milliseconds. If it does not succeed in this time, the other nodes elect a leader by
/// themselves.
const HAND_OVER: Duration = Duration::from_secs(1);

impl Handle {
    /// Hands over leadership, finishes the queued work, and closes the databases. Afterwards the directory is free.
    ///
    /// Other handles of this node then return [`ProposeError::Halted`](super::ProposeError::Halted).
    pub async fn shutdown(&self) {
        if let Some(successor) = self.successor() {
            self.hand_over(successor).await;
        }
        self.stop().await;
    }

    /// Stops at once, as in a crash, but leaves nothing running. For tests and the simulation.
    pub async fn stop(&self) {
        self.inner.tasks.iter().for_each(AbortHandle::abort);
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
        self.inner.log.close().await;
        self.inner.state.close().await;
        self.inner.lock.lock().take();
    }

    /// The node that should lead next, if this node leads now.
    fn successor(&self) -> Option<NodeId> {
        disk_stall::successor(
            self.me(),
            &self.inner.raft.metrics().borrow_watched(),
            &self.inner.liveness.borrow(),
            false,
        )
    }

    async fn hand_over(&self, successor: NodeId) {
        let me = self.me();
        if self.inner.raft.trigger().transfer_leader(successor).await.is_err() {
            return;
        }
        let mut status = self.inner.status.clone();
        let done =
            status.wait_for(|status| status.role != Role::Leader && status.leader.is_some_and(|leader| leader != me));
        if !matches!(tokio::time::timeout(HAND_OVER, done).await, Ok(Ok(_))) {
            tracing::warn!(heir = %successor, "leadership was not taken over in time");
        }
    }
}
