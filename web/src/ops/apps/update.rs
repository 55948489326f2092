//! Updates a stack, and rolls its images and data back.
//!
//! ```text
//!   guest    pull ─► halt ───────────────────────► switch ─► try ─┬─► resume
//!   owner               └─► snapshot ─► record `trying` ─┘        └─► restore the snapshot
//! ```
//!
//! From `halt` to `resume` the guest has a mark on its disk, and its ports are closed. So no client has written anything that
//! a restore discards. A guest that boots from the snapshot starts the old stack by itself. After an interruption, the watch
//! calls [`finish`] if the record says `trying`, and otherwise `resume`.

use super::{
    Job,
    guest::{ASK_AGAIN, GuestError, SOON, plain},
};
use crate::{
    app::App,
    ops::{
        snapshots,
        vm_change::{about, fresh_image},
    },
    problem::{Failure, conflict},
    request::conditional::IfMatch,
};
use serde::{Deserialize, de::IgnoredAny};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waifud_api::{app::AppState, problem::ProblemCode};
use waifud_control::{
    LINEARIZE_WITHIN,
    error::{ControlError, failure_of},
    ports::{OwnSnapshot, Requested},
    propose::Author,
};
use waifud_model::{
    app::{self, Update, UpdatePhase},
    command::Command,
    name::VmName,
    reject::Reject,
    storage::StorageCommand,
    vm::{Desired, ImageRef, Vm},
};

/// How long after its snapshot an update is rolled back only because the guest is silent.
const SILENT_AT_MOST: Duration = Duration::from_mins(30);

#[derive(Deserialize)]
struct Pulled {
    newer: Vec<String>,
    /// Docker's networks that clients reach although the ports are closed.
    #[serde(default)]
    open: Vec<String>,
}

