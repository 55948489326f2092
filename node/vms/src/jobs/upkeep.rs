//! Does what a VM's storage needs without a request: scheduled snapshots, their retention, merges, and the moves that its
//! record asks for.

use super::{
    JobError, Jobs, Result,
    queue::{Place, Problem, Work},
    retention,
    snapshots::Wanted,
    transfers::{Merging, Transferred},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::Instant};
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_consensus::recover::epoch;
use waifud_model::{
    command::Command,
    ids::{NodeId, SnapshotId, VmId},
    storage::{DiskSet, Keep, KeepRule, Retention, RuleChange, Schedules, Series, StorageCommand},
};
use waifud_storage::volumes::{Snapshot, SnapshotKind};
use waifud_tasks::{Kind, Next, Periodic};

/// The shortest time between two looks at the schedules, and between two runs of a VM's upkeep.
const TICK: Duration = Duration::from_secs(2);
/// How often VMs with snapshots or schedules are checked, and failed upkeep is tried again.
const ROUND: Duration = Duration::from_secs(60);
/// How long upkeep rests after a user has cancelled it.
const AFTER_CANCEL: Duration = Duration::from_mins(10);
/// The schedules of all VMs are due at the same moment, and frozen guests must not wait for each other.
pub(crate) const SCHEDULED_AT_ONCE: usize = 2;

impl Jobs {
    /// Runs the upkeep of the VMs of node `me`; never returns.
    pub async fn maintain(self: Arc<Self>, me: NodeId, periodic: Periodic) {
        let this = Arc::clone(&self);
        let mut last = None;
        let schedules = periodic.work("snapshot schedules", ROUND).woken_by(self.consensus.applied());
        let schedules =
            schedules.at_most_every(TICK).retry_after(TICK).run(async move || Ok(this.find_due(me, &mut last).await?));
        let mut running = JoinSet::new();
        let ceph = Arc::clone(&self).watch_shared(me, periodic.clone());
        let upkeep = periodic.work("disk upkeep", TICK).woken_by(self.due.subscribe()).run(async move || {
            let next = self.start_due(&mut running);
            while let Some(ended) = running.try_join_next() {
                ended?;
            }
            Ok(next)
        });
        tokio::join!(schedules, upkeep, ceph);
    }

    /// Asks for the upkeep of all VMs with snapshots or schedules: once a round, and when the schedules change. Those of backups
    /// decide which VMs keep checkpoints. `last` has the time of the next round.
    async fn find_due(&self, me: NodeId, last: &mut Option<(Instant, Schedules)>) -> Result<Next> {
        let schedules = self.consensus.read(|view| view.all_schedules()).await?;
        if let Some((at, _)) = last.as_ref().filter(|(at, known)| Instant::now() < *at && *known == schedules) {
            return Ok(Next::After(*at - Instant::now()));
        }
        let next = Instant::now() + schedules.pause(SystemClock.now());
        let with_snapshots = self.pools.inventory().await?.into_iter().filter(|item| item.which.is_none());
        let mut due: BTreeSet<_> = with_snapshots.map(|item| item.vm).collect();
        let vms = self.consensus.read(move |view| view.vms_on(me)).await?;
        due.extend(vms.iter().filter(|vm| schedules.of_snapshots(vm).is_some()).map(|vm| vm.id));
        self.queues.lock().retain(|_, queue| queue.state().generation.is_some() || Arc::strong_count(queue) > 1);
        due.into_iter().for_each(|vm| self.queue(vm).need_upkeep());
        *last = Some((next, schedules));
        Ok(if vms.is_empty() { Next::WhenWoken } else { Next::After(next - Instant::now()) })
    }

    fn start_due(self: &Arc<Self>, running: &mut JoinSet<()>) -> Next {
        let mut rests = Vec::new();
        for (vm, queue) in self.queues.lock().iter() {
            let rest = queue.state().upkeep_in(Instant::now(), self.may_be_frozen(*vm));
            if rest == Some(Duration::ZERO) {
                running.spawn(Arc::clone(self).upkeep(*vm, queue.start(Work::Upkeep)));
            } else {
                rests.extend(rest);
            }
        }
        rests.into_iter().min().map_or(Next::WhenWoken, Next::After)
    }

