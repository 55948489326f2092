//! The id of the request that a task works for. It goes with the commands that the task proposes.

use std::future::Future;

tokio::task_local! {
    /// The id of the request that this task answers. It is task-local because commands are proposed far below the code
    /// that reads headers, and nothing in between needs it.
    static CURRENT: String;
}

/// Runs `work` as part of the request with this id.
pub async fn within<T>(id: String, work: impl Future<Output = T>) -> T {
    CURRENT.scope(id, work).await
}

/// The id of the request that this task answers. `None` outside of a request.
pub fn current() -> Option<String> {
    CURRENT.try_with(String::clone).ok()
}
