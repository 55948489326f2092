//! Does what needs no request: scheduled backups, their copies and retention, the weekly checks, and the daily prune.
//!
//! A node does this for its own VMs, and the leader also for the cluster's state. Every round finds out again what is due,
//! so nothing has to be remembered across a restart.

use super::{Backups, Error, Result, catalog};
use crate::reconcile::ProposeFailure;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock, zones},
    retry::backoff,
};
use waifud_consensus::Role;
use waifud_model::{
    backup::{self, BackupCommand, Target},
    ids::VmId,
    name::TargetName,
    storage::{Interval, ScheduleRule, Schedules, Series},
    time::Timestamp,
    vm::{Phase, Vm},
};
use waifud_tasks::{Next, Periodic};

/// The shortest time between two looks at the settings, and between two runs of an activity.
const TICK: Duration = Duration::from_secs(2);
/// How often all VMs are checked.
const ROUND: Duration = Duration::from_secs(60);
/// The first and the longest pause after a failure.
const FIRST_RETRY: Duration = Duration::from_secs(10);
const LAST_RETRY: Duration = Duration::from_hours(1);
/// How often a target is pruned, and how soon a failed prune is tried again.
const PRUNE_EVERY: Duration = Duration::from_hours(24);
const PRUNE_AGAIN: Duration = Duration::from_hours(5);
const HOUR_MS: u64 = 3_600_000;

/// One kind of work on a target. Each runs once at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    /// The schedule of a VM, or of the cluster's state.
    Schedule(Option<VmId>),
    /// The copies that schedules of other targets make of their backups.
    Copy(Option<VmId>),
    /// The weekly check of their backups.
    Verify(Option<VmId>),
    /// The first comparison with the list since the daemon has started: the state may have been restored.
    Sync,
    Prune,
}

pub(super) type AllAttempts = BTreeMap<(TargetName, Activity), Attempts>;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Attempts {
    is_running: bool,
    is_done: bool,
    failures: u32,
    rests_until: Option<Instant>,
    /// The run that follows the one whose failure was notified, and whether the cluster has recorded that failure.
    reported: Option<(Timestamp, bool)>,
}

/// An activity that has to be done now.
#[derive(Debug)]
struct Due {
    activity: Activity,
    target: Target,
    vm: Option<Vm>,
    /// What the target keeps and verifies.
    rule: Option<ScheduleRule>,
    /// When backups are made into it; none if it gets only copies.
    runs: Option<ScheduleRule>,
    /// The targets from which it gets copies.
    sources: Vec<TargetName>,
}

impl Due {
    /// The last and the next time of a verification, if its schedules set them.
    fn verifications(&self) -> Option<(Timestamp, Timestamp)> {
        self.rule.as_ref()?.verifications(SystemClock.now(), zones())
    }

    /// The longest pause after a failure. A target may be on only for a while, at the time of the next run.
    fn longest_pause(&self) -> Duration {
        let now = SystemClock.now();
        let next = match self.activity {
            Activity::Verify(_) => self.verifications().map(|(_, next)| next),
            _ => self.rule.as_ref().map(|rule| rule.run_after(now, zones())),
        };
        next.map_or(LAST_RETRY, |next| next.since(now).min(LAST_RETRY))
    }
}

/// If any of this changes, all VMs are checked at once.
#[derive(Debug, PartialEq, Eq)]
struct Settings {
    targets: Vec<Target>,
    schedules: Schedules,
    hour: u64,
    leads: bool,
}

impl Backups {
    /// Never returns.
    pub async fn maintain(self: Arc<Self>, periodic: Periodic) {
        let work = periodic.work("backup schedules", ROUND).at_most_every(TICK).retry_after(TICK);
        let work = work.woken_by(self.node.consensus.applied()).woken_by(self.due.subscribe());
        let mut last = None;
        work.run(async move || Ok(self.start_due(&mut last).await?)).await;
    }