    async fn upkeep(self: Arc<Self>, vm: VmId, place: impl Future<Output = Place>) {
        let _place = place.await;
        let queue = self.queue(vm);
        let turn = queue.start(Work::Job).await;
        queue.state().needs_upkeep = false;
        self.thaw(vm).await;
        let is_moving = self.record(vm).await.is_ok_and(|record| self.is_moving(&record));
        let scheduled = if is_moving { Ok(()) } else { self.follow_schedule(vm).await };
        // Merges and moves wait for a backup or a round, whose end asks for upkeep again.
        let must_wait = is_moving || [Work::Backup, Work::Round].into_iter().any(|work| queue.state().has(work));
        let transferred = if must_wait { Ok(Transferred::Nothing) } else { self.merge_and_move(vm).await };
        // The failure of a merge comes first, because it may be the cause of the other one.
        let (rest, problem) = match transferred.and_then(|end| scheduled.map(|()| end)) {
            Ok(Transferred::Interrupted) => (Some(TICK), queue.state().problem.clone()),
            Ok(_) if must_wait => (None, queue.state().problem.clone()),
            Ok(_) | Err(JobError::Deleted) => (None, None),
            Err(JobError::Cancelled) => (Some(AFTER_CANCEL), None),
            Err(error) => {
                (Some(ROUND), Some(Problem { cause: chain(&error), is_merge: matches!(error, JobError::Merge(_)) }))
            }
        };
        {
            let mut state = queue.state();
            if let (None, Some(Problem { cause, .. })) = (&state.problem, &problem) {
                self.report(vm, format!("a scheduled snapshot, a merge or a move failed and is retried: {cause}"));
            }
            state.problem = problem;
            state.needs_upkeep |= rest.is_some();
            state.rests_until = Some(Instant::now() + rest.unwrap_or(TICK));
        }
        drop(turn);
        if self.may_be_frozen(vm) {
            tokio::time::sleep(TICK).await;
        }
    }

    /// Each part is tried even if another one fails, because it may free the room that the other one needs.
    async fn merge_and_move(&self, vm: VmId) -> Result<Transferred> {
        let merged = self.expire_and_merge(vm).await;
        if matches!(merged, Ok(Transferred::Interrupted)) {
            return merged;
        }
        loop {
            match self.move_one(vm).await? {
                Transferred::One => {}
                end => return merged.map(|_| end),
            }
        }
    }

    async fn follow_schedule(&self, vm: VmId) -> Result<()> {
        let schedules = self.consensus.read(|view| view.all_schedules()).await?;
        let record = self.record(vm).await?;
        let Some(rule) = schedules.of_snapshots(&record) else { return Ok(()) };
        let all = self.pools.snapshots(vm).await?;
        let now = SystemClock.now();
        let is_costly = !retention::beyond(&all, &rule.keep, None).is_empty();
        let keep = &self.rule_in_force(Series { vm: Some(vm), target: None }, rule.keep.clone(), is_costly).await?;
        let mut taken = Ok(());
        // The snapshot before an update stands in for this one, until the new stack has passed.
        if retention::is_due(&all, &rule, now) && !super::requests::is_trying_update(&record) {
            let job = self.begin(vm, Kind::Snapshot, format!("every {}", rule.every), None);
            let take = async {
                // A VM whose pass waits for an image must not hold up the others.
                drop(job.start(Work::Pass).await?);
                let _turn = self.scheduled.acquire().await;
                let expiring = retention::beyond(&all, keep, Some(now)).len();
                self.take_replacing(&job, Wanted::new(SnapshotKind::Scheduled), expiring).await
            };
            taken = job.task.finish(take.await).map(drop);
        }
        self.expire(vm, retention::beyond(&self.pools.snapshots(vm).await?, keep, None)).await.and(taken)
    }

