//! Does what needs no request: scheduled backups, their retention, the weekly checks, and the daily prune.
//!
//! A node does this for its own VMs, and the leader also for the cluster's state. Every round finds out again what is due,
//! so nothing has to be remembered across a restart.

use super::{Backups, Error, Result};
use crate::reconcile::ProposeFailure;
use futures::{StreamExt as _, stream::FuturesUnordered};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_consensus::Role;
use waifud_model::{
    backup::{self, BackupCommand, BackupSchedule, Target},
    ids::VmId,
    name::TargetName,
    storage::{Interval, Keep, Series},
    vm::{Phase, Vm},
};

/// How often to look for new settings.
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
enum Duty {
    /// The schedule of a VM, or of the cluster's state.
    Schedule(Option<VmId>),
    /// The weekly check of their backups.
    Verify(Option<VmId>),
    /// The first comparison with the list since the daemon has started: the state may have been restored.
    Sync,
    Prune,
}

/// What is remembered of a duty.
#[derive(Debug, Clone, Copy, Default)]
struct Memory {
    is_running: bool,
    is_done: bool,
    failures: u32,
    rests_until: Option<Instant>,
    /// The period whose failure was notified, and whether the cluster has recorded it.
    reported: Option<(u64, bool)>,
}

/// A duty that has to be done now.
#[derive(Debug)]
struct Due {
    duty: Duty,
    target: Target,
    vm: Option<Vm>,
    rule: Option<(Interval, Keep)>,
}

/// If any of this changes, all VMs are checked at once.
#[derive(Debug, PartialEq, Eq)]
struct Settings {
    targets: Vec<Target>,
    schedules: Vec<BackupSchedule>,
    hour: u64,
    leads: bool,
}

impl Backups {
    /// Never returns.
    pub(crate) async fn keep(self: Arc<Self>) {
        let mut memories = BTreeMap::<(TargetName, Duty), Memory>::new();
        let mut running = FuturesUnordered::new();
        let mut last: Option<(Instant, Settings)> = None;
        loop {
            let rested =
                |memory: &Memory| !memory.is_running && memory.rests_until.is_some_and(|at| at <= Instant::now());
            if memories.values().any(rested) {
                memories.values_mut().filter(|memory| rested(memory)).for_each(|memory| memory.rests_until = None);
                last = None;
            }
            let found = self.round(&mut last).await.unwrap_or_else(|error| {
                tracing::warn!(error = chain(&error), "could not check which backups are due");
                Vec::new()
            });
            for due in found {
                let key = (due.target.name.clone(), due.duty);
                let memory = memories.entry(key.clone()).or_default();
                if !memory.is_running && !memory.is_done && memory.rests_until.is_none() {
                    memory.is_running = true;
                    let (this, memory) = (Arc::clone(&self), *memory);
                    let attempt = tokio::spawn(async move { this.attempt(due, memory).await });
                    running.push(async move { (key, attempt.await.unwrap_or_else(|_| failed(memory, LAST_RETRY))) });
                }
            }
            tokio::select! {
                () = tokio::time::sleep(TICK) => {}
                Some((key, memory)) = running.next() => drop(memories.insert(key, memory)),
            }
            memories.retain(|_, memory| {
                memory.is_running || memory.is_done || memory.failures > 0 || memory.rests_until.is_some()
            });
        }
    }

    async fn round(&self, last: &mut Option<(Instant, Settings)>) -> Result<Vec<Due>> {
        let consensus = &self.node.consensus;
        let (targets, schedules) =
            consensus.read(|view| Ok((view.backup_targets()?, view.backup_schedules()?))).await?;
        let now = SystemClock.now();
        let leads = consensus.status().borrow().role == Role::Leader;
        let settings = Settings { targets, schedules, hour: now.0 / HOUR_MS, leads };
        if last.as_ref().is_some_and(|(at, known)| at.elapsed() < ROUND && *known == settings) {
            return Ok(Vec::new());
        }
        let (began, Settings { targets, schedules, .. }) = last.insert((Instant::now(), settings));
        self.targets.retain(targets);
        self.discard_leftovers().await?;
        self.record_all().await;
        let mut found = Vec::new();
        if targets.is_empty() {
            if leads {
                self.lineage().await?;
            }
            return Ok(found);
        }
        for target in targets.iter() {
            let duties =
                [(Duty::Sync, leads), (Duty::Prune, self.may_write(target).is_ok() && self.needs_prune(target))];
            let due = |(duty, _)| Due { duty, target: target.clone(), vm: None, rule: None };
            found.extend(duties.into_iter().filter(|(_, is_due)| *is_due).map(due));
        }
        let me = self.node.id;
        let mut vms = consensus.read(move |view| view.vms_on(me)).await?;
        vms.retain(|vm| vm.phase == Phase::Live);
        let (seen, unseen): (Vec<_>, Vec<_>) = vms.into_iter().partition(|vm| self.node.jobs.has_seen(vm.id));
        if !unseen.is_empty() {
            *began = began.checked_sub(ROUND - TICK).unwrap_or(*began);
        }
        for vm in seen.into_iter().map(Some).chain(leads.then_some(None)) {
            let all = self.known(vm.as_ref().map(Vm::guest_id)).await?;
            let rules = BackupSchedule::combined(schedules, vm.as_ref());
            let id = vm.as_ref().map(|vm| vm.id);
            for target in targets.iter().filter(|target| self.may_write(target).is_ok()) {
                let (name, mut rule) = (&target.name, rules.get(&target.name).copied());
                if let Some((_, keep)) = &mut rule {
                    let is_costly = !backup::expired(&all, name, *keep).is_empty();
                    let series = Series { vm: id, target: Some(name.clone()) };
                    *keep = self.node.jobs.rule_in_force(series, *keep, is_costly).await?;
                }
                let due = |duty| Due { duty, target: target.clone(), vm: vm.clone(), rule };
                if rule.is_some_and(|(every, keep)| {
                    backup::is_due(&all, name, every, now) || !backup::expired(&all, name, keep).is_empty()
                }) {
                    found.push(due(Duty::Schedule(id)));
                }
                found.extend(backup::to_verify(&all, name, now).map(|_| due(Duty::Verify(id))));
            }
        }
        Ok(found)
    }

