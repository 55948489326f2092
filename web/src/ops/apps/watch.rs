//! Asks this node's apps for their health, and publishes it. Also begins scheduled updates, and finishes interrupted ones.

use super::{
    Job, check_is_app,
    guest::{self, is_current, plain},
    template, update,
};
use crate::{app::App, caller::Caller, problem::Failure};
use futures::{StreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;
use waifud_api::{
    app::{self as wire, AppHealth, AppState, AppUpdate, HEALTHY_WITHIN},
    doctor::{Check, Finding},
};
use waifud_common::clock::zones;
use waifud_control::LINEARIZE_WITHIN;
use waifud_model::{
    app::{Update, UpdatePhase, UpdateTimes},
    ids::VmId,
    scope::Scope,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};
use waifud_tasks::{Next, RoundError};

const ROUND: Duration = Duration::from_secs(10);
const ASK_EVERY: Duration = Duration::from_secs(30);
const ANSWER_WITHIN: Duration = Duration::from_mins(1);
const ASKED_AT_ONCE: usize = 16;
/// A scheduled update is skipped if it is later than this, so that the stack never stops at an unexpected hour.
const LATE_BY: Duration = Duration::from_hours(1);
/// The gossip of a node has the problems of all its apps.
const PROBLEMS_MAX: usize = 4;
const PROBLEM_MAX: usize = 120;
/// The doctor warns if an app's system is this much older than the newest one.
const OLD_SYSTEM: Duration = Duration::from_hours(60 * 24);

/// Runs until it is dropped.
pub async fn maintain(app: App) {
    let work = app.periodic.work("apps", ROUND).woken_by(app.consensus.applied()).at_most_every(ROUND);
    let mut watch = Watch { app: app.clone(), asked: BTreeMap::new(), scheduled: BTreeMap::new() };
    tokio::join!(work.run(async move || watch.round().await), template::maintain(app));
}

struct Watch {
    app: App,
    asked: BTreeMap<VmId, Instant>,
    /// The schedule of each app, and the time until which its runs are dealt with.
    scheduled: BTreeMap<VmId, (UpdateTimes, Timestamp)>,
}

async fn own(app: &App) -> Result<Vec<Vm>, Failure> {
    let me = app.node;
    let mut vms = app.consensus.read(move |view| view.vms_on(me)).await?;
    vms.retain(|vm| vm.spec.hardware.is_app && vm.phase == Phase::Live);
    Ok(vms)
}

impl Watch {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let app = self.app.clone();
        let mut vms = own(&app).await.map_err(|failure| failure.problem().detail)?;
        let ids = |vms: &[Vm]| vms.iter().map(|vm| vm.id).collect::<BTreeSet<_>>();
        let all = ids(&vms);
        self.scheduled.retain(|id, _| all.contains(id));
        vms.retain(|vm| vm.desired == Desired::Running);
        let running = ids(&vms);
        self.asked.retain(|id, at| at.elapsed() < ASK_EVERY && running.contains(id));
        app.apps.publish(&*app.observer, |known| known.retain(|id, _| running.contains(id)));
        if vms.is_empty() {
            return Ok(Next::WhenWoken);
        }
        vms.retain(|vm| !self.asked.contains_key(&vm.id));
        // Questions would slow down a guest that boots for its first stack.
        vms.retain(|vm| vm.history.update.is_some() || !app.apps.busy.lock().contains(&vm.id));
        let schedules = app.consensus.read(|view| view.all_schedules()).await?;
        let ask = |vm: Vm| {
            let app = app.clone();
            async move {
                let state = if is_current(&app, &vm) { look(&app, &vm).await.ok() } else { None };
                (vm, state.map(|status| status.health.state))
            }
        };
        let answers: Vec<_> = stream::iter(vms).map(ask).buffer_unordered(ASKED_AT_ONCE).collect().await;
        for (vm, state) in answers {
            let is_busy = app.apps.busy.lock().contains(&vm.id);
            if is_busy || state.is_some_and(|state| state != AppState::Starting) {
                self.asked.insert(vm.id, Instant::now());
            }
            let now = app.clock.now();
            let is_open = vm.open_update().is_some();
            let (times, done) = self.scheduled.entry(vm.id).or_insert((vm.spec.update_at, Timestamp(0)));
            // A new schedule has no runs in the past.
            if std::mem::replace(times, vm.spec.update_at) != *times {
                *done = now;
            }
            let since = vm.history.update.as_ref().map_or(vm.created_at, |last| last.at).max(*done);
            let is_due =
                schedules.last_update(&vm, now, zones()).is_some_and(|at| at > since && now.since(at) < LATE_BY);
            if app.moves.is_moving(&vm) || is_busy {
                continue;
            }
            if is_open || state == Some(AppState::Updating) {
                // The record may be out of date, and no result could be recorded.
                if app.consensus.linearize(LINEARIZE_WITHIN).await.is_ok() {
                    spawn(&app, vm, Work::Finish);
                }
            } else if is_due && matches!(state, Some(AppState::Healthy | AppState::Unhealthy)) {
                *done = now;
                spawn(&app, vm, Work::Scheduled);
            }
        }
        Ok(Next::Interval)
    }
}