    /// What is kept now of snapshots or backups whose schedules say `keep`. Has that rule recorded if it is new.
    pub(crate) async fn rule_in_force(&self, series: Series, keep: KeepRule, is_costly: bool) -> Result<KeepRule> {
        let key = series.clone();
        let (known, lineage) = self.consensus.read(move |view| Ok((view.retention(&key)?, view.lineage()?))).await?;
        let status = self.consensus.status().borrow().clone();
        // The beginning of a history, which the leader is about to record, ends all recorded rules.
        let is_recorded = lineage.present() == epoch(status.term);
        let known = if is_recorded { known } else { None };
        let now = SystemClock.now();
        let noted = self.notes.rule(&series).await;
        let change = match noted.filter(|noted| known.as_ref().is_none_or(|known| known.since < noted.since)) {
            // Another node may have had a still later rule recorded for the backups of the cluster's state.
            Some(noted) if is_costly && series.vm.is_none() => RuleChange::Forgotten(Keep::ALL.into(), noted.since),
            Some(noted) => RuleChange::Forgotten(noted.in_force(now), noted.since),
            None if is_costly => RuleChange::Costly,
            None => RuleChange::Usual,
        };
        let is_new = match change {
            // Until then, this replica may only be catching up.
            RuleChange::Forgotten(..) => self.notes.is_current(),
            _ => known.as_ref().is_none_or(|known| known.keep != keep),
        };
        if is_new && status.is_led && is_recorded {
            self.record_rule(series.clone(), change.clone()).await?;
        }
        Ok(Retention::after(known, series, keep, change, now).in_force(now))
    }

    async fn record_rule(&self, series: Series, change: RuleChange) -> Result<()> {
        let command = Command::Storage(StorageCommand::Retain(series.clone(), change));
        if let Err(error) = self.proposer.propose(&format!("storage/{}", rand::random::<u64>()), command).await {
            tracing::info!(?series, %error, "could not record a retention rule; the earlier one stays in force");
        } else if let Some(rule) = self.consensus.read(move |view| view.retention(&series)).await? {
            self.notes.store_rule(&rule).await;
        }
        Ok(())
    }

    pub(crate) async fn expire_and_merge(&self, vm: VmId) -> Result<Transferred> {
        let all = self.pools.snapshots(vm).await?;
        let mut expired = retention::expired(&all, SystemClock.now(), self.pools.deleted().run_time());
        if all.iter().any(Snapshot::is_point) {
            expired.extend(retention::needless_points(&all, &self.record(vm).await?.moves, SystemClock.now()));
        }
        expired.extend(self.expired_checkpoints(vm, &all).await?);
        self.expire(vm, expired).await?;
        loop {
            if self.merge_all(vm, Merging::Usual).await? == Transferred::Interrupted {
                return Ok(Transferred::Interrupted);
            }
            let all = self.pools.snapshots(vm).await?;
            let crowding = self.pools.crowding(vm, &DiskSet::of(&self.record(vm).await?)).await?;
            let chain = if crowding.is_empty() { 0 } else { self.pools.longest_chain(vm).await? };
            let Some(early) = retention::crowded_out(&all, &crowding, chain) else { return Ok(Transferred::Nothing) };
            if self.expire(vm, vec![early.id]).await? == 0 {
                return Ok(Transferred::Nothing);
            }
            if !early.is_checkpoint() {
                self.report(
                    vm,
                    format!("snapshot {} was deleted early, because a disk has too many files", early.name),
                );
            }
        }
    }

    /// Deletes the snapshots that no restore needs, and returns their number.
    async fn expire(&self, vm: VmId, snapshots: Vec<SnapshotId>) -> Result<usize> {
        let mut count = 0;
        for id in snapshots {
            let job = self.begin(vm, Kind::Snapshot, "expire", None);
            match job.task.finish(self.remove(&job, id).await) {
                Err(JobError::BeingRestored) => continue,
                other => other?,
            }
            tracing::info!(%vm, snapshot = %id, "deleted an expired snapshot");
            count += 1;
        }
        Ok(count)
    }
}
