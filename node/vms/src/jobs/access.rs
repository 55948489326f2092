//! What reconcile needs from the jobs: access to a VM's disks, and whether its pools let it run.

use super::{
    JobError, Jobs, Result,
    queue::{Queue, Work},
};
use crate::reconcile::{DesiredVm, DiskAccess, DiskJobError, DiskJobs, Obstacle};
use std::{collections::BTreeSet, time::Duration};
use waifud_common::{causes::chain, mutex::lock};
use waifud_macros::async_trait;
use waifud_model::{
    ids::VmId,
    storage::{DiskSet, PoolHealth},
    vm::{Desired, Phase, Vm},
};
use waifud_storage::volumes::{NewDisk, Which};
use waifud_tasks::Object;

/// Longer than the deadlines of libvirt and the pools. It is for a file system that begins to hang.
const CHECK_WITHIN: Duration = Duration::from_mins(2);

impl Jobs {
    /// Keeps reconcile and the jobs away from the files of a VM while the result exists.
    pub async fn exclusive(&self, vm: VmId) -> impl Send + use<> {
        let queue = self.queue(vm);
        let guard = queue.start(Work::Change).await;
        queue.need_upkeep();
        self.interrupt(vm).await;
        guard
    }

    /// Returns the reason if the guest must be paused, and an error if its disks cannot be used.
    async fn check(&self, vm: &Vm, queue: &Queue) -> Result<Option<String>> {
        if !queue.state().has(Work::Transfer) {
            self.settle(vm.id).await?;
        }
        let places = self.pools.places(vm.id).await?;
        let mut used = BTreeSet::new();
        for (which, wanted, _) in Which::all(&DiskSet::of(vm)) {
            let pool = places.get(&which).unwrap_or(&wanted);
            if *pool != wanted {
                queue.need_upkeep();
            }
            used.insert(pool.clone());
        }
        self.pools.check(vm.id, &used).await?;
        for pool in used.iter().filter(|pool| !pool.is_outside()) {
            let status = self.pools.status(pool).await?;
            if status.health == PoolHealth::Full {
                return Ok(Some(format!(
                    "pool {pool} has only {} free, so its VMs are paused and none is started; they continue by themselves when \
                     there is room. Delete snapshots, disks or other files there, or move a disk: waifuctl disk move",
                    status.room.free
                )));
            }
        }
        Ok(None)
    }

    async fn obstacle(&self, desired @ DesiredVm { vm, .. }: &DesiredVm, queue: &Queue) -> Option<Obstacle> {
        let waits = match self.why_not_start(desired).await {
            // A VM that is moving has its disks, and the note that shows this may already be gone.
            Ok(None) if vm.moves.current.is_none() => self.import_domain(vm, queue).await,
            other => other,
        };
        match waits {
            Ok(None) => {}
            Ok(Some(why)) => return Some(Obstacle::Waiting(why)),
            Err(error) => return Some(Obstacle::Unavailable(chain(&error))),
        }
        match self.hold_shared(vm).await {
            Ok(None) => {}
            Ok(obstacle) => return obstacle,
            Err(error) => return Some(Obstacle::Unavailable(chain(&error))),
        }
        let full = match tokio::time::timeout(CHECK_WITHIN, self.check(vm, queue)).await {
            Ok(Ok(full)) => full,
            Ok(Err(error)) => return Some(Obstacle::Unavailable(chain(&error))),
            Err(_) => return Some(Obstacle::Unavailable("its disks do not answer".to_owned())),
        };
        let was_paused = std::mem::replace(&mut queue.state().is_paused_for_room, full.is_some());
        if was_paused != full.is_some() && vm.desired == Desired::Running {
            self.report(vm.id, full.clone().unwrap_or_else(|| "its pools have room again".to_owned()));
        }
        full.map(Obstacle::Full)
    }
}