pub(super) async fn run(job: &mut Job, system: bool, within: u32) -> Result<String, Failure> {
    job.app.consensus.linearize(LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let status = job.status().await?;
    let name = job.vm.name.clone();
    if job.vm.open_update().is_some() || status.health.state == AppState::Updating {
        let detail = format!("the last update of {name} was interrupted; its node finishes it first");
        return Err(conflict(
            ProblemCode::InUse,
            detail,
            format!("try again in a minute; waifuctl compose ps -n {name}"),
        ));
    }
    if matches!(status.health.state, AppState::Empty | AppState::Down) {
        return Err(conflict(ProblemCode::NotRunning, format!("the stack of {name} is not up"), "waifuctl compose up"));
    }
    let image = if system { newer_system(job).await? } else { None };
    let obstacle = match status.outside.first() {
        Some(volume) => Some(format!("its volume {} is outside the VM", plain(volume))),
        None => job.vm.spec.protected.then(|| "it is protected".to_owned()),
    };
    let stays = |why: &String| format!("{name} will not roll back by itself, because {why}");
    obstacle.iter().for_each(|why| job.warn(stays(why)));

    job.step("pulling, while the stack runs");
    let Pulled { newer, open } = job.download("pull").await?;
    if newer.is_empty() && image.is_none() {
        if status.health.state == AppState::Healthy {
            forget_failure(job).await?;
        }
        return Ok(format!("{name} has the newest images{}", if system { " and system" } else { "" }));
    }
    let exposure = open.first().map(|network| format!("its network {} stays open to clients", plain(network)));
    exposure.iter().for_each(|why| job.warn(stays(why)));
    job.step("stopping the stack");
    job.has_changed = true;
    let begun = async {
        job.tell("halt").await?;
        let update = snapshot(job, within, obstacle.or(exposure).is_none()).await?;
        note(job, &update, UpdatePhase::Trying, String::new()).await.map(|()| update)
    };
    let update = match begun.await {
        Ok(update) => update,
        Err(failure) => {
            job.step("starting the old stack again");
            return job.tell("resume").await.and(Err(failure));
        }
    };
    let ended = finish(job, &update, image).await;
    if let Err(failure) = &ended
        && job.reread().await.is_ok()
        && job.vm.open_update().is_some()
    {
        let mut problem = failure.problem();
        problem.detail += &format!("; the node of {name} finishes the update as soon as it can");
        return Err(Failure::Forwarded(Box::new(problem)));
    }
    ended
}

/// The newest version of its template, unless it has that.
async fn newer_system(job: &Job) -> Result<Option<ImageRef>, Failure> {
    let Job { app, vm, caller, .. } = job;
    if vm.spec.protected {
        return Err(about(vm, Reject::Protected(vm.id)));
    }
    // A copy has no template.
    let template = app::TEMPLATE.parse().ok().filter(|_| vm.spec.image.is_none());
    let (.., image) = fresh_image(app, &caller.scope, &VmName::from(vm.id).into(), template).await?;
    Ok(Some(image).filter(|image| *image != vm.spec.image))
}

pub(super) async fn snapshot(job: &Job, within: u32, rolls_back: bool) -> Result<Update, Failure> {
    job.step("taking a snapshot");
    let requested = Requested { vm: job.vm.id, by: job.caller.actor.clone() };
    let taken = job.app.snapshots.create_safety(requested).await.map_err(failure_of(&job.vm))?;
    let at = taken.shown.created_at.0;
    Ok(Update { at, snapshot: Some(taken.id), rolls_back, within, phase: UpdatePhase::Trying, why: String::new() })
}

pub(super) async fn note(job: &Job, update: &Update, phase: UpdatePhase, why: String) -> Result<(), Failure> {
    let command = StorageCommand::NoteUpdate(job.vm.id, Box::new(Update { phase, why, ..update.clone() }));
    Ok(Author::node(&job.app).propose(&job.app.consensus, Command::Storage(command)).await.map(drop)?)
}

/// Ends the alert about the last update, because a later request has left the stack healthy.
pub(super) async fn forget_failure(job: &mut Job) -> Result<(), Failure> {
    job.reread().await?;
    let Some(last) = job.vm.failed_update() else { return Ok(()) };
    let phase = if last.phase == UpdatePhase::RolledBack { UpdatePhase::Undone } else { UpdatePhase::Done };
    note(job, last, phase, last.why.clone()).await
}

/// Takes an update whose record says `trying` to its end. After an error that has not changed the record, it is called again.
pub(super) async fn finish(job: &mut Job, update: &Update, image: Option<ImageRef>) -> Result<String, Failure> {
    job.has_changed = true;
    job.reread().await?;
    let name = job.vm.name.clone();
    let mut why = "the new stack was not healthy".to_owned();
    if job.vm.history.restore.is_none_or(|restore| Some(restore.snapshot) != update.snapshot) {
        match trial(job, update, image).await? {
            Trial::Healthy => {
                job.tell("resume").await?;
                note(job, update, UpdatePhase::Done, String::new()).await?;
                return Ok(format!("{name} is updated and healthy; waifuctl compose rollback -n {name} goes back"));
            }
            Trial::Unmarked => {
                let remedy = format!("waifuctl compose update -n {name}");
                return fail(job, update, UpdatePhase::Failed, "it was interrupted".to_owned(), remedy).await;
            }
            Trial::Failed(reason) => why = reason,
        }
        job.warn(why.clone());
        if let Err(obstacle) = go_back(job, update).await? {
            let why = format!("{why}; the new stack stays, because {obstacle}");
            let failed =
                fail(job, update, UpdatePhase::Failed, why, format!("waifuctl compose rollback -n {name}")).await;
            return job.tell("resume").await.and(failed);
        }
    }
    // The snapshot with the discarded data exists once the guest has stopped.
    job.step("booting the old stack");
    let old = job.reach().await?;
    let why = format!("{why}; images and data went back{}", discarded(job).await?);
    let failed = fail(job, update, UpdatePhase::RolledBack, why, format!("waifuctl compose ps -n {name}")).await;
    if old.is_ok() && !await_old(job, update.within).await.is_ok_and(|state| state == AppState::Healthy) {
        job.warn("the old stack is not healthy yet".to_owned());
    }
    failed
}

enum Trial {
    Healthy,
    Failed(String),
    /// The guest serves clients, so nothing may be discarded.
    Unmarked,
}

async fn trial(job: &mut Job, update: &Update, mut image: Option<ImageRef>) -> Result<Trial, Failure> {
    let silent = || Trial::Failed("the guest has stopped answering".to_owned());
    let mut until = None;
    loop {
        let Ok(status) = job.reach().await? else {
            // After a long interruption, the guest may have served clients.
            let is_unsure = until.is_none() && job.app.clock.now().since(update.at) > SILENT_AT_MOST;
            return Ok(if is_unsure { Trial::Unmarked } else { silent() });
        };
        if status.health.state != AppState::Updating {
            return Ok(Trial::Unmarked);
        }
        let mut tried = job.call::<IgnoredAny>(&["switch"], None, SOON).await;
        if let Some(image) = image.take_if(|_| tried.is_ok()) {
            job.step("booting the new system");
            let command = Command::ReinitVm { vm: job.vm.id, image, expect: None };
            Author::node(&job.app).propose(&job.app.consensus, command).await?;
            continue;
        }
        let until = *until.get_or_insert(Instant::now() + Duration::from_secs(update.within.into()));
        if tried.is_ok() {
            job.step("waiting until the new stack is healthy");
            let left = until.saturating_duration_since(Instant::now());
            let seconds = (left.as_secs() + 1).min(update.within.into());
            tried = job.call_long(&["try", &seconds.to_string()], left + SOON).await;
        }
        match tried {
            Ok(_) => return Ok(Trial::Healthy),
            // A guest that has booted before `switch` has lost its mark.
            Err(GuestError::Refused(refused)) => {
                let is_unmarked = job.reach().await?.is_ok_and(|status| status.health.state != AppState::Updating);
                return Ok(if is_unmarked { Trial::Unmarked } else { Trial::Failed(plain(&refused.error)) });
            }
            Err(GuestError::Agent(_)) if Instant::now() >= until => return Ok(silent()),
            Err(GuestError::Agent(_)) => sleep(ASK_AGAIN).await,
        }
    }
}

/// Has the snapshot restored. The inner error says why that is not possible.
async fn go_back(job: &Job, update: &Update) -> Result<Result<(), String>, Failure> {
    let Job { app, vm, .. } = job;
    if !update.rolls_back {
        return Ok(Err("the VM is protected, has a volume outside, or was open to clients".to_owned()));
    }
    let Some(OwnSnapshot { id, disks, shown }) = find(app, vm, update).await? else {
        return Ok(Err("its snapshot is gone".to_owned()));
    };
    job.step("rolling back images and data");
    app.snapshots.pin(vm, id).await.map_err(failure_of(vm))?;
    let restore =
        StorageCommand::Restore { vm: vm.id, snapshot: id, name: shown.name, disks: Box::new(disks), expect: None };
    match Author::node(app).try_propose(&app.consensus, Command::Storage(restore)).await? {
        Ok(_) => Ok(Ok(())),
        Err(reject @ (Reject::Migrating(_) | Reject::NotYours(_))) => Err(about(vm, reject)),
        Err(reject) => Ok(Err(about(vm, reject).problem().detail)),
    }
}

async fn fail(job: &Job, update: &Update, phase: UpdatePhase, why: String, remedy: String) -> Result<String, Failure> {
    note(job, update, phase, why.clone()).await?;
    Err(conflict(ProblemCode::AppFailed, format!("the update of {} has failed: {why}", job.vm.name), remedy))
}

pub(super) async fn find(app: &App, vm: &Vm, update: &Update) -> Result<Option<OwnSnapshot>, Failure> {
    let all = app.snapshots.list(vm.id).await.map_err(failure_of(vm))?;
    Ok(all.into_iter().find(|one| Some(one.id) == update.snapshot && one.shown.complete))
}

/// Names the snapshot that the last restore has left, as the end of a sentence.
async fn discarded(Job { app, vm, .. }: &Job) -> Result<String, Failure> {
    let all = app.snapshots.list(vm.id).await.map_err(failure_of(vm))?;
    let found = all.iter().rfind(|one| one.disks.disk_life + 1 == vm.disk_life && one.shown.expires_at.is_some());
    Ok(found.map(|one| format!(", and what that discarded is in snapshot {}", one.shown.name)).unwrap_or_default())
}

/// Gives the stack of a restored guest the time to start. Whatever its health is then, nothing more can be done.
async fn await_old(job: &mut Job, within: u32) -> Result<AppState, Failure> {
    job.step("waiting for the old stack");
    let until = Instant::now() + Duration::from_secs(within.into()).max(SOON);
    loop {
        let state = job.status().await?.health.state;
        if !matches!(state, AppState::Starting | AppState::Updating | AppState::Unknown) || Instant::now() >= until {
            return Ok(state);
        }
        sleep(ASK_AGAIN * 6).await;
    }
}

/// Goes back to the state before the last update, on request.
pub(super) async fn roll_back(job: &mut Job) -> Result<String, Failure> {
    let name = job.vm.name.clone();
    let others = format!("waifuctl snapshot list {name} has its snapshots");
    let missing = |why| conflict(ProblemCode::NotNow, format!("{name} cannot roll back: {why}"), &others);
    let update = job.vm.history.update.clone().ok_or_else(|| missing("it has had no update"))?;
    if matches!(update.phase, UpdatePhase::RolledBack | UpdatePhase::Undone) {
        return Err(missing("its last update was rolled back already"));
    }
    let found = find(&job.app, &job.vm, &update).await?.ok_or_else(|| missing("its last update has no snapshot"))?;
    job.step(format!("restoring snapshot {}", found.shown.name));
    snapshots::restore(&job.app, (&job.caller, Some(job.author())), &job.vm, found.shown.name, IfMatch(None)).await?;
    job.has_changed = true;
    note(job, &update, UpdatePhase::Undone, String::new()).await?;
    if job.vm.desired != Desired::Running {
        return Ok(format!("{name} has its old images and data at its next start"));
    }
    let state = await_old(job, update.within).await?;
    Ok(format!("{name} is {state} with its old images and data{}", discarded(job).await?))
}
