//! Jobs for tests of reconcile alone. They copy nothing, but they know whose the images on Ceph are and what a move has left, and
//! they notice steps that come in an unsafe order.

use super::{ClaimStep, Claims, DesiredVm, DiskJobError, DiskJobs, EndStep, Ending, Owner};
use crate::jobs::{queue::Queue, wake_set::WakeSet};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use waifud_hypervisor::{DomainState, Hypervisor};
use waifud_model::{
    ids::{TaskId, VmId},
    vm::Vm,
};
use waifud_storage::volumes::{ImageOwnership, Volumes};

type Result<T> = std::result::Result<T, DiskJobError>;

#[derive(Debug, Default)]
pub struct FakeVm {
    pub claims: Claims,
    pub ending: Option<Ending>,
    /// A guest of another node can still write to its images.
    pub has_old_writer: bool,
    pub is_registered: bool,
    pub has_noted_departure: bool,
    /// The first unsafe step.
    pub violation: Option<&'static str>,
}

#[derive(Debug)]
pub struct FakeJobs {
    hypervisor: Arc<dyn Hypervisor>,
    volumes: Arc<dyn Volumes>,
    vms: Mutex<BTreeMap<VmId, FakeVm>>,
    changed: WakeSet,
}

impl FakeJobs {
    pub fn new(hypervisor: Arc<dyn Hypervisor>, volumes: Arc<dyn Volumes>) -> Arc<Self> {
        Arc::new(Self { hypervisor, volumes, vms: Mutex::default(), changed: WakeSet::default() })
    }

    pub fn with<T>(&self, vm: VmId, change: impl FnOnce(&mut FakeVm) -> T) -> T {
        change(self.vms.lock().entry(vm).or_default())
    }

    /// As the real ones do when a move leaves a note, and when the daemon finds one at its start.
    pub fn wake_endings(&self) {
        self.vms.lock().iter().filter(|(_, vm)| vm.ending.is_some()).for_each(|(id, _)| self.changed.wake(*id));
    }

    fn require(&self, vm: VmId, holds: bool, otherwise: &'static str) {
        if !holds {
            self.with(vm, |vm| vm.violation = vm.violation.or(Some(otherwise)));
        }
    }

    async fn state(&self, vm: VmId) -> Result<Option<DomainState>> {
        Ok(self.hypervisor.find(vm).await?.map(|domain| domain.state).filter(|state| state.is_active()))
    }
}

#[async_trait]
impl DiskJobs for FakeJobs {
    fn queue(&self, _: VmId) -> Arc<Queue> {
        Queue::new(Default::default())
    }

    fn follow_record(&self, _: VmId, _: Option<&Vm>) {}

    async fn changed(&self) -> VmId {
        self.changed.next(&BTreeSet::new()).await
    }

    fn report(&self, _: VmId, _: String) {}

    async fn ending(&self, vm: VmId, is_assigned: bool) -> Result<Option<Ending>> {
        Ok(self.with(vm, |vm| vm.ending.clone()).filter(|ending| !is_assigned || matches!(ending, Ending::Move { .. })))
    }

    async fn claims(&self, desired: &DesiredVm) -> Result<Claims> {
        Ok(self.with(desired.vm.id, |vm| vm.claims.clone()))
    }

    async fn full_pool(&self, _: &Vm) -> Result<Option<String>> {
        Ok(None)
    }

    async fn end(&self, vm: VmId, ending: &Ending, step: EndStep) -> Result<()> {
        match step {
            EndStep::ResumeArrived | EndStep::ContinueGuest => self.hypervisor.resume(vm).await?,
            EndStep::DestroyGuest => self.hypervisor.force_stop(vm).await?,
            EndStep::NoteDeparture => self.with(vm, |vm| vm.has_noted_departure = true),
            EndStep::RemoveGuest => {
                self.hypervisor.force_stop(vm).await?;
                self.hypervisor.undefine(vm).await?;
            }
            EndStep::SaveLostWrites => {
                self.require(vm, self.state(vm).await?.is_none(), "the guest writes after its last snapshot")
            }
            EndStep::SetDisksAside | EndStep::DiscardCopy => {
                self.require(vm, self.state(vm).await?.is_none(), "a guest has lost its disks");
                let is_noted = step == EndStep::DiscardCopy || self.with(vm, |vm| vm.has_noted_departure);
                self.require(vm, is_noted, "the disks went before the departure was noted");
                self.volumes.set_aside(vm, None).await?;
            }
            _ => {}
        }
        if matches!((step, ending), (EndStep::DeleteNote, _) | (EndStep::SetDisksAside, Ending::Replaced(_))) {
            self.with(vm, |vm| vm.ending = None);
        }
        Ok(())
    }

    async fn claim(&self, vm: &Vm, step: ClaimStep) -> Result<()> {
        let vm = vm.id;
        match step {
            ClaimStep::ConfirmOwner => self.with(vm, |vm| vm.claims.owner = Owner::Confirmed),
            ClaimStep::DestroyGuest => self.hypervisor.force_stop(vm).await?,
            ClaimStep::TakeImages if self.with(vm, |vm| vm.claims.images == Some(ImageOwnership::Takeable)) => {
                self.require(vm, self.state(vm).await?.is_none(), "a replaced guest has got its images back");
                self.with(vm, |vm| vm.claims.images = Some(ImageOwnership::Held));
            }
            _ => {}
        }
        Ok(())
    }

    async fn send_vm(&self, _: VmId, _: TaskId) -> Result<()> {
        Ok(())
    }

    async fn save_replaced(&self, _: &Vm) -> Result<()> {
        Ok(())
    }

    async fn install_variables(&self, _: &Vm) -> Result<()> {
        Ok(())
    }

    async fn fence(&self, vm: &Vm) -> Result<()> {
        self.require(vm.id, self.state(vm.id).await?.is_none(), "the new guest is shut out");
        // The old node can start another guest until the images have new names.
        self.with(vm.id, |vm| vm.has_old_writer &= vm.claims.images != Some(ImageOwnership::Held));
        Ok(())
    }

    async fn register(&self, vm: VmId) -> Result<()> {
        if self.with(vm, |vm| vm.claims.images.is_some() && !vm.is_registered) {
            self.require(
                vm,
                matches!(self.state(vm).await?, Some(DomainState::Paused(_))),
                "the guest ran before it was registered",
            );
            self.require(vm, self.with(vm, |vm| !vm.has_old_writer), "two guests can write");
            self.with(vm, |vm| vm.is_registered = true);
        }
        Ok(())
    }

    async fn hand_over(&self, _: &Vm) -> Result<()> {
        Ok(())
    }
}