    /// `last` has the time of the next check of all VMs, and the settings at the previous one.
    async fn start_due(self: &Arc<Self>, last: &mut Option<(Instant, Settings)>) -> Result<Next> {
        let now = Instant::now();
        self.all_attempts.lock().retain(|_, attempts| {
            if attempts.rests_until.take_if(|until| *until <= now).is_some() {
                *last = None;
            }
            attempts.is_running || attempts.is_done || attempts.failures > 0 || attempts.rests_until.is_some()
        });
        let settings = self.settings().await?;
        let check_at = match last.take() {
            Some((at, known)) if now < at && known == settings => at,
            _ => {
                let (found, pause) = self.round(&settings).await?;
                found.into_iter().for_each(|due| self.start(due));
                if settings.targets.is_empty() && self.leftovers.lock().is_empty() && self.unrecorded.lock().is_empty()
                {
                    *last = Some((now + pause, settings));
                    return Ok(Next::WhenWoken);
                }
                now + pause
            }
        };
        let next_hour = Duration::from_millis(((settings.hour + 1) * HOUR_MS).saturating_sub(SystemClock.now().0));
        *last = Some((check_at, settings));
        let next =
            self.all_attempts.lock().values().filter_map(|attempts| attempts.rests_until).fold(check_at, Instant::min);
        Ok(Next::After(next_hour.min(next - Instant::now())))
    }

    async fn settings(&self) -> Result<Settings> {
        let consensus = &self.node.consensus;
        let (targets, schedules) = consensus.read(|view| Ok((view.backup_targets()?, view.all_schedules()?))).await?;
        let leads = consensus.status().borrow().role == Role::Leader;
        Ok(Settings { targets, schedules, hour: SystemClock.now().0 / HOUR_MS, leads })
    }

    /// Starts an activity, unless it runs, rests or is done.
    fn start(self: &Arc<Self>, due: Due) {
        let key = (due.target.name.clone(), due.activity);
        let mut all_attempts = self.all_attempts.lock();
        let attempts = all_attempts.entry(key.clone()).or_default();
        if attempts.is_running || attempts.is_done || attempts.rests_until.is_some() {
            return;
        }
        attempts.is_running = true;
        let attempts = *attempts;
        let this = Arc::clone(self);
        let attempt = tokio::spawn(Arc::clone(self).attempt(due, attempts));
        tokio::spawn(async move {
            let attempts = attempt.await.unwrap_or_else(|_| failed(attempts, LAST_RETRY));
            this.all_attempts.lock().insert(key, attempts);
            this.due.send_replace(());
        });
    }

    /// Returns what is due, and the time until the next round.
    async fn round(&self, settings: &Settings) -> Result<(Vec<Due>, Duration)> {
        let &Settings { ref targets, ref schedules, leads, .. } = settings;
        let consensus = &self.node.consensus;
        let now = SystemClock.now();
        self.targets.retain(targets);
        self.discard_leftovers().await?;
        self.record_all().await;
        let mut found = Vec::new();
        if targets.is_empty() {
            self.pace.update(|_, _| None);
            if leads {
                self.lineage().await?;
            }
            return Ok((found, ROUND));
        }
        for target in targets.iter() {
            let activities = [
                (Activity::Sync, leads),
                (Activity::Prune, self.may_write(target).is_ok() && self.needs_prune(target)),
            ];
            let due = |(activity, _)| Due {
                activity,
                target: target.clone(),
                vm: None,
                rule: None,
                runs: None,
                sources: Vec::new(),
            };
            found.extend(activities.into_iter().filter(|(_, is_due)| *is_due).map(due));
        }
        let me = self.node.id;
        let mut vms = consensus.read(move |view| view.vms_on(me)).await?;
        vms.retain(|vm| vm.phase == Phase::Live && !self.node.jobs.is_moving(vm));
        let by_id: BTreeMap<_, _> = vms.iter().map(|vm| (vm.id, vm)).collect();
        self.pace.update(|id, target| {
            let vm = by_id.get(&id)?;
            Some((vm.name.clone(), schedules.of_backups(Some(vm)).get(target)?.every))
        });
        let (seen, unseen): (Vec<_>, Vec<_>) = vms.into_iter().partition(|vm| self.node.jobs.has_seen(vm.id));
        for vm in seen.into_iter().map(Some).chain(leads.then_some(None)) {
            let all = self.known(vm.as_ref().map(Vm::guest_id)).await?;
            let mut rules = schedules.of_backups_and_copies(vm.as_ref());
            let mut all_runs = schedules.of_backups(vm.as_ref());
            let id = vm.as_ref().map(|vm| vm.id);
            for target in targets.iter().filter(|target| self.may_write(target).is_ok()) {
                let name = &target.name;
                let mut rule = rules.remove(name);
                if let Some(ScheduleRule { keep, .. }) = &mut rule {
                    let is_costly = !backup::expired(&all, name, keep, zones()).is_empty();
                    let series = Series { vm: id, target: Some(name.clone()) };
                    *keep = self.node.jobs.rule_in_force(series, keep.clone(), is_costly).await?;
                }
                let runs = all_runs.remove(name);
                let sources = schedules.copied_to(vm.as_ref(), name);
                let due = |activity| Due {
                    activity,
                    target: target.clone(),
                    vm: vm.clone(),
                    rule: rule.clone(),
                    runs: runs.clone(),
                    sources: sources.clone(),
                };
                if let Some(ScheduleRule { keep, .. }) = &rule {
                    if runs.as_ref().is_some_and(|runs| runs.is_due(&backup::scheduled_at(&all, name), now, zones()))
                        || !backup::expired(&all, name, keep, zones()).is_empty()
                    {
                        found.push(due(Activity::Schedule(id)));
                    }
                    if !backup::to_copy(&all, &sources, name, keep, zones()).is_empty() {
                        found.push(due(Activity::Copy(id)));
                    }
                }
                let last = rule.as_ref().and_then(|rule| rule.verifications(now, zones())).map(|(last, _)| last);
                found.extend(backup::to_verify(&all, name, last, now).map(|_| due(Activity::Verify(id))));
            }
        }
        Ok((found, if unseen.is_empty() { schedules.pause(now) } else { TICK }))
    }

