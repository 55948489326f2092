//! Runs the long calls to a repository with progress and cancellation, and lists those that are not jobs of a VM.

use super::{Backups, Result, blocking};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waifud_api::task::Task;
use waifud_backup::{BackupError, Control};
use waifud_common::{
    clock::{Clock as _, SystemClock},
    mutex::lock,
};
use waifud_model::{command::Actor, ids::TaskId, size::ByteSize};

/// How often the progress is noted.
const TICK: Duration = Duration::from_millis(250);
/// How long a cancelled call is waited for. One on a mount that hangs never ends.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// A task, who has started it, and what cancels it.
type Entry = (Task, Option<Actor>, CancellationToken);

/// The running tasks.
#[derive(Debug, Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<Vec<Entry>>>);

/// A task, which is listed until this is dropped.
#[derive(Debug)]
pub(super) struct Running {
    id: TaskId,
    tasks: Tasks,
    pub(super) cancel: CancellationToken,
}

impl Running {
    pub(super) fn progress(&self, done: ByteSize, total: ByteSize) {
        for (task, ..) in lock(&self.tasks.0).iter_mut().filter(|(task, ..)| task.id == self.id) {
            task.done = Some(done);
            task.total = Some(total);
        }
    }

    /// Waits for something that may be given up at any point.
    pub(super) async fn cancellable<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        Ok(self.cancel.run_until_cancelled(work).await.ok_or(BackupError::Cancelled)?)
    }

    /// See [`controlled`].
    pub(super) async fn run<T: Send + 'static>(
        &self,
        rate: Option<ByteSize>,
        work: impl FnOnce(&Control) -> std::result::Result<T, BackupError> + Send + 'static,
    ) -> Result<T> {
        controlled(rate, &self.cancel, |done, total| self.progress(done, total), work).await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        lock(&self.tasks.0).retain(|(task, ..)| task.id != self.id);
    }
}

impl Backups {
    pub(super) fn begin(&self, kind: &str, object: String, detail: String, by: Option<Actor>) -> Running {
        let id = TaskId::from_random(rand::random());
        let cancel = CancellationToken::new();
        let task = Task {
            id,
            kind: kind.to_owned(),
            object,
            detail,
            node: self.node.name.to_string(),
            started_at: SystemClock.now().into(),
            started_by: None,
            done: None,
            total: None,
        };
        lock(&self.tasks.0).push((task, by, cancel.clone()));
        Running { id, tasks: self.tasks.clone(), cancel }
    }

    /// The running tasks, and who asked for them.
    pub(crate) fn tasks(&self) -> Vec<(Task, Option<Actor>)> {
        lock(&self.tasks.0).iter().map(|(task, by, _)| (task.clone(), by.clone())).collect()
    }

    pub(crate) fn cancel(&self, id: TaskId) {
        lock(&self.tasks.0).iter().filter(|(task, ..)| task.id == id).for_each(|(.., cancel)| cancel.cancel());
    }
}

/// Ends the call if the daemon stops.
struct CancelOnDrop(Control);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Runs a call that blocks, reports its progress, and passes a cancellation on to it.
pub(super) async fn controlled<T: Send + 'static>(
    rate: Option<ByteSize>,
    cancel: &CancellationToken,
    progress: impl Fn(ByteSize, ByteSize),
    work: impl FnOnce(&Control) -> std::result::Result<T, BackupError> + Send + 'static,
) -> Result<T> {
    let control = Control::new(rate.map(ByteSize::as_bytes)).patient();
    let guard = CancelOnDrop(control.clone());
    let mut call = std::pin::pin!(blocking(move || work(&control)));
    let mut cancelled_at = None;
    loop {
        if let Ok(result) = tokio::time::timeout(TICK, &mut call).await {
            return result;
        }
        if let (done, total @ 1..) = guard.0.progress() {
            progress(ByteSize::bytes(done), ByteSize::bytes(total));
        }
        if cancel.is_cancelled() {
            guard.0.cancel();
            if cancelled_at.get_or_insert_with(Instant::now).elapsed() > ENDS_WITHIN {
                return Err(BackupError::Cancelled.into());
            }
        }
    }
}
