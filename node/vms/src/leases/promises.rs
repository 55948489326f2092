//! The part of the replica's node: it renews a lease only while it could take the VM over, and remembers what it has promised.

use super::{Answer, Ask, Leases, RENEW_EVERY};
use crate::{jobs::Result, moves::Migrator};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_control::ports::GivenLease;
use waifud_model::{
    ids::{NodeId, VmId},
    lease::{PROMISED, Standing},
    replica::Point,
    storage::PoolHealth,
    time::Timestamp,
    vm::Vm,
};

/// How long an owner is waited for that was not heard since this daemon started. After a power cut, a server boots minutes later
/// than small machines.
const BOOTS_WITHIN: Duration = Duration::from_mins(10);

/// The note of a lease that this node may take over. Removing it gives the lease back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promise {
    number: u64,
    /// The state of a later history may hold a lease that was given back in this one.
    history: Option<u64>,
    /// A failover may have been proposed.
    is_seized: bool,
}

/// What this run of the daemon knows of a VM whose replica it has.
#[derive(Debug, Clone, Default)]
pub(super) struct Given {
    point: Option<Point>,
    /// The highest lease that it has ended. A request to renew it may still be on its way.
    ended: u64,
    /// When it last renewed the lease, and [`Ask::until`] then.
    renewal: Option<(Instant, Timestamp)>,
}

impl Leases {
    pub(crate) fn set_point(&self, vm: VmId, point: Option<Point>) {
        let mut given = self.given.lock();
        if point.is_some() || given.contains_key(&vm) {
            given.entry(vm).or_default().point = point;
        }
    }

    fn renewal(&self, vm: VmId) -> Option<(Instant, Timestamp)> {
        self.given.lock().get(&vm)?.renewal
    }

    /// An earlier run of the daemon may have renewed the lease just before this one started.
    fn may_run(&self, vm: VmId) -> bool {
        self.renewal(vm).map_or(self.started, |(at, _)| at).elapsed() < PROMISED
    }

    /// Whether this node has taken the VM over, and must not start it yet.
    pub(crate) fn old_guest_may_talk(&self, vm: &Vm) -> bool {
        vm.moves.lease.as_ref().is_some_and(|lease| lease.standing == Standing::TakenOver) && self.may_run(vm.id)
    }

    /// Whether an owner will ask for a renewal in a moment.
    pub(super) fn has_running_promises(&self) -> bool {
        let is_running = |vm| self.renewal(vm).is_some_and(|(at, _)| at.elapsed() < RENEW_EVERY * 2);
        self.promised.all().into_keys().any(is_running)
    }

    /// Must succeed before a failover is proposed.
    pub(crate) async fn seize(&self, vm: VmId) -> Result<()> {
        let _alone = self.promising.lock().await;
        match self.promised.of(vm) {
            Some(promise) => self.promised.set(vm, Promise { is_seized: true, ..promise }).await,
            None => Ok(()),
        }
    }
}

impl Migrator {
    pub fn given_leases(&self) -> BTreeMap<VmId, GivenLease> {
        let (leases, history) = (&self.jobs.leases, self.jobs.consensus.history());
        let given = |(vm, Promise { number, is_seized, .. })| {
            let until = leases.renewal(vm).map(|(_, until)| until);
            let may_boot = until.is_none() && !is_seized && leases.started.elapsed() < BOOTS_WITHIN;
            (vm, GivenLease { number, until, is_over: !may_boot && !leases.may_run(vm) })
        };
        leases.promised.all().into_iter().filter(|(_, promise)| promise.history == history).map(given).collect()
    }

    pub(crate) async fn answer_leases(&self, from: NodeId, asks: Vec<Ask>) -> Vec<Answer> {
        let _alone = self.jobs.leases.promising.lock().await;
        let mut answers = Vec::new();
        for ask in asks {
            let unable = |error| Answer::Unable(format!("the node of its replica has failed: {}", chain(&error)));
            answers.push(self.answer_lease(from, ask).await.unwrap_or_else(unable));
        }
        answers
    }

