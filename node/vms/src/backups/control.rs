//! Runs the long calls to a repository as part of a task.

use super::{Result, blocking};
use std::time::Duration;
use tokio::time::Instant;
use waifud_backup::{BackupError, Control};
use waifud_model::size::ByteSize;
use waifud_tasks::Task;

/// How often the progress is noted.
const TICK: Duration = Duration::from_millis(250);
/// How long a cancelled call is waited for. One on a mount that hangs never ends.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// Ends the call if the daemon stops.
struct CancelOnDrop(Control);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Runs a call that blocks, reports its progress, and passes a cancellation on to it.
pub(super) async fn controlled<T: Send + 'static>(
    task: &Task,
    rate: Option<ByteSize>,
    work: impl FnOnce(&Control) -> std::result::Result<T, BackupError> + Send + 'static,
) -> Result<T> {
    let control = Control::new(rate.map(ByteSize::as_bytes)).patient();
    let guard = CancelOnDrop(control.clone());
    let mut call = std::pin::pin!(blocking(move || work(&control)));
    let mut cancelled_at = None;
    loop {
        let ended = tokio::time::timeout(TICK, &mut call).await;
        if let (done, total @ 1..) = guard.0.progress() {
            task.progress(ByteSize::bytes(done), Some(ByteSize::bytes(total)));
        }
        if let Ok(result) = ended {
            return result;
        }
        if task.is_cancelled() {
            guard.0.cancel();
            if cancelled_at.get_or_insert_with(Instant::now).elapsed() > ENDS_WITHIN {
                return Err(BackupError::Cancelled.into());
            }
        }
    }
}
