//! Takes the entries that only waifud 0.4 can apply out of the log.
//!
//! The log of a cluster that 0.4 has founded begins below [`BASE`]. A node that joins must get a snapshot of a later state
//! instead. This is ordinary Raft, so the node can still go back to 0.4.

use crate::{log::LogStore, raft::applied::AppliedState, snapshot::Snapshots};
use openraft::{EntryPayload, RaftLogReader as _, storage::RaftLogStorage as _};
use std::io;
use waifud_model::{command::Command, level::BASE};

/// The command that founds a cluster is among this many first entries of its log.
const FIRST_ENTRIES: u64 = 16;

/// Builds a snapshot and purges the log up to it, if that is needed.
pub(super) async fn purge(log: &mut LogStore, state: &AppliedState, snapshots: &Snapshots) -> io::Result<()> {
    if state.watch().borrow().level < BASE || !begins_below_base(log, snapshots).await? {
        return Ok(());
    }
    // A failed write to the log would stop this node, while an old log only keeps others from joining.
    if !snapshots.has_room(state.path()) {
        tracing::warn!("not enough disk space for a snapshot: free some and restart waifud before another node joins");
        return Ok(());
    }
    let (snapshots, path) = (snapshots.clone(), state.path().to_owned());
    let built = state.read(move |db| snapshots.build(db, &path)).await?;
    match built.meta().last_log_id {
        Some(end) => log.purge(end).await,
        None => Ok(()),
    }
}

/// Whether this node, as the leader, would send a new node something that is older.
async fn begins_below_base(log: &mut LogStore, snapshots: &Snapshots) -> io::Result<bool> {
    if log.get_log_state().await?.last_purged_log_id.is_some() {
        return Ok(snapshots.current().is_some_and(|snapshot| snapshot.layout() < BASE));
    }
    let first = log.try_get_log_entries(0..FIRST_ENTRIES).await?;
    Ok(first.iter().any(|entry| {
        let EntryPayload::Normal(logged) = &entry.payload else { return false };
        logged
            .decode()
            .is_ok_and(|envelope| matches!(envelope.command, Command::InitCluster(init) if init.level < BASE))
    }))
}
