//! The owner's part for a replica. It needs no quorum, and stores nothing but its points: each round asks the replica what
//! it has. A point is deleted only after the replica has answered that it has a newer one.

use super::{ReplicaError, keeper::point_of, points};
use crate::{
    failover::ownership::Ownership,
    jobs::{
        JobError, Result,
        queue::{Job, Work},
        snapshots::Wanted,
        transfers::Merging,
    },
    moves::{
        Migrator,
        link::{self, Link, Request},
        outgoing::{sizes_of, with_progress},
    },
};
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::watch;
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_model::{replica::Replica, storage::DiskSet, time::Timestamp, vm::Vm};
use waifud_storage::volumes::{SLICES, Sender, Snapshot, SnapshotKind, VolumeError};

const HOUR_MS: u64 = 3_600_000;

/// How many comparisons had been requested when a point was taken.
fn comparisons(point: &Snapshot) -> u32 {
    if let SnapshotKind::Point { comparisons, .. } = point.kind { comparisons } else { 0 }
}

/// The slices to compare in a round: one for each hour that has begun since the replica's oldest point, or all on request.
fn slices(theirs: &[Snapshot], point: &Snapshot) -> BTreeSet<u64> {
    let Some(last) = theirs.iter().find(|snapshot| snapshot.is_point()) else { return BTreeSet::new() };
    let hour = |Timestamp(at)| at / HOUR_MS;
    let hours = if comparisons(last) == comparisons(point) { hour(last.at)..hour(point.at) } else { 0..SLICES };
    hours.take(SLICES as usize).map(|hour| hour % SLICES).collect()
}

impl Migrator {
    /// Asks the replica's node whether this one is still the owner, and returns the link to it.
    pub(crate) async fn confirm(&self, vm: &Vm, replica: &Replica) -> Result<Box<dyn Link>> {
        let link = self.links.connect(replica.node).await.map_err(VolumeError::Link)?;
        let (last, owner) = self.jobs.notes.last_owner(vm);
        let epoch = if owner == self.me { last } else { vm.moves.epoch };
        let ownership = link::open(&*link).await?.ask(&Request::Ownership(vm.id, epoch)).await?;
        self.learn(vm, ownership).await?;
        match ownership {
            Ownership::Owner => Ok(link),
            Ownership::Replaced(_) => Err(ReplicaError::Replaced(replica.name.clone()).into()),
        }
    }

    /// A guest that was replaced is destroyed at once, because it has the address of the new one. Reconcile would come too late:
    /// its pass may be fetching an image, or waiting for a quorum that this node will not get. Its plan keeps the guest off.
    pub(crate) async fn learn(&self, vm: &Vm, ownership: Ownership) -> Result<()> {
        self.jobs.ownership.set(vm.id, ownership);
        if ownership != Ownership::Owner {
            self.jobs.hypervisor.force_stop(vm.id).await?;
        }
        Ok(())
    }