#[async_trait]
impl DiskJobs for Jobs {
    async fn access(&self, id: VmId, desired: Option<&DesiredVm>) -> DiskAccess {
        let vm = desired.map(|desired| &desired.vm);
        if vm.is_none_or(|vm| vm.moves.replica.is_some()) {
            self.replicas.wake(id);
        }
        let is_released = vm.is_some_and(Vm::is_released);
        let vm = vm.filter(|vm| vm.phase == Phase::Live);
        let queue = self.queue(id);
        let guard = queue.start(Work::Pass).await;
        let migration = vm.and_then(|vm| vm.moves.current.as_ref()).map(|current| current.id);
        let job_ran = {
            let mut state = queue.state();
            if std::mem::replace(&mut state.migration, migration) != migration {
                self.moves.wake(id);
            }
            let generation = vm.map(|vm| vm.generation);
            if std::mem::replace(&mut state.generation, generation) != generation {
                state.needs_upkeep |= state.problem.is_some();
                state.problem.take_if(|problem| !problem.is_merge || generation.is_none());
                state.rests_until = None;
                self.due.send_replace(());
            }
            match (vm, &state.moving) {
                (None, _) => self.tasks.cancel(|task| task.object == Object::Vm(id)),
                (Some(vm), Some((which, to))) if NewDisk::of(vm, which).pool != *to => state.interrupt.cancel(),
                _ => {}
            }
            std::mem::take(&mut state.job_ran)
        };
        let mut access = DiskAccess { guard: Some(Box::new(guard)), job_ran, ..DiskAccess::default() };
        // A pass may still have the record from before the move.
        access.has_arrived = vm.is_some() && std::mem::take(&mut queue.state().has_arrived);
        access.has_unfinished_move =
            self.moves.of(id).is_some_and(|note| note.is_incoming || Some(note.id) != migration);
        let looked = match desired.filter(|_| vm.is_some()) {
            _ if access.has_unfinished_move => return access,
            Some(desired) => {
                access.obstacle = self.obstacle(desired, &queue).await;
                self.pools.user_disks(id).await.map_err(JobError::from)
            }
            // Only the running guest shows which files an interrupted move has left it with.
            None if is_released && !queue.state().has(Work::Transfer) => {
                self.settle(id).await.map(|()| Default::default())
            }
            None => return access,
        };
        match looked {
            Ok(disks) => access.user_disks = disks.into_values().map(|disk| disk.path.into()).collect(),
            Err(error) => access.obstacle = Some(Obstacle::Unavailable(chain(&error))),
        }
        access
    }

    async fn interrupt(&self, vm: VmId) -> bool {
        let queue = self.queue(vm);
        if !queue.state().has(Work::Transfer) {
            return false;
        }
        queue.state().interrupt.cancel();
        drop(queue.start(Work::Transfer).await);
        true
    }

    async fn save_replaced(&self, vm: &Vm) -> std::result::Result<(), DiskJobError> {
        self.queue(vm.id).need_upkeep();
        Ok(self.take_safety_snapshots(vm).await?)
    }

    async fn install_variables(&self, vm: &Vm) -> std::result::Result<(), DiskJobError> {
        Ok(self.install_firmware(vm).await?)
    }

    async fn fence(&self, vm: &Vm) -> std::result::Result<bool, DiskJobError> {
        self.queue(vm.id).state().shared = Default::default();
        let is_on_ceph = self.pools.fence(vm).await?;
        self.queue(vm.id).state().dangers = Default::default();
        // Its disks may be new, and it may lose its node before the next pass.
        self.pools.share_state(vm).await?;
        Ok(is_on_ceph)
    }

    async fn admit(&self, vm: VmId) -> std::result::Result<(), DiskJobError> {
        Ok(self.register_guest(vm).await?)
    }

    async fn hand_over(&self, vm: &Vm) -> std::result::Result<(), DiskJobError> {
        Ok(self.before_removal(vm).await?)
    }

    async fn changed(&self) -> VmId {
        loop {
            if let Some(vm) = lock(&self.changed.0).pop_first() {
                return vm;
            }
            self.changed.1.notified().await;
        }
    }
}
