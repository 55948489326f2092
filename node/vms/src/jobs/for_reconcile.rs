//! What the jobs observe for reconcile, and the steps that they take for it.

use super::{
    JobError, Jobs, Result,
    queue::{Queue, Work},
};
use crate::{
    moves::Migrator,
    reconcile::{ClaimStep, Claims, DesiredVm, DiskJobError, DiskJobs, EndStep, Ending},
};
use async_trait::async_trait;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use waifud_model::{
    ids::{TaskId, VmId},
    storage::{DiskSet, PoolHealth},
    vm::{Phase, Vm},
};
use waifud_storage::volumes::{ImageOwnership, NewDisk, Which};
use waifud_tasks::Object;

type Answer<T> = std::result::Result<T, DiskJobError>;

/// Longer than the deadlines of libvirt and the pools. It is for a file system that begins to hang.
const CHECK_WITHIN: Duration = Duration::from_mins(2);

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(CHECK_WITHIN, work).await.unwrap_or(Err(JobError::DisksHang))
}

impl Jobs {
    /// Returns the reason if the guest must be paused, and an error if its disks cannot be used.
    async fn check(&self, vm: &Vm) -> Result<Option<String>> {
        let places = self.pools.places(vm.id).await?;
        let mut used = BTreeSet::new();
        for (which, wanted, _) in Which::all(&DiskSet::of(vm)) {
            let pool = places.get(&which).unwrap_or(&wanted);
            if *pool != wanted {
                self.queue(vm.id).need_upkeep();
            }
            used.insert(pool.clone());
        }
        self.pools.check(vm.id, &used).await?;
        for pool in used.iter().filter(|pool| !pool.is_outside()) {
            let status = self.pools.status(pool).await?;
            if status.health == PoolHealth::Full {
                return Ok(Some(format!(
                    "pool {pool} has only {} free, so its VMs are paused and none is started; they continue by themselves when \
                     there is room. Delete snapshots, disks or other files there, move a disk (waifuctl disk move), \
                     or lower the pool's reserve",
                    status.room.free
                )));
            }
        }
        Ok(None)
    }
}

#[async_trait]
impl DiskJobs for Migrator {
    fn queue(&self, vm: VmId) -> Arc<Queue> {
        self.jobs.queue(vm)
    }

    fn follow_record(&self, id: VmId, vm: Option<&Vm>) {
        let jobs = &self.jobs;
        if vm.is_none_or(|vm| vm.moves.replica.is_some()) {
            jobs.replicas.wake(id);
        }
        let vm = vm.filter(|vm| vm.phase == Phase::Live);
        if vm.is_none() {
            jobs.in_shared.lock().remove(&id);
        }
        let queue = jobs.queue(id);
        let mut state = queue.state();
        let generation = vm.map(|vm| vm.generation);
        if std::mem::replace(&mut state.generation, generation) != generation {
            state.needs_upkeep |= state.problem.is_some();
            state.problem.take_if(|problem| !problem.is_merge || generation.is_none());
            state.rests_until = None;
            jobs.due.send_replace(());
        }
        match (vm, &state.moving) {
            // A move follows the record by itself, and its task outlasts the VM's time here.
            (None, _) => {
                jobs.tasks.cancel(|task| task.object == Object::Vm(id) && task.kind != waifud_tasks::Kind::Migration)
            }
            (Some(vm), Some((which, to))) if NewDisk::of(vm, which).pool != *to => state.interrupt.cancel(),
            _ => {}
        }
    }

    async fn changed(&self) -> VmId {
        self.jobs.changed.next(&BTreeSet::new()).await
    }

    fn report(&self, vm: VmId, message: String) {
        self.jobs.report(vm, message);
    }

    async fn ending(&self, vm: VmId, is_assigned: bool) -> Answer<Option<Ending>> {
        if let Some(note) = self.jobs.moves.of(vm) {
            return Ok(Some(self.end_of_move(vm, &note).await?));
        }
        if !is_assigned
            && let Some(record) = self.read(vm).await?
            && self.is_replaced(&record).await?
        {
            return Ok(Some(Ending::Replaced(record)));
        }
        Ok(None)
    }

