//! What the schedules of snapshots and of backups share: their times, their changes, and rules that have become smaller.

use crate::{confirm, context::Context, exit::Failure, wait};
use waifud_api::{
    client::{Answer, ClientError},
    snapshot::Expiring,
    time::Time,
};
use waifud_model::storage::{Terms, Times};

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

/// Names the zone of a schedule with a time of day, which may not be the user's.
pub(super) async fn tell_next_run(context: &Context, at: Option<Times>, next: Option<Time>) -> Result<(), Failure> {
    let Some(next) = at.and(next) else { return Ok(()) };
    let zone = context.value(context.client.cluster_settings().await?).time_zone;
    let left = crate::time::short_span(crate::time::now().age(next));
    context.hint(&format!(
        "it first runs in {left}, by the clock of {zone}; to change the zone:  waifuctl cluster set --time-zone ZONE"
    ));
    Ok(())
}

/// The schedule that the `named` options make of the `old` one, without the times that are `dropped`. Asks if that protects less.
pub(super) async fn agree_on(
    context: &Context,
    whose: &str,
    old: Option<Terms>,
    named: Terms,
    dropped: Dropped,
) -> Result<Terms, Failure> {
    let mut new = named.over(old.unwrap_or_default());
    if dropped.at {
        new.at = None;
    }
    if dropped.verify_at {
        new.verify_at = None;
    }
    if new.every.is_none() || new.keep.is_none() {
        return Err(Failure::Usage(format!("there is no schedule for {whose} yet: give --keep, and --every or --at")));
    }
    if let Some(old) = old.filter(|old| new.protects_less(*old)) {
        context.hint("one schedule can keep several rhythms: --every 1d --keep 7d,4w,12mo");
        let question = format!("Replace the schedule for {whose} ({old}) with one that protects less ({new})?");
        confirm::agree(context, &question).await?;
    }
    Ok(new)
}

/// The options `--no-at` and `--no-verify-at`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Dropped {
    pub(super) at: bool,
    pub(super) verify_at: bool,
}

/// A schedule, and the one that it has replaced.
pub(super) fn describe_change(old: Option<Terms>, new: Terms) -> String {
    match old.filter(|old| *old != new) {
        Some(old) => format!("{new}; it replaces: {old}"),
        None => new.to_string(),
    }
}
