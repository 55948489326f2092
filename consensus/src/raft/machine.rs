//! openraft's interface to the state machine: applies entries, and builds and installs snapshots.

use super::{
    applied::AppliedState,
    types::{Entry, LogId, SnapshotMeta, StoredMembership, Types},
};
use crate::{
    database::{DatabaseError, chain},
    snapshot::{SnapshotFile, Snapshots},
};
use futures::{Stream, StreamExt};
use openraft::{
    OptionalSend, RaftSnapshotBuilder, Snapshot,
    storage::{EntryResponder, RaftStateMachine},
};
use std::{io, sync::Arc};
use tokio::time::{Duration, Instant};
use waifud_model::digest::Blake3;

/// The most entries to apply in one transaction, so that callers waiting for the first need not wait for thousands.
const BATCH: usize = 256;

#[derive(Debug, Clone)]
pub(crate) struct StateMachine {
    state: AppliedState,
    snapshots: Snapshots,
    /// The snapshot that was last found intact, and when.
    verified: Option<(Blake3, Instant)>,
    /// When the last snapshot was begun.
    begun: Option<Instant>,
}

/// A snapshot copies the whole state. This pause for each MiB keeps that at about a hundredth of a core during a burst.
const PAUSE_PER_MIB: Duration = Duration::from_secs(2);

/// How long a verified snapshot counts as intact. openraft asks for it at every attempt to reach a node that is far
/// behind, and applies no entries meanwhile. The receiving node verifies it too.
const INTACT_FOR: Duration = Duration::from_secs(30);

impl StateMachine {
    pub(crate) const fn new(state: AppliedState, snapshots: Snapshots) -> Self {
        Self { state, snapshots, verified: None, begun: None }
    }

    async fn verify(&mut self, snapshot: &SnapshotFile) -> Result<(), DatabaseError> {
        if self.verified.is_none_or(|(digest, at)| digest != snapshot.digest() || at.elapsed() >= INTACT_FOR) {
            let checked = snapshot.clone();
            self.state.read(move |_| checked.verify()).await?;
            self.verified = Some((snapshot.digest(), Instant::now()));
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let progress = self.state.progress();
        Ok((progress.last, progress.membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH);
        while let Some(batch) = batches.next().await {
            let batch = batch.into_iter().collect::<io::Result<Vec<_>>>()?;
            let (entries, responders): (Vec<Entry>, Vec<_>) = batch.into_iter().unzip();
            let outcomes = self.state.apply(entries).await.map_err(io_error)?;
            for (responder, outcome) in responders.into_iter().zip(outcomes) {
                if let Some(responder) = responder {
                    responder.send(outcome);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    /// Skips the snapshot if the last one is recent, or if disk space is low. A failed snapshot would stop Raft, while a
    /// long log does no harm for a while.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self> {
        let mib = self.snapshots.current().map_or(0, |snapshot| snapshot.bytes() >> 20);
        let pause = PAUSE_PER_MIB * u32::try_from(mib).unwrap_or(u32::MAX);
        if !force && self.begun.is_some_and(|at| at.elapsed() < pause) {
            return None;
        }
        if !force && !self.snapshots.has_room(self.state.path()) {
            tracing::warn!("not enough disk space for a snapshot: the log grows until there is");
            return None;
        }
        self.begun = Some(Instant::now());
        Some(self.clone())
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        self.state.install(self.snapshots.clone(), snapshot).await.map_err(io_error)
    }

    /// openraft calls this when it starts, and before it sends a snapshot.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<LeaderOf, NodeOf, (), SnapshotFile>>> {
        let Some(snapshot) = self.snapshots.current() else { return Ok(None) };
        match self.verify(&snapshot).await {
            Ok(()) => Ok(Some(Snapshot { meta: snapshot.meta().clone(), snapshot })),
            Err(error) if self.state.progress().last >= snapshot.meta().last_log_id => {
                tracing::warn!(error = chain(&error), "replacing a damaged snapshot");
                self.build_snapshot().await.map(Some)
            }
            Err(error) => Err(error.into()),
        }
    }
}

type LeaderOf = super::types::LeaderId;
type NodeOf = waifud_model::ids::NodeId;

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<LeaderOf, NodeOf, (), SnapshotFile>> {
        let (path, snapshots) = (self.state.path().to_owned(), self.snapshots.clone());
        let built = self.state.read(move |db| -> Result<_, DatabaseError> { snapshots.build(db, &path) }).await;
        let snapshot = built.inspect_err(|error| self.state.halted().set(error))?;
        Ok(Snapshot { meta: snapshot.meta().clone(), snapshot })
    }
}

fn io_error(error: Arc<DatabaseError>) -> io::Error {
    io::Error::other(chain(&*error))
}

#[cfg(test)]
mod tests;