    /// Returns the age of the point that the replica has now, or the longest time if the next round is due at once.
    pub(crate) async fn round(&self, job: &Job, vm: &Vm, replica: &Replica, link: &dyn Link) -> Result<Duration> {
        let jobs = &self.jobs;
        let id = vm.id;
        let _place = job.start(Work::Round).await?;
        let turn = job.start(Work::Job).await?;
        let here = jobs.ready_record(job).await?;
        let images = sizes_of(jobs.pools.outline(id, &DiskSet::of(&here)).await?.images.iter()).await?;
        drop(turn);
        let (count, done) = watch::channel(0);
        let mut sender = Sender::new(link::open(link).await?, None, count);
        let begin = async {
            let mut wire = link::open(link).await?;
            // The replica protects the VM even while that fails.
            let handed_in = async {
                if wire.ask(&Request::HandIn(id, replica.id)).await? {
                    let before = jobs.pools.complete_snapshots(id).await?;
                    jobs.pools.take(id, &mut wire).await?;
                    let mut new = jobs.pools.complete_snapshots(id).await?;
                    new.retain(|snapshot| snapshot.kind == SnapshotKind::Manual && !before.contains(snapshot));
                    for Snapshot { name, .. } in new {
                        jobs.report(id, format!("snapshot {name} has what {} had before the failover", replica.name));
                    }
                }
                Ok::<_, VolumeError>(())
            };
            let handed_in = handed_in.await;
            drop(wire);
            sender.wire.ask::<()>(&Request::Round(id, replica.id, images)).await?;
            Ok::<_, JobError>((handed_in, sender.holdings().await?))
        };
        let (handed_in, theirs) = job.task.cancellable(begin).await??;
        let turn = job.start(Work::Job).await?;
        let unsent = points::unsent(&jobs.pools.snapshots(id).await?, &theirs.complete, here.moves.epoch);
        let lacks_a_change = unsent.as_ref().is_some_and(|point| !point_of(point).undone_in(&here).is_empty());
        let point = match unsent {
            Some(point) => point,
            None => self.take_point(job, &here).await?,
        };
        drop(turn);
        let slices = slices(&theirs.complete, &point);
        let is_whole = slices.len() as u64 == SLICES;
        let send = jobs.pools.replicate(id, (&point, slices), theirs, &mut sender);
        let is_equal = job.task.cancellable(with_progress(job, done, None, send)).await??;
        if !is_equal {
            jobs.report(id, format!("its replica on {} differed from its disks, and is being repaired", replica.name));
        } else if is_whole {
            jobs.report(id, format!("its replica on {} was compared whole, and is equal", replica.name));
        }
        let _turn = job.start(Work::Job).await?;
        for old in points::outdated(&jobs.pools.snapshots(id).await?, point.id, is_equal) {
            match jobs.remove(job, old).await {
                // After a failover, the new disks may still have to be made from it.
                Err(JobError::BeingRestored) => {}
                other => other?,
            }
        }
        if let Err(error) = jobs.merge_all(id, Merging::Routine).await {
            // Upkeep tries again, and reports it.
            tracing::debug!(vm = %id, error = chain(&error), "could not merge after a round");
        }
        handed_in.map_err(ReplicaError::LostWrites)?;
        // The point of an interrupted round may be older than a request to compare, or than a change of the disks.
        let is_done = is_equal && !lacks_a_change && comparisons(&point) == replica.comparisons;
        Ok(if is_done { SystemClock.now().since(point.at) } else { Duration::MAX })
    }

    /// The caller has the VM's turn.
    pub(crate) async fn take_point(&self, job: &Job, vm: &Vm) -> Result<Snapshot> {
        let comparisons = vm.moves.replica.as_ref().map_or(0, |replica| replica.comparisons);
        let kind = SnapshotKind::Point { epoch: vm.moves.epoch, comparisons, claimed: None };
        self.jobs.take(job, Wanted::new(kind)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::ids::SnapshotId;

    fn point(minutes: u64, comparisons: u32) -> Snapshot {
        Snapshot {
            id: SnapshotId::from_random(minutes),
            name: "a".parse().unwrap(),
            number: minutes,
            at: Timestamp(minutes * 60_000),
            kind: SnapshotKind::Point { epoch: 0, comparisons, claimed: None },
            live: true,
            frozen: false,
            disks: DiskSet::of(&crate::reconcile::samples::vm(1)),
            incomplete: false,
            note: String::new(),
        }
    }

    #[test]
    fn rounds_of_a_week_compare_each_slice_once() {
        for every in [1, 7, 60, 24 * 60] {
            let times = (1000..1000 + SLICES * 60).step_by(every as usize);
            let mut all: Vec<_> = times.flat_map(|at| slices(&[point(at, 0)], &point(at + every, 0))).collect();
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..SLICES), "every {every} minutes");
        }
    }

    #[test]
    fn request_and_long_pause_compare_all() {
        for later in [point(2, 1), point(100_000, 0)] {
            assert_eq!(slices(&[point(1, 0)], &later).len() as u64, SLICES);
        }
    }
}
