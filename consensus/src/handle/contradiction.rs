//! Detects a leader whose log contradicts entries that this node has applied.
//!
//! Raft rules that out, unless a majority has lost entries: for example, all machines were put back to images of
//! slightly different times, and the older ones started first. openraft does not compare committed entries, so this
//! node would go on with another state than the others. It halts instead.

use super::Handle;
use crate::raft::types::{LogId, Vote};
use openraft::RaftLogReader as _;

const CONTRADICTED: &str = "its copy of the cluster's state has changes that the leader lacks, as happens when \
                            machines are put back to images of different times";

impl Handle {
    /// Waits until this node has halted because of a contradiction, and a majority has agreed on the leader's log
    /// without it. Then its copy can never count again, and it is safe to replace it with theirs.
    pub async fn outvoted(&self) {
        // The sender lives as long as this handle.
        let _ = self.inner.outvoted.subscribe().wait_for(|outvoted| *outvoted).await;
    }

    /// Halts this node if one of `ids`, from the log of the leader with `vote`, contradicts the applied state.
    /// `committed` is the leader's last committed entry.
    pub(super) async fn check_agreement(
        &self,
        vote: &Vote,
        ids: Vec<LogId>,
        committed: Option<LogId>,
    ) -> Result<(), String> {
        let Some(applied) = self.inner.state.last_applied() else { return Ok(()) };
        let is_known = self.inner.halted.get() == Some(CONTRADICTED);
        if !is_known && !ids.iter().any(|id| contradicts(id, &applied)) {
            return Ok(());
        }
        // A deposed leader may have any entries. The vote is read second, so it is not older than `applied`.
        let own = self.inner.log.clone().read_vote().await.map_err(|error| error.to_string())?;
        if own.is_some_and(|own| vote.leader_id < own.leader_id) {
            return Ok(());
        }
        if !is_known {
            self.inner.halted.set_text(CONTRADICTED);
            if let Err(error) = self.inner.raft.shutdown().await {
                tracing::warn!(%error, "Raft did not stop cleanly");
            }
        }
        if committed.is_some_and(|id| *id.committed_leader_id() == vote.leader_id) {
            self.inner.outvoted.send_replace(true);
        }
        Err(CONTRADICTED.to_owned())
    }
}

/// Whether no log can contain both entries. Within a log, the leaders of entries never decrease.
fn contradicts(id: &LogId, applied: &LogId) -> bool {
    if id.index() == applied.index() { id != applied } else { id.index() < applied.index() && id > applied }
}
