//! Recovery after a power cut, when the state may lack the entries that were applied last. Raft applies them again
//! before it starts, up to the last entry that the log has recorded as committed. So the first machine that comes
//! back already acts on the latest decisions.

use super::{applied::Applied, types::Entry};
use crate::log::LogStore;
use openraft::{EntryPayload, LogIdOptionExt, RaftLogReader, entry::RaftEntry, storage::RaftLogStorage};
use std::{io, time::Duration};
use tokio::{sync::watch, time::sleep};
use waifud_model::{command::Command, level};

/// The number of entries to read at once.
const PIECE: u64 = 256;

/// How long to wait for another entry that can save the note with it. Writing the note alone costs an fsync.
const SETTLE: Duration = Duration::from_secs(1);

/// Postpones entries of another build until after the start. This node cannot apply them and halts there, but a
/// running node can still report that, serve its guests and stop them. `start` is the first entry that is not
/// applied.
pub(crate) async fn spare_unknown(log: &mut LogStore, mut start: u64) -> io::Result<()> {
    let end = log.read_committed().await?.next_index();
    let mut known = None;
    while start < end {
        let entries = log.try_get_log_entries(start..end.min(start + PIECE)).await?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            if !is_known(&entry) {
                return log.save_committed(known).await;
            }
            known = Some(entry.log_id());
        }
        start = known.next_index();
    }
    Ok(())
}

fn is_known(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Normal(logged) => logged.decode().is_ok_and(|envelope| match envelope.command {
            Command::InitCluster(init) => (level::BASE..=level::NEWEST).contains(&init.level),
            Command::RaiseFeatureLevel(_) => false,
            _ => true,
        }),
        _ => true,
    }
}

/// Records the last committed entry if no further entry arrives that would save it. Runs until it is aborted, or
/// until the log is closed.
pub(crate) async fn note_commits(log: LogStore, mut applied: watch::Receiver<Applied>) {
    while applied.changed().await.is_ok() {
        sleep(SETTLE).await;
        if log.note_committed().await.is_err() {
            return;
        }
    }
}
