//! Waits for a request whose work is a task.

use crate::{context::Context, exit::Failure, progress::Phase};
use std::time::Duration;
use waifud_api::client::{Answer, ClientError};

/// How often the progress of a task is read.
pub(crate) const PROGRESS_AGAIN: Duration = Duration::from_secs(1);

/// Waits for a request, and shows the progress of the task that is about `object`.
pub(crate) async fn with_progress<T>(
    context: &Context,
    phase: &Phase,
    object: &str,
    request: impl Future<Output = Result<Answer<T>, ClientError>>,
) -> Result<T, Failure> {
    let meter = phase.meter();
    let watch = async {
        loop {
            tokio::time::sleep(PROGRESS_AGAIN).await;
            // The request itself reports every failure.
            let tasks = context.client.tasks().await.map(|answer| answer.value).unwrap_or_default();
            let progress = tasks.iter().filter(|task| task.object == object).find_map(|task| task.done.zip(task.total));
            progress.into_iter().for_each(|(done, total)| meter(done.as_bytes(), total.as_bytes()));
        }
    };
    tokio::select! {
        answer = super::job(context, request) => answer,
        never = watch, if context.terminal.can_ask() => never,
    }
}
