//! Follows each VM that has a replica on this node or elsewhere, and does this node's part.
//!
//! ```text
//!   owner (rounds):   am I still the owner? ─► take a point ─► send ─► compare ─► delete the point before it
//!   replica (keeper):  answer ─► hand in the writes that a failover has lost ─► take ─► merge ─► publish its moment
//! ```
//!
//! A replica has snapshots and no disks. Each round takes a hidden snapshot, a *point*, and sends it after the users' new ones
//! as its difference from a snapshot that both nodes have: the files above that one in a directory, a stream on ZFS. Without
//! such a snapshot, hashes decide. QEMU's bitmaps would save the owner's merge, but a crash of QEMU breaks them, and restores,
//! merges and stopped guests would each need a way of their own. The nodes merge by themselves, so they name content only by
//! snapshots' ids.
//!
//! A failover is a restore of the newest complete point on the other node. It raises `Moves::epoch`, by which two nodes decide
//! who owns a VM even if their states differ (`failover/ownership.rs`). The old owner's disks become a snapshot that it hands
//! in.
//!
//! A replica moves to another node as `Moves::next_replica`. That gets the rounds, and replaces the present one after its first
//! complete round. The present one gets rounds only while those fail, because a new point would end the copy that has begun.

mod error;
mod keeper;
mod lost_writes;
pub mod points;
mod rounds;

pub use error::ReplicaError;

use crate::{
    failover::ownership::Ownership,
    jobs::{JobError, Result},
    moves::{AGAIN, Link, Migrator},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
    retry::backoff,
};
use waifud_model::{
    command::Command,
    ids::{NodeId, VmId},
    migration::MigrationCommand,
    replica::Replica,
    storage::DiskSet,
    vm::{Phase, Vm},
};
use waifud_storage::volumes::VolumeError;
use waifud_tasks::{Kind, Next, Periodic};

/// How often a node looks at the replicas that it has, and for others in its pools.
const LOOK_EVERY: Duration = Duration::from_mins(1);

/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(20);

/// What in a VM's record decides the parts of the nodes.
type Parts = Option<(NodeId, Phase, [Option<Replica>; 2], bool)>;

fn parts(record: Option<&Vm>) -> Parts {
    record.map(|vm| {
        (vm.node, vm.phase, [vm.moves.replica.clone(), vm.moves.next_replica.clone()], vm.moves.current.is_some())
    })
}

/// A change of the disks makes a round due, because a failover would undo it. It does not end the round that runs.
fn parts_and_disks(record: Option<&Vm>) -> (Parts, Option<DiskSet>) {
    (parts(record), record.map(DiskSet::of))
}

impl Migrator {
    /// Never returns.
    pub async fn maintain_replicas(self: Arc<Self>, periodic: Periodic) {
        let jobs = Arc::clone(&self.jobs);
        let search = periodic.work("replica search", LOOK_EVERY).run(async move || {
            let with_snapshots = jobs.pools.inventory().await?.into_iter().filter(|item| item.which.is_none());
            let found: BTreeSet<_> = with_snapshots.map(|item| item.vm).filter(|vm| !jobs.has_seen(*vm)).collect();
            found.into_iter().for_each(|vm| jobs.replicas.wake(vm));
            Ok(Next::Interval)
        });
        tokio::join!(search, self.jobs.replicas.serve(|vm| Arc::clone(&self).follow_replica(vm)));
    }

    /// Waits until the nodes have other parts than in this record.
    pub(crate) async fn parts_change(&self, vm: VmId, record: Option<&Vm>) {
        self.change_of(parts, vm, record).await;
    }

    /// Waits until a VM differs from this record in what `of` returns.
    async fn change_of<T: PartialEq>(&self, of: fn(Option<&Vm>) -> T, vm: VmId, record: Option<&Vm>) {
        let mut applied = self.jobs.consensus.applied();
        while self.read(vm).await.is_ok_and(|now| of(now.as_ref()) == of(record)) {
            // Each VM with a replica does this, so a busy cluster must not wake them all at each change.
            sleep(AGAIN / 2).await;
            drop(timeout(LOOK_EVERY, applied.changed()).await);
        }
    }