#[derive(Clone, Copy)]
enum Work {
    Finish,
    Scheduled,
}

fn spawn(app: &App, vm: Vm, work: Work) {
    // A request has come first.
    let Ok((mut job, _)) = Job::begin(app, Caller::of_node(app.node), vm, "update") else { return };
    tokio::spawn(Box::pin(async move {
        let ended = match work {
            Work::Finish => finish(&mut job).await,
            Work::Scheduled => scheduled(&mut job).await,
        };
        job.end(ended).await;
    }));
}

async fn finish(job: &mut Job) -> Result<String, Failure> {
    job.reread().await?;
    if let Some(open) = job.vm.open_update().cloned() {
        job.step("continuing an update that was interrupted");
        return update::finish(job, &open, None).await;
    }
    job.step("opening the ports after an update that was interrupted");
    job.has_changed = true;
    job.status().await?;
    job.tell("resume").await.map(|()| String::new())
}

/// It has no client, so a failure before the snapshot is recorded too.
async fn scheduled(job: &mut Job) -> Result<String, Failure> {
    let (before, system) = (job.vm.history.update.clone(), job.vm.spec.update_system && !job.vm.spec.protected);
    let ended = update::run(job, system, HEALTHY_WITHIN).await;
    // After a move, which cancels it, the new owner begins again.
    if let Err(failure) = &ended
        && !job.task.is_cancelled()
    {
        job.reread().await?;
        if job.vm.history.update == before {
            let (at, phase) = (job.app.clock.now(), UpdatePhase::Failed);
            let none =
                Update { at, snapshot: None, rolls_back: false, within: HEALTHY_WITHIN, phase, why: String::new() };
            update::note(job, &none, phase, format!("{}; the old stack stays", plain(&failure.problem().detail)))
                .await?;
        }
    }
    ended
}

/// Asks the guest, and publishes its health.
pub(super) async fn look(app: &App, vm: &Vm) -> Result<wire::App, Failure> {
    let mut status = guest::status(app, vm, ANSWER_WITHIN).await;
    let mut health = AppHealth::default();
    if let Ok(status) = &mut status {
        let problems = &mut status.health.problems;
        problems.iter_mut().for_each(|problem| *problem = plain(problem).chars().take(PROBLEM_MAX).collect());
        health =
            AppHealth { state: status.health.state, problems: problems.iter().take(PROBLEMS_MAX).cloned().collect() };
    }
    app.apps.publish(&*app.observer, |known| drop(known.insert(vm.id, health)));
    status.map_err(|error| error.about(vm))
}

/// The stack of an app of this node. While its guest does not answer, only the last update is known.
pub(crate) async fn show(app: &App, vm: &Vm) -> Result<wire::App, Failure> {
    check_is_app(vm)?;
    let mut shown = if is_current(app, vm) { look(app, vm).await.unwrap_or_default() } else { wire::App::default() };
    shown.update = None;
    if let Some(last) = &vm.history.update {
        let snapshot = update::find(app, vm, last).await?.map(|found| found.shown.name);
        shown.update =
            Some(AppUpdate { at: last.at.into(), phase: last.phase.to_string(), snapshot, why: last.why.clone() });
    }
    Ok(shown)
}

/// The doctor's findings about this node's apps.
pub(crate) async fn findings(app: &App, scope: &Scope) -> Result<Vec<Finding>, Failure> {
    let mut found = Vec::new();
    for vm in own(app).await?.into_iter().filter(|vm| scope.has(&vm.spec.labels)) {
        let (name, image) = (&vm.name, vm.spec.image.clone());
        let mut warn = |seen, means, remedy| found.push(Finding::warning(Check::Apps, seen, means, remedy));
        let health = app.observed().seen(app.node).and_then(|seen| seen.apps.get(&vm.id).cloned());
        if health.as_ref().is_some_and(|health| health.state == AppState::Unknown) {
            warn(
                format!("the guest of {name} does not answer"),
                "its stack may be down",
                format!("waifuctl logs {name}"),
            );
        }
        let problems = health.unwrap_or_default().problems;
        if !problems.is_empty() {
            let seen = format!("{name}: {}", problems.join("; "));
            warn(seen, "its clients may get errors", format!("waifuctl compose logs -n {name}"));
        }
        if let Some(last) = vm.failed_update() {
            let seen = format!("the update of {name} has failed: {}", last.why);
            warn(seen, "it may lack security fixes", format!("waifuctl compose ps -n {name}"));
        }
        let versions = app.consensus.read(move |view| view.template_versions(&image.template)).await?;
        let its = versions.iter().find(|version| version.version == vm.spec.image.version);
        if versions.first().zip(its).is_some_and(|(newest, its)| newest.added_at.since(its.added_at) > OLD_SYSTEM) {
            let seen = format!("the system of {name} is more than two months older than its template");
            warn(
                seen,
                "its kernel and Docker lack security fixes",
                format!("waifuctl compose update -n {name} --system"),
            );
        }
    }
    Ok(found)
}