    async fn answer_lease(&self, from: NodeId, Ask { vm: id, epoch, number, until }: Ask) -> Result<Answer> {
        let leases = &self.jobs.leases;
        let differs = || Ok(Answer::Unable("the node of its replica has another state of the cluster".to_owned()));
        let Some(vm) = self.read(id).await? else { return differs() };
        let promise = leases.promised.of(id);
        if let Some(promise) = promise.filter(|promise| promise.is_seized || promise.number > number) {
            return Ok(Answer::Contested(promise.number));
        }
        // An older state may have forgotten that this node took over.
        if self.jobs.notes.last_owner(&vm) != (epoch, from) || !vm.has_replica_on(self.me) {
            return differs();
        }
        let Given { point, ended, .. } = leases.given.lock().get(&id).cloned().unwrap_or_default();
        let why = until.and_then(|until| self.obstacle(&vm, point.as_ref(), until));
        let Some(until) = until.filter(|_| why.is_none() && number > ended) else {
            if promise.is_some() {
                leases.promised.remove(id).await?;
            }
            leases.given.lock().entry(id).or_default().ended = ended.max(number);
            return Ok(Answer::Ended(ended.max(number), why));
        };
        let wanted = Promise { number, history: self.jobs.consensus.history(), is_seized: false };
        if promise != Some(wanted) {
            leases.promised.set(id, wanted).await?;
        }
        leases.given.lock().entry(id).or_default().renewal = Some((Instant::now(), until));
        Ok(Answer::Renewed)
    }

    /// Why this node could not take the VM over if its owner was lost now.
    fn obstacle(&self, vm: &Vm, point: Option<&Point>, until: Timestamp) -> Option<String> {
        let jobs = &self.jobs;
        let replica = match vm.replica_to_lease(SystemClock.now()) {
            Ok(replica) => replica,
            Err(why) => return Some(why),
        };
        let (name, observed) = (&replica.name, jobs.observer.observed().borrow().clone());
        let voters = jobs.consensus.status().borrow().voters.clone();
        let pools = jobs.observer.pools(self.me);
        let is_unusable = |pool: &_| pools.get(pool).is_some_and(|pool| pool.health >= PoolHealth::Full);
        if jobs.leases.is_leaving() {
            Some(replica.does_not_answer())
        } else if !observed.has_quorum_without(vm.node, &voters, self.me) {
            Some("the cluster would have no quorum without its node".to_owned())
        } else if jobs.observer.is_libvirt_down(self.me) {
            Some(format!("libvirt on {name}, which has its replica, does not answer"))
        } else if let Some(pool) = vm.spec.disks().map(|(pool, _)| pool).find(|pool| is_unusable(*pool)) {
            Some(format!("pool {pool} on {name}, which has its replica, is full or unavailable"))
        } else if let Some(point) = point {
            vm.flaw_of(replica, point, until.since(point.at))
        } else {
            Some("its replica has no complete copy".to_owned())
        }
    }

    /// Removes the promises whose leases the state shows as ended.
    pub(super) async fn tidy_promises(&self) -> Result<()> {
        let (jobs, leases) = (&self.jobs, &self.jobs.leases);
        for (id, promise) in leases.promised.all() {
            let is_current = jobs.notes.is_current();
            let record = self.read(id).await?;
            let is_off = |vm: &Vm| vm.spec.failover.is_manual() && vm.moves.lease.is_none();
            let is_gone = is_current && record.as_ref().is_none_or(|vm| !vm.has_replica_on(self.me) || is_off(vm));
            if is_gone || record.is_some_and(|vm| vm.has_ended_lease(promise.number)) {
                jobs.sync_state().await?;
                let _alone = leases.promising.lock().await;
                if leases.promised.of(id) == Some(promise) {
                    leases.promised.remove(id).await?;
                }
            }
        }
        Ok(())
    }
}