    fn needs_prune(&self, target: &Target) -> bool {
        let (pruning, now) = (&target.pruning, SystemClock.now());
        let pause = if pruning.problem.is_some() { PRUNE_AGAIN } else { PRUNE_EVERY };
        pruning.claim.map_or(now.since(pruning.ended_at) >= pause, |holder| !self.is_pruning(holder, target))
    }

    async fn attempt(&self, due: Due, mut memory: Memory) -> Memory {
        let Due { duty, target, vm, rule } = &due;
        let done = match (duty, rule) {
            (Duty::Schedule(_), Some(rule)) => self.follow_schedule(vm.as_ref(), target, *rule, &mut memory).await,
            (Duty::Schedule(_), None) => Ok(()),
            (Duty::Verify(_), _) => self.check_weekly(vm.as_ref(), target).await,
            (Duty::Sync, _) => self.sync(target).await,
            (Duty::Prune, _) => self.prune(target, None).await.map(drop),
        };
        match done {
            // The pause ends with a new round, which finds what follows from this work.
            // It has no daily prune, which would list what its owner has written since.
            Ok(()) if self.may_write(target).is_err() => {
                Memory { rests_until: Some(Instant::now() + LAST_RETRY), ..Memory::default() }
            }
            Ok(()) => {
                Memory { is_done: *duty == Duty::Sync, rests_until: Some(Instant::now() + TICK), ..Memory::default() }
            }
            Err(Error::Claimed) => failed(memory, ROUND),
            Err(error) if error.is_cancelled() => failed(memory, LAST_RETRY),
            Err(error) => {
                tracing::info!(?duty, target = %target.name, error = chain(&error), "this work on backups is tried again");
                failed(memory, FIRST_RETRY.saturating_mul(2_u32.saturating_pow(memory.failures)).min(LAST_RETRY))
            }
        }
    }

    async fn follow_schedule(
        &self,
        vm: Option<&Vm>,
        target: &Target,
        (every, keep): (Interval, Keep),
        memory: &mut Memory,
    ) -> Result<()> {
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
        if backup::is_due(&self.known(guest).await?, &target.name, every, now)
            && let Err(error) = self.create(vm, target, None).await
        {
            let period = every.period(now);
            if !error.is_cancelled() && memory.reported != Some((period, true)) {
                let is_first = memory.reported.is_none_or(|(reported, _)| reported != period);
                memory.reported = Some((period, self.report(vm, target, &error, is_first).await));
            }
            return Err(error);
        }
        let recorded = self.node.consensus.read(move |view| view.backups_of(guest)).await?;
        let expired = backup::expired(&recorded, &target.name, keep);
        if expired.is_empty() {
            return Ok(());
        }
        synced?;
        self.propose(BackupCommand::Expire(expired.clone())).await?;
        // The daily prune tries again, and reports what it cannot remove.
        if let Err(error) = self.forget(target, Some(expired)).await {
            tracing::info!(target = %target.name, error = chain(&error), "expired backups stay in their target for now");
        }
        Ok(())
    }

    async fn check_weekly(&self, vm: Option<&Vm>, target: &Target) -> Result<()> {
        // Without a quorum the result could not be recorded, and all data would be read again and again.
        self.node.consensus.linearize(TICK).await.map_err(|error| ProposeFailure::NotNow(error.to_string()))?;
        let guest = vm.map(Vm::guest_id);
        let recorded = self.node.consensus.read(move |view| view.backups_of(guest)).await?;
        match backup::to_verify(&recorded, &target.name, SystemClock.now()) {
            Some(backup) => self.verify(backup, None).await,
            None => Ok(()),
        }
    }
}

fn failed(memory: Memory, pause: Duration) -> Memory {
    Memory { is_running: false, failures: memory.failures + 1, rests_until: Some(Instant::now() + pause), ..memory }
}
