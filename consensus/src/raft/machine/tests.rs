//! Tests of the log and the state machine together: openraft's own suite, and cases that it does not cover.

use super::*;
use crate::raft::{
    applied::{Applied, progress},
    types::{LeaderId, Logged},
};
use crate::{config::Storage, database::Halted, log::LogStore};
use openraft::{EntryPayload, vote::RaftLeaderId};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use rusqlite::Connection;
use std::path::Path;
use tempfile::TempDir;
use tokio::sync::watch;
use waifud_model::ids::NodeId;

fn open(dir: &Path, storage: Storage) -> (LogStore, StateMachine) {
    let halted = Halted::default();
    let log = LogStore::open(dir, storage, halted.clone()).unwrap();
    let state = AppliedState::open(dir, storage, halted).unwrap();
    let snapshots = Snapshots::open(dir.join("snapshots"), storage).unwrap();
    (log, StateMachine::new(state, snapshots))
}

struct Builder(Storage);

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let (log, machine) = open(dir.path(), self.0);
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn storage_passes_openraft_suite() {
    Suite::test_all(Builder(Storage::Threads)).await.unwrap();
}

#[tokio::test]
async fn inline_storage_passes_openraft_suite() {
    Suite::test_all(Builder(Storage::Inline { durable: false })).await.unwrap();
}

fn entry(index: u64, payload: EntryPayload<Logged, NodeId, ()>) -> Entry {
    Entry { log_id: LogId::new(LeaderId::new(1, NodeId::from_random(1)), index), payload }
}

#[tokio::test]
async fn unknown_command_halts_the_node() {
    for storage in [Storage::Threads, Storage::Inline { durable: false }] {
        let dir = tempfile::tempdir().unwrap();
        let halted = Halted::default();
        let state = AppliedState::open(dir.path(), storage, halted.clone()).unwrap();
        state.apply(vec![entry(0, EntryPayload::Blank)]).await.unwrap();
        let before = state.progress();
        let unknown = EntryPayload::Normal(Logged::from(b"from the future".to_vec()));
        let batch = vec![entry(1, EntryPayload::Blank), entry(2, unknown), entry(3, EntryPayload::Blank)];
        let error = state.apply(batch).await.unwrap_err();
        assert!(matches!(*error, DatabaseError::Apply { index: 2, .. }), "{error:?}");
        assert!(halted.get().unwrap().starts_with("the entry at index 2 cannot be applied"), "{halted:?}");
        assert_eq!(state.progress(), before, "nothing of the batch is applied");
        let error = state.apply(vec![entry(3, EntryPayload::Blank)]).await.unwrap_err();
        assert!(matches!(*error, DatabaseError::Stopped { .. }), "{error:?}");
        state.close().await;
        drop(state);
        let state = AppliedState::open(dir.path(), storage, Halted::default()).unwrap();
        assert_eq!(state.progress(), before, "nor after a restart");
    }
}

/// A state in a burst: the entry 1 is committed and announced, and 2 is only applied.
async fn in_burst(dir: &Path) -> (AppliedState, watch::Receiver<Applied>) {
    let state = AppliedState::open(dir, Storage::Inline { durable: false }, Halted::default()).unwrap();
    tokio::spawn(state.clone().announce());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut watcher = state.watch();
    state.apply(vec![entry(1, EntryPayload::Blank)]).await.unwrap();
    watcher.changed().await.unwrap();
    state.apply(vec![entry(2, EntryPayload::Blank)]).await.unwrap();
    state.reach(2).await;
    assert_eq!((watcher.borrow().index, watcher.has_changed().unwrap(), committed(dir)), (2, false, 1));
    (state, watcher)
}

fn last_index(db: &mut Connection) -> Result<u64, DatabaseError> {
    Ok(progress(db)?.last.unwrap().index())
}

fn committed(dir: &Path) -> u64 {
    last_index(&mut crate::state::open_reader(&dir.join("state.db")).unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn burst_is_committed_before_anyone_depends_on_it() {
    for reason in ["pause", "read", "sync", "close"] {
        let dir = tempfile::tempdir().unwrap();
        let (state, mut watcher) = in_burst(dir.path()).await;
        match reason {
            "pause" => watcher.changed().await.unwrap(),
            "read" => assert_eq!(state.read(last_index).await.unwrap(), 2),
            "sync" => state.sync().await.unwrap(),
            _ => state.close().await,
        }
        assert_eq!(committed(dir.path()), 2, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn failure_in_a_burst_leaves_the_last_commit_readable() {
    let dir = tempfile::tempdir().unwrap();
    let (state, watcher) = in_burst(dir.path()).await;
    let unknown = EntryPayload::Normal(Logged::from(b"from the future".to_vec()));
    state.apply(vec![entry(3, unknown)]).await.unwrap_err();
    assert_eq!(state.read(last_index).await.unwrap(), 1);
    assert_eq!(watcher.borrow().index, 1);
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_not_read_again_for_each_silent_node() {
    let dir = tempfile::tempdir().unwrap();
    let (_log, mut machine) = open(dir.path(), Storage::Inline { durable: false });
    machine.state.apply(vec![entry(0, EntryPayload::Blank)]).await.unwrap();
    let file = machine.build_snapshot().await.unwrap().snapshot;
    machine.get_current_snapshot().await.unwrap();
    std::fs::write(file.path(), "damaged").unwrap();
    for built in [1, 2] {
        machine.get_current_snapshot().await.unwrap();
        assert_eq!(machine.snapshots.counts().0, built);
        tokio::time::advance(INTACT_FOR).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_state_is_not_copied_again_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let (_log, mut machine) = open(dir.path(), Storage::Inline { durable: false });
    machine.state.apply(vec![entry(0, EntryPayload::Blank)]).await.unwrap();
    let db = Connection::open(machine.state.path()).unwrap();
    db.execute("INSERT INTO raft (key, value) VALUES ('filler', zeroblob(2 << 20))", []).unwrap();
    machine.try_create_snapshot_builder(false).await.unwrap().build_snapshot().await.unwrap();
    for is_due in [false, true] {
        tokio::time::advance(PAUSE_PER_MIB).await;
        assert_eq!(machine.try_create_snapshot_builder(false).await.is_some(), is_due);
    }
    assert!(machine.try_create_snapshot_builder(true).await.is_some());
}