    async fn follow_replica(self: Arc<Self>, vm: VmId) {
        let mut failures = 0;
        let mut before = None;
        loop {
            let (record, done) = match self.read(vm).await {
                Ok(record) => {
                    let newest =
                        record.as_ref().and_then(|vm| vm.moves.next_replica.as_ref().or(vm.moves.replica.as_ref()));
                    let replica = newest.map(|of| (of.id, of.node));
                    if std::mem::replace(&mut before, replica) != replica {
                        self.jobs.set_replica_problem(vm, None);
                    }
                    (record.clone(), self.do_part(vm, record.as_ref()).await)
                }
                Err(error) => (None, Err(error)),
            };
            let problem = done.as_ref().err().map(|error| chain(error));
            let last = self.jobs.set_replica_problem(vm, problem.clone());
            if let Some(error) = problem.filter(|problem| last.as_ref() != Some(problem)) {
                tracing::warn!(%vm, error, "the work on a replica has failed; trying again");
            }
            failures = if done.is_ok() { 0 } else { failures + 1 };
            let pause = match done {
                Ok(Some(pause)) => pause,
                Ok(None) => return,
                Err(_) => backoff(AGAIN, RETRY_MAX, failures),
            };
            let changed = self.change_of(parts_and_disks, vm, record.as_ref());
            // Upkeep, backups and users' jobs get their turn between two rounds.
            tokio::join!(sleep(AGAIN / 4), async {
                timeout_at(Instant::now() + pause, changed).await.unwrap_or_default()
            });
        }
    }

    /// Returns when to look again; none if this node has no part.
    async fn do_part(&self, id: VmId, record: Option<&Vm>) -> Result<Option<Duration>> {
        let Some(vm) = record.filter(|vm| vm.node == self.me) else {
            return Ok(self.keep(id, record).await?.then_some(LOOK_EVERY));
        };
        self.publish(id, None);
        let (Some(replica), Phase::Live) = (&vm.moves.replica, vm.phase) else {
            self.jobs.queue(id).need_upkeep();
            return Ok(None);
        };
        let is_busy = vm.moves.current.is_some() || !self.jobs.has_seen(id) || self.jobs.moves.of(id).is_some();
        if is_busy && self.jobs.ownership.of(id).is_some() {
            return Ok(Some(AGAIN));
        }
        let link = self.confirm(vm, replica).await.map_err(|error| named(error, replica));
        if is_busy {
            return link.map(|_| Some(AGAIN));
        }
        // The present replica's node may be lost, which is a usual reason to move the replica.
        let is_replaced = matches!(self.jobs.ownership.of(id), Some(Ownership::Replaced(_)));
        let Some(next) = vm.moves.next_replica.as_ref().filter(|_| !is_replaced) else {
            let link = link?;
            let age = self.round_as_task(vm, replica, &*link).await?.unwrap_or_default();
            return Ok(Some(replica.interval().saturating_sub(age).max(AGAIN)));
        };
        let relocated = self.relocate(vm, next).await;
        if let (Err(_), Ok(link)) = (&relocated, link)
            && self.is_round_due(id, replica)
        {
            self.round_as_task(vm, replica, &*link).await?;
        }
        relocated.map(Some)
    }

    /// Whether a replica is older than its interval, by what its node has published.
    fn is_round_due(&self, vm: VmId, replica: &Replica) -> bool {
        let observed = self.jobs.observer.observed();
        let at = observed.borrow().seen(replica.node).and_then(|seen| seen.replicas.get(&vm).copied());
        at.is_none_or(|at| SystemClock.now().since(at) >= replica.interval())
    }

    /// Sends the next replica a round, after which it replaces the present one. Returns when to look again.
    async fn relocate(&self, vm: &Vm, next: &Replica) -> Result<Duration> {
        let link = self.links.connect(next.node).await.map_err(|error| named(VolumeError::Link(error).into(), next))?;
        match self.round_as_task(vm, next, &*link).await? {
            None => return Ok(next.interval()),
            Some(Duration::MAX) => {}
            Some(_) => {
                let command = Command::Migration(MigrationCommand::SwitchReplica(vm.id, next.id));
                self.jobs.proposer.propose(&format!("replica/{}", rand::random::<u64>()), command).await?;
            }
        }
        Ok(AGAIN)
    }

    /// Returns the same as [`Self::round`]; none if it was cancelled.
    async fn round_as_task(&self, vm: &Vm, replica: &Replica, link: &dyn Link) -> Result<Option<Duration>> {
        let job = self.jobs.begin(vm.id, Kind::Replication, format!("to {}", replica.name), None);
        let cancel = async {
            self.parts_change(vm.id, Some(vm)).await;
            job.task.cancel();
            std::future::pending().await
        };
        let done = tokio::select! {
            biased;
            done = self.round(&job, vm, replica, link) => done,
            never = cancel => never,
        };
        job.task.forget();
        match done {
            Ok(age) => Ok(Some(age)),
            Err(JobError::Cancelled) => Ok(None),
            Err(error) => Err(named(error, replica)),
        }
    }
}

fn named(error: JobError, replica: &Replica) -> JobError {
    ReplicaError::Round { node: replica.name.clone(), cause: Box::new(error) }.into()
}
