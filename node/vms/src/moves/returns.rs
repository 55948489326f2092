//! Lets a VM without a replica return to an emptied node with only what has changed since it left.
//!
//! ```text
//!   leaving:    take a point ─► move as usual; the old copy and the VM both have that point
//!   returning:  the target turns its old copy into snapshots ─► move as to a replica
//! ```
//!
//! Without the old copy, the same steps send everything. Without the point, the return is an ordinary move.

use super::{Migrator, survey::Load};
use crate::jobs::{Result, queue::Job, snapshots::Wanted};
use waifud_common::causes::chain;
use waifud_model::{
    ids::{SnapshotId, VmId},
    migration::Migration,
    vm::Vm,
};
use waifud_storage::volumes::{Departure, SnapshotKind};

impl Load {
    /// Whether points can serve this move. Those of a replica are deleted by its rounds.
    fn suits_points(&self, vm: &Vm) -> bool {
        let route = &self.route;
        let keeps_pools = route.pools.iter().all(|(from, to)| from == to);
        vm.moves.replica.is_none() && route.is_whole && route.shared.is_empty() && keeps_pools
    }

    pub(super) fn is_return(&self, vm: &Vm, migration: &Migration) -> bool {
        self.payload.has_points && self.suits_points(vm) && vm.has_home(migration.to)
    }
}

impl Migrator {
    /// Takes the point of a VM that leaves an emptied node. The move does not depend on it.
    pub(super) async fn mark_departure(&self, job: &Job, vm: &Vm, migration: &Migration, load: &Load) {
        if load.nodes[0].evacuation.is_none() || vm.moves.home.is_some() || !load.suits_points(vm) {
            return;
        }
        let id = SnapshotId::from_random(migration.id.get() ^ 3);
        let kind = SnapshotKind::Point { epoch: vm.moves.epoch, comparisons: 0, claimed: None };
        if let Err(error) = self.jobs.take(job, Wanted { id, name: None, kind }).await {
            job.task.log(format!("its return will copy everything: {}", chain(&error)));
        }
    }

    /// So that the next try is an ordinary move, which needs no new point.
    pub(super) async fn forget_departure(&self, job: &Job) -> Result<()> {
        for point in self.jobs.pools.snapshots(job.vm).await?.iter().filter(|snapshot| snapshot.is_point()) {
            self.jobs.remove(job, point.id).await?;
        }
        Ok(())
    }

    /// The newest old copy on this node that a VM can return to.
    pub(super) async fn base_of_return(&self, vm: VmId) -> Result<Option<Departure>> {
        let mut copies = self.jobs.pools.departures().await?;
        copies.retain(|copy| copy.vm == vm && !copy.has_snapshots);
        let Some(newest) = copies.into_iter().max_by_key(|copy| (copy.run_time, copy.at)) else { return Ok(None) };
        Ok(self.jobs.pools.has_point(&newest).await?.then_some(newest))
    }
}