    async fn claims(&self, desired: &DesiredVm) -> Answer<Claims> {
        let jobs = &self.jobs;
        let vm = &desired.vm;
        let owner = jobs.owner(desired).await?;
        let import = jobs.import(vm).await?;
        let images = jobs.pools.image_ownership(vm).await?;
        if images.is_none() {
            jobs.in_shared.lock().remove(&vm.id);
        }
        let has_former_disks = images == Some(ImageOwnership::Takeable) && jobs.pools.has_former_disks(vm).await?;
        let user_disks = jobs.pools.user_disks(vm.id).await?.into_values().map(|disk| disk.path.into()).collect();
        let awaits_lease = jobs.leases.old_guest_may_talk(vm) && jobs.hypervisor.open_files(vm.id).await?.is_empty();
        Ok(Claims {
            owner,
            awaits_lease,
            has_lease: jobs.leases.is_held(vm.id),
            import,
            images,
            has_former_disks,
            user_disks,
        })
    }

    async fn full_pool(&self, vm: &Vm) -> Answer<Option<String>> {
        Ok(in_time(self.jobs.check(vm)).await?)
    }

    async fn end(&self, vm: VmId, ending: &Ending, step: EndStep) -> Answer<()> {
        Ok(match ending {
            Ending::Move { .. } => self.end_move(vm, step).await,
            Ending::Replaced(record) => self.step_down(record, step).await,
        }?)
    }

    async fn claim(&self, vm: &Vm, step: ClaimStep) -> Answer<()> {
        let jobs = &self.jobs;
        match step {
            ClaimStep::ConfirmOwner => jobs.ownership.confirm(vm),
            ClaimStep::CoverCards => jobs.cover_cards(vm).await?,
            ClaimStep::AskDomain(change) => jobs.ask_domain(vm, change).await?,
            ClaimStep::UndefineDomain => jobs.undefine_domain(vm).await?,
            ClaimStep::TakeDomainsDisks => jobs.take_domains_disks(vm).await?,
            ClaimStep::DestroyGuest => jobs.hypervisor.force_stop(vm.id).await?,
            ClaimStep::SetFormerDisksAside => jobs.pools.depart_by_failover(vm).await?,
            ClaimStep::TakeImages => jobs.pools.take_from_others(vm).await?,
            ClaimStep::RegisterNewClients => jobs.register_new_clients(vm.id).await?,
            ClaimStep::ShareState => {
                jobs.pools.share_state(vm).await?;
                jobs.share_variables(vm).await?;
            }
            // A transfer that still runs records its own end.
            ClaimStep::Settle if jobs.queue(vm.id).state().has(Work::Transfer) => {}
            ClaimStep::Settle => in_time(jobs.settle(vm.id)).await?,
        }
        Ok(())
    }

    async fn send_vm(&self, vm: VmId, id: TaskId) -> Answer<()> {
        Ok(self.lead(vm, id).await?)
    }

    async fn save_replaced(&self, vm: &Vm) -> Answer<()> {
        self.jobs.queue(vm.id).need_upkeep();
        Ok(self.jobs.take_safety_snapshots(vm).await?)
    }

    async fn install_variables(&self, vm: &Vm) -> Answer<()> {
        Ok(self.jobs.install_firmware(vm).await?)
    }

    async fn fence(&self, vm: &Vm) -> Answer<()> {
        let jobs = &self.jobs;
        jobs.pools.fence(vm).await?;
        jobs.in_shared.lock().remove(&vm.id);
        // Its disks may be new, and it may lose its node before the next pass.
        Ok(jobs.pools.share_state(vm).await?)
    }

    async fn register(&self, vm: VmId) -> Answer<()> {
        Ok(self.jobs.register_guest(vm).await?)
    }

    async fn hand_over(&self, vm: &Vm) -> Answer<()> {
        Ok(self.jobs.before_removal(vm).await?)
    }
}