    fn needs_prune(&self, target: &Target) -> bool {
        let pruning = &target.pruning;
        let now = SystemClock.now();
        let pause = if pruning.problem.is_some() { PRUNE_AGAIN } else { PRUNE_EVERY };
        pruning.claim.map_or(now.since(pruning.ended_at) >= pause, |holder| !self.is_pruning(holder, target))
    }

    async fn attempt(self: Arc<Self>, due: Due, mut attempts: Attempts) -> Attempts {
        let Due { activity, target, vm, rule, .. } = &due;
        let done = match (activity, rule) {
            (Activity::Schedule(_), Some(rule)) => self.follow_schedule(&due, rule, &mut attempts).await,
            (Activity::Copy(_), Some(rule)) => self.copy_next(&due, rule, &mut attempts).await,
            (Activity::Schedule(_) | Activity::Copy(_), None) => Ok(()),
            (Activity::Verify(_), _) => {
                self.check_weekly(vm.as_ref(), target, due.verifications().map(|(last, _)| last)).await
            }
            (Activity::Sync, _) => self.sync(target).await,
            (Activity::Prune, _) => self.prune(target, None).await.map(drop),
        };
        match done {
            // The pause ends with a new round, which finds what follows from this work.
            // It has no daily prune, which would list what its owner has written since.
            Ok(()) if self.may_write(target).is_err() => {
                Attempts { rests_until: Some(Instant::now() + LAST_RETRY), ..Attempts::default() }
            }
            Ok(()) => Attempts {
                is_done: *activity == Activity::Sync,
                rests_until: Some(Instant::now() + TICK),
                ..Attempts::default()
            },
            Err(Error::Claimed) => failed(attempts, ROUND),
            Err(error) if error.is_cancelled() => failed(attempts, LAST_RETRY),
            Err(error) => {
                tracing::info!(?activity, target = %target.name, error = chain(&error), "this work on backups is tried again");
                let (pause, longest) = (backoff(FIRST_RETRY, LAST_RETRY, attempts.failures + 1), due.longest_pause());
                // It may be booting then.
                failed(
                    if longest < pause { Attempts { failures: 0, ..attempts } } else { attempts },
                    pause.min(longest),
                )
            }
        }
    }

