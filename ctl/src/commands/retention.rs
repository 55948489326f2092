//! What the schedules of snapshots and of backups share: rules that have become smaller.

use crate::{context::Context, exit::Failure, wait};
use waifud_api::{
    client::{Answer, ClientError},
    snapshot::Expiring,
};

/// Changes a schedule. With `now`, the warning that a smaller rule has to wait would be wrong.
pub(super) async fn set_rule<T>(
    context: &Context,
    request: impl Future<Output = Result<Answer<T>, ClientError>>,
    now: bool,
) -> Result<T, Failure> {
    let answer = wait::accepted(request).await?;
    Ok(if now { answer.value } else { context.value(answer) })
}

/// Lets smaller rules take effect, and says what that costs.
pub(super) async fn expire_now(
    context: &Context,
    request: impl Future<Output = Result<Answer<Expiring>, ClientError>>,
    what: &str,
) -> Result<(), Failure> {
    let Expiring { count } = context.value(wait::accepted(request).await?);
    context.progress.done("the rules are in force", &format!("{what} that they delete within a minute: {count}"));
    Ok(())
}
