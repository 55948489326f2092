//! Copies a backup into a second target, and finds a copy when the first target is gone.

use super::target;
use crate::{app::App, caller::Caller, problem::Failure, view};
use waifud_api::{backup as wire, time::Time};
use waifud_control::{error::ControlError, ports::BackupsError, propose::Done};
use waifud_model::{
    backup::{Backup, short_id},
    level,
    name::TargetName,
};

/// Each try waits for a moment. A NAS may have to spin its disks up, and is still quicker than a distant copy.
const TRIES: usize = 10;

/// Returns the copy and a warning. A target that has the backup already gets no second one.
pub(crate) async fn run(
    app: &App,
    caller: &Caller,
    backup: Backup,
    to: TargetName,
) -> Result<(Done<wire::Backup>, Option<String>), Failure> {
    app.consensus.check_level(level::FIFTH).map_err(ControlError::Propose)?;
    if !backup.is_usable() {
        let state = if backup.deleted { "deleted" } else { "damaged" };
        return Err(
            BackupsError::Invalid(format!("backup {} is {state}, so it is not copied", short_id(backup.id))).into()
        );
    }
    let guest = backup.guest();
    let before = app.consensus.read(move |view| view.backups_of(guest)).await?;
    let (copy, is_recorded) =
        app.backup_targets.copy(&backup, &target(app, Some(to)).await?, caller.actor.clone()).await?;
    let is_new = before.iter().all(|old| old.id != copy.id);
    let warning = if is_new { super::audit(app, caller, &copy, is_recorded).await } else { None };
    let shown = app.consensus.read(move |view| view::backup::one(view, copy)).await?;
    Ok((Done::unchanged(&app.consensus, shown), warning))
}

/// The backup itself, or a copy if only the copy's target answers; then also a note. If that target has only other backups of
/// the guest, the error names the newest one.
pub(crate) async fn reachable(app: &App, backup: Backup) -> Result<(Backup, Option<String>), Failure> {
    let guest = backup.guest();
    let mut others = app.consensus.read(move |view| view.backups_of(guest)).await?;
    others.retain(|other| other.is_usable() && other.target != backup.target);
    if others.is_empty() {
        return Ok((backup, None));
    }
    let from = &backup.target;
    let first = target(app, Some(from.clone())).await?;
    let mut reached = None;
    for _ in 0..TRIES {
        reached = app.backup_targets.reach(&first).await;
        if reached.is_some() {
            break;
        }
    }
    if reached == Some(Ok(())) {
        return Ok((backup, None));
    }
    let unreached = view::backup_status::unreached(app).await?;
    others.retain(|other| !unreached.contains_key(&other.target));
    if let Some(copy) = others.iter().find(|other| other.original() == backup.original()) {
        let note = format!("{from} does not answer, so the same backup is read from {}", copy.target);
        return Ok((copy.clone(), Some(note)));
    }
    let (Some(Err(why)), Some(other)) = (reached, others.last()) else { return Ok((backup, None)) };
    let (id, at) = (short_id(other.id), Time(other.at));
    Err(BackupsError::Failed(format!(
        "{why}. No other target has this backup. The newest one in {} is from {at}; name it by its id, {id}",
        other.target
    ))
    .into())
}
