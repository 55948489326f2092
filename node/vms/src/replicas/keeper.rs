//! The part of the node that has a replica. After a failover that is the old owner, which first gives up its guest and disks.

use super::ReplicaError;
use crate::{
    failover::ownership::Ownership,
    jobs::{
        JobError, Result,
        queue::{Place, Work},
    },
    moves::{AGAIN, Migrator},
    reconcile::EndStep,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use waifud_common::causes::chain;
use waifud_model::{
    ids::{NodeId, TaskId, VmId},
    replica::Point,
    vm::Vm,
};
use waifud_storage::volumes::{Sender, Snapshot, SnapshotKind, VolumeError, Volumes as _, wire::Wire};

/// How long the end of a move or a failover is waited for.
const FREE_WITHIN: Duration = Duration::from_secs(15);

pub(super) fn point_of(snapshot: &Snapshot) -> Point {
    Point { snapshot: snapshot.id, at: snapshot.at, disks: snapshot.disks.clone() }
}

impl Migrator {
    /// Answers a node that takes itself for the owner in this epoch.
    pub(crate) async fn ownership(&self, from: NodeId, id: VmId, epoch: u32) -> Result<Ownership> {
        let vm = self.read(id).await?.ok_or(ReplicaError::UnknownVm)?;
        let (last, owner) = self.jobs.notes.last_owner(&vm);
        if last > epoch && owner != from {
            return Ok(Ownership::Replaced(last));
        }
        if last < epoch && vm.node == self.me {
            self.learn(&vm, Ownership::Replaced(epoch)).await?;
        }
        // An older state may have forgotten that this node took over.
        if vm.node == from && (!self.has_disks(id).await? || self.jobs.notes.has_lost(&vm).await?) {
            return Ok(Ownership::Owner);
        }
        Err(ReplicaError::OtherOwner.into())
    }

    /// Whether this node has disks of the VM that are not those of a move.
    async fn has_disks(&self, vm: VmId) -> Result<bool> {
        Ok(self.jobs.moves.of(vm).is_none() && !self.jobs.pools.places(vm).await?.is_empty())
    }

    /// Whether this node has disks of the VM, or a move of it to complete.
    async fn has_disks_or_move(&self, vm: VmId) -> Result<bool> {
        Ok(self.jobs.moves.of(vm).is_some() || self.has_disks(vm).await?)
    }

    /// Looks after what is here of another node's VM. Returns whether there is more to come.
    pub(crate) async fn keep(&self, id: VmId, record: Option<&Vm>) -> Result<bool> {
        let jobs = &self.jobs;
        if jobs.moves.of(id).is_some() {
            return Ok(true);
        }
        if let Some(vm) = record {
            self.stepped_down(vm).await?;
        }
        if record.is_some_and(|vm| vm.any_replica_on(self.me).is_some()) {
            return self.publish_point(id).await.map(|()| true);
        }
        self.publish(id, None);
        let Some(replica) = jobs.pools.replica(id).await? else { return Ok(false) };
        let _turn = self.turn(id).await;
        let has_more = jobs.pools.snapshots(id).await?.iter().any(|snapshot| snapshot.kind == SnapshotKind::LostWrites)
            || self.has_disks_or_move(id).await?;
        let me = self.me;
        let has_ended = jobs.consensus.read(move |view| {
            let is_needed = view.vm(id)?.is_some_and(|vm| vm.node == me || vm.any_replica_on(me).is_some());
            Ok(!is_needed && view.has_replica_ended(id, replica)?)
        });
        if has_more || !has_ended.await? {
            return Ok(false);
        }
        jobs.sync_state().await?;
        let is_surplus = jobs.consensus.read(move |view| view.is_replica_surplus(id, replica)).await?;
        if let Some(vm) = record.filter(|_| is_surplus) {
            jobs.pools.depart_as_replica(replica, (id, vm.last_name().clone())).await?;
            tracing::info!(vm = %id, "set aside a replica that another node has got");
        } else {
            jobs.pools.remove_replica(id).await?;
            tracing::info!(vm = %id, "deleted a replica");
        }
        Ok(false)
    }

    pub(crate) async fn publish_point(&self, vm: VmId) -> Result<()> {
        let all = self.jobs.pools.snapshots(vm).await?;
        self.publish(vm, Snapshot::newest_point(&all).map(point_of));
        Ok(())
    }

    pub(super) fn publish(&self, vm: VmId, point: Option<Point>) {
        self.observations.publish_replica(vm, point.as_ref().map(|point| point.at));
        self.jobs.leases.set_point(vm, point);
    }

    /// Keeps other work on the VM away, and reconcile too, for which a failover may be recorded at any moment.
    async fn turn(&self, vm: VmId) -> (Place, Place) {
        let queue = self.jobs.queue(vm);
        (queue.start(Work::Job).await, queue.start(Work::Change).await)
    }

    /// Whether a failover has given the VM to another node, and its disks are still here.
    pub(crate) async fn is_replaced(&self, vm: &Vm) -> Result<bool> {
        Ok(self.has_disks(vm.id).await? && self.jobs.notes.has_lost(vm).await?)
    }

    /// Waits until reconcile has given up such a VM.
    async fn stepped_down(&self, vm: &Vm) -> Result<()> {
        if !self.is_replaced(vm).await? {
            return Ok(());
        }
        // The guest has the address of the new one, so it must not run until a pass or a job has ended.
        self.jobs.hypervisor.force_stop(vm.id).await?;
        self.jobs.wake(vm.id);
        let until = Instant::now() + FREE_WITHIN;
        while self.is_replaced(vm).await? {
            if Instant::now() > until {
                // That is the usual cause. Reconcile logs any other.
                self.jobs.pools.check_available().await?;
                return Err(ReplicaError::StillOwner.into());
            }
            sleep(AGAIN / 10).await;
        }
        Ok(())
    }

    /// Takes one of the steps by which it does that.
    pub(crate) async fn step_down(&self, vm: &Vm, step: EndStep) -> Result<()> {
        let jobs = &self.jobs;
        match (step, vm.any_replica_on(self.me)) {
            (EndStep::DestroyGuest, _) => jobs.hypervisor.force_stop(vm.id).await?,
            (EndStep::NoteDeparture, _) => {
                jobs.ownership.forget(vm.id);
                jobs.sync_state().await?;
                jobs.notes.note_departure(vm.id).await?;
            }
            (EndStep::SaveLostWrites, Some(_)) => drop(jobs.save_lost_writes_if_whole(vm).await?),
            (EndStep::RemoveGuest, _) => self.remove_guest(vm.id).await?,
            // This finds the snapshot of the earlier step.
            (EndStep::SetDisksAside, Some(replica)) => match jobs.save_lost_writes_if_whole(vm).await? {
                Some(saved) => jobs.pools.step_back(vm.id, &saved, replica.id).await?,
                None => jobs.pools.depart_for_good(vm).await?,
            },
            (EndStep::SetDisksAside, None) => jobs.pools.depart_by_failover(vm).await?,
            // The others are for moves.
            _ => {}
        }
        Ok(())
    }

    /// Runs the work of a stream that the VM's owner has opened for this replica. A failover ends it.
    async fn for_owner(
        &self,
        from: NodeId,
        id: VmId,
        replica: TaskId,
        work: impl AsyncFnOnce(&Vm) -> Result<()>,
    ) -> Result<()> {
        let is_it = |vm: &Vm| vm.node == from && vm.any_replica_on(self.me).is_some_and(|known| known.id == replica);
        let vm = self.caught_up(id, is_it).await?.ok_or(ReplicaError::Unknown)?;
        self.jobs.replicas.wake(id);
        self.cleared_up(id, None).await?;
        // The VM was deleted after a failover and undeleted: this node has set its lost writes aside meanwhile.
        self.jobs.pools.take_back(id).await?;
        self.stepped_down(&vm).await?;
        let _turn = self.turn(id).await;
        if self.has_disks_or_move(id).await? {
            return Err(ReplicaError::HasDisks.into());
        }
        let interrupt = CancellationToken::new();
        self.jobs.queue(id).state().interrupt = interrupt.clone();
        tokio::select! {
            biased;
            () = interrupt.cancelled() => Err(ReplicaError::Failover.into()),
            () = self.parts_change(id, Some(&vm)) => Err(ReplicaError::Changed.into()),
            done = work(&vm) => done,
        }
    }

    pub(crate) async fn hand_in(&self, from: NodeId, id: VmId, replica: TaskId, wire: &mut Wire) -> Result<()> {
        let work = async |_: &Vm| {
            let all = self.jobs.pools.snapshots(id).await?;
            let has_some = all.iter().any(|snapshot| snapshot.kind == SnapshotKind::LostWrites && !snapshot.incomplete);
            wire.answer(has_some).await?;
            if has_some {
                let line = std::mem::replace(&mut wire.0, Box::new(tokio::io::empty()));
                let sent = self.jobs.pools.hand_in(id, &mut Sender::new(Wire(line), None, watch::channel(0).0)).await;
                sent.inspect_err(
                    |error| tracing::warn!(vm = %id, error = chain(error), "could not hand in snapshots"),
                )?;
            }
            Ok(())
        };
        self.for_owner(from, id, replica, work).await
    }

    pub(crate) async fn take_round(
        &self,
        from: NodeId,
        id: VmId,
        replica: TaskId,
        images: BTreeMap<String, u64>,
        wire: &mut Wire,
    ) -> Result<()> {
        let pools = &self.jobs.pools;
        let work = async |vm: &Vm| {
            pools.set_replica(id, replica).await?;
            for point in pools.snapshots(id).await? {
                if let SnapshotKind::Point { epoch, comparisons, claimed: Some(generation) } = point.kind
                    && generation != vm.generation
                {
                    let kind = SnapshotKind::Point { epoch, comparisons, claimed: None };
                    pools.describe(id, &Snapshot { kind, ..point }).await?;
                }
            }
            self.fetch(vm.clone(), images).await?;
            wire.answer(()).await?;
            let taken = pools.take(id, wire).await;
            self.publish_point(id).await?;
            // After a broken link, the next round continues with what has arrived.
            if !matches!(taken, Err(VolumeError::Link(_)))
                && let Err(error) = pools.tidy_closed(id).await
            {
                tracing::warn!(vm = %id, error = chain(&error), "could not merge the files of a replica");
                if matches!(taken, Err(VolumeError::LongChain(_))) {
                    return Err(JobError::Merge(Box::new(error.into())));
                }
            }
            Ok(taken?)
        };
        self.for_owner(from, id, replica, work).await
    }

    /// The newest point of a replica on this node. With `claim`, rounds keep it while the VM has this generation, and its
    /// lease is renewed no more.
    pub async fn point(&self, vm: &Vm, claim: bool) -> Result<Option<Point>> {
        let jobs = &self.jobs;
        let _turn = match claim {
            true => {
                jobs.queue(vm.id).state().interrupt.cancel();
                let turn = timeout(FREE_WITHIN, self.turn(vm.id)).await;
                Some(turn.map_err(|_| ReplicaError::MovingHere)?)
            }
            false => None,
        };
        if self.has_disks(vm.id).await? || jobs.moves.of(vm.id).is_some_and(|note| !note.is_incoming) {
            return Err(ReplicaError::StillOwner.into());
        }
        let all = jobs.pools.complete_snapshots(vm.id).await?;
        let Some(point) = Snapshot::newest_point(&all) else { return Ok(None) };
        if let (true, SnapshotKind::Point { epoch, comparisons, .. }) = (claim, point.kind) {
            let kind = SnapshotKind::Point { epoch, comparisons, claimed: Some(vm.generation) };
            jobs.pools.describe(vm.id, &Snapshot { kind, ..point.clone() }).await?;
            jobs.leases.seize(vm.id).await?;
            jobs.ownership.set(vm.id, Ownership::Owner);
        }
        Ok(Some(point_of(point)))
    }
}
