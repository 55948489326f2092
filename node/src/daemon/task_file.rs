//! Keeps the list of tasks across a restart. The list only informs users, so the daemon also runs without its file.

use std::{io, path::PathBuf, sync::Arc, time::Duration};
use waifud_common::{clock::SystemClock, files};
use waifud_model::side_files;
use waifud_tasks::{Next, Periodic, Tasks};

/// The shortest time between two writes.
const PACE: Duration = Duration::from_millis(250);
/// The longest pause after a failed write.
const RETRY_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Clone)]
pub(super) struct TaskFile {
    path: PathBuf,
    pub(super) tasks: Tasks,
}

impl TaskFile {
    pub(super) fn open(path: PathBuf) -> Self {
        let earlier = side_files::TASKS.read_json_or_warn(&path).unwrap_or_default();
        Self { path, tasks: Tasks::new(Arc::new(SystemClock), rand::random, earlier) }
    }

    /// Saves the list after each change. Never returns.
    pub(super) async fn follow(self, periodic: Periodic) {
        let work = periodic.work("task list", RETRY_MAX).retry_after(PACE).woken_by(self.tasks.changes());
        let save = async move || match self.save().await {
            Ok(()) => Ok(Next::WhenWoken),
            Err(error) => Err(format!("{} cannot be written: {error}", self.path.display()).into()),
        };
        work.at_most_every(PACE).run(save).await;
    }

    pub(super) async fn save(&self) -> io::Result<()> {
        let Self { path, tasks } = self.clone();
        tokio::task::spawn_blocking(move || files::replace(&path, &serde_json::to_vec(&tasks.records())?)).await?
    }
}