    async fn follow_schedule(&self, due: &Due, rule: &ScheduleRule, attempts: &mut Attempts) -> Result<()> {
        let (vm, target) = (due.vm.as_ref(), &due.target);
        // An older state may have been put back. The next round then finds what the rule would cost.
        let synced = match self.targets.of(&target.name).is_synced.load(Ordering::Relaxed) {
            true => Ok(()),
            false => match self.sync(target).await {
                Ok(()) => return Ok(()),
                failed => failed,
            },
        };
        let guest = vm.map(Vm::guest_id);
        let now = SystemClock.now();
        if let Some(runs) = &due.runs
            && runs.is_due(&backup::scheduled_at(&self.known(guest).await?, &target.name), now, zones())
            && let Err(error) = self.create_timed(vm, target, runs.every).await
        {
            self.report_once(due, runs.run_after(now, zones()), &error, attempts).await;
            return Err(error);
        }
        let recorded = self.node.consensus.read(move |view| view.backups_of(guest)).await?;
        let expired = backup::expired(&recorded, &target.name, &rule.keep, zones());
        if expired.is_empty() {
            return Ok(());
        }
        synced?;
        // Another cluster that uses the target may have kept one.
        let marked = catalog::marked(&self.stored(target).await?);
        if expired.iter().any(|id| marked.contains(id)) {
            return self.sync(target).await;
        }
        self.propose(BackupCommand::Expire(expired.clone())).await?;
        // The daily prune tries again, and reports what it cannot remove.
        if let Err(error) = self.forget(target, Some(expired)).await {
            tracing::info!(target = %target.name, error = chain(&error), "expired backups stay in their target for now");
        }
        Ok(())
    }

    /// Makes one copy, so that the newest backup of each VM has its turn before the older ones.
    async fn copy_next(&self, due: &Due, rule: &ScheduleRule, attempts: &mut Attempts) -> Result<()> {
        let guest = due.vm.as_ref().map(Vm::guest_id);
        let all = self.known(guest).await?;
        let lacking = backup::to_copy(&all, &due.sources, &due.target.name, &rule.keep, zones());
        let Some(next) = lacking.first() else { return Ok(()) };
        let Err(error) = self.copy(next, &due.target, None).await else { return Ok(()) };
        // It may have expired meanwhile, or was found damaged, which has its own message.
        if self.known(guest).await?.iter().any(|backup| backup.id == next.id && backup.is_usable()) {
            self.report_once(due, rule.run_after(SystemClock.now(), zones()), &error, attempts).await;
        }
        Err(error)
    }

    /// Notifies of one failure in the `period` before each run.
    async fn report_once(&self, due: &Due, period: Timestamp, error: &Error, attempts: &mut Attempts) {
        if !error.is_cancelled() && attempts.reported != Some((period, true)) {
            let is_first = attempts.reported.is_none_or(|(reported, _)| reported != period);
            attempts.reported = Some((period, self.report(due.vm.as_ref(), &due.target, error, is_first).await));
        }
    }

    async fn create_timed(&self, vm: Option<&Vm>, target: &Target, every: Interval) -> Result<()> {
        vm.inspect(|vm| self.pace.begin(vm, &target.name, every, SystemClock.now()));
        let made = self.create(vm, target, None).await;
        vm.inspect(|vm| self.pace.end(vm.id, &target.name, made.is_ok(), SystemClock.now()));
        made.map(drop)
    }

    async fn check_weekly(&self, vm: Option<&Vm>, target: &Target, last: Option<Timestamp>) -> Result<()> {
        // Without a quorum the result could not be recorded, and all data would be read again and again.
        self.node.consensus.linearize(TICK).await.map_err(|error| ProposeFailure::NotNow(error.to_string()))?;
        let guest = vm.map(Vm::guest_id);
        let recorded = self.node.consensus.read(move |view| view.backups_of(guest)).await?;
        match backup::to_verify(&recorded, &target.name, last, SystemClock.now()) {
            Some(backup) => self.verify(backup, None).await,
            None => Ok(()),
        }
    }
}

fn failed(attempts: Attempts, pause: Duration) -> Attempts {
    Attempts {
        is_running: false,
        failures: attempts.failures + 1,
        rests_until: Some(Instant::now() + pause),
        ..attempts
    }
}
