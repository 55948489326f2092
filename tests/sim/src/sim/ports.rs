//! Wraps the product's ports to plant a bug. Without a bug, the real port is returned unchanged.

use super::planted::Planted;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::{broadcast, watch};
use waifud_consensus::Handle;
use waifud_hypervisor::{
    Adjustment, Domain, DomainEvent, DomainSpec, Health, Hypervisor, HypervisorError, Line, Nic, StartMode, Usage,
};
use waifud_model::{
    ids::{Generation, VmId},
    size::ByteSize,
    template::ImageFormat,
    vm::Vm,
};
use waifud_storage::volumes::{DataVolume, Disks, NewDisk, Volume, VolumeError, Volumes};
use waifud_vms::reconcile::{DesiredVm, Intent, IntentError, VmLocation};

/// The node's desired state; a planted bug adds the VMs of other owners or hides reboots.
pub(crate) fn intent(real: Arc<dyn Intent>, consensus: Handle, planted: Option<Planted>) -> Arc<dyn Intent> {
    match planted {
        Some(Planted::ForeignOwner) => Arc::new(WantsAllVms { real, consensus }),
        Some(Planted::MissedReboots) => Arc::new(IgnoresReboots(real)),
        _ => real,
    }
}

/// The hypervisor; a planted bug gives domains the address of another.
pub(crate) fn hypervisor(real: Arc<dyn Hypervisor>, planted: Option<Planted>) -> Arc<dyn Hypervisor> {
    match planted {
        Some(Planted::SharedAddress) => Arc::new(SharesAddresses { real, last: Mutex::new(None) }),
        _ => real,
    }
}

/// The volumes; a planted bug keeps the disks of deleted VMs.
pub(crate) fn volumes(real: Arc<dyn Volumes>, planted: Option<Planted>) -> Arc<dyn Volumes> {
    match planted {
        Some(Planted::LeftDisks) => Arc::new(KeepsDisks { real, removed: Mutex::new(Vec::new()) }),
        _ => real,
    }
}

#[derive(Debug)]
struct WantsAllVms {
    real: Arc<dyn Intent>,
    consensus: Handle,
}

#[async_trait]
impl Intent for WantsAllVms {
    fn changed(&self) -> watch::Receiver<u64> {
        self.real.changed()
    }

    async fn desired_vms(&self) -> Result<Vec<Arc<DesiredVm>>, IntentError> {
        let own = self.real.desired_vms().await?;
        let all = self.consensus.read(|view| {
            let mut all = Vec::new();
            for vm in view.vms()? {
                let image = view.template_version(&vm.spec.image.template, vm.spec.image.version)?;
                all.push(Arc::new(DesiredVm {
                    vm,
                    image,
                    cd: None,
                    overridden_at: None,
                    devices: Default::default(),
                    drivers_cd: Default::default(),
                }));
            }
            Ok(all)
        });
        Ok(all.await.unwrap_or(own))
    }

    async fn seed(&self, vm: &Vm) -> Result<Option<Vec<u8>>, IntentError> {
        self.real.seed(vm).await
    }

    async fn locate(&self, vm: VmId) -> Result<VmLocation, IntentError> {
        self.real.locate(vm).await
    }

    async fn was_removed(&self, vm: VmId, disk: &DataVolume) -> Result<bool, IntentError> {
        self.real.was_removed(vm, disk).await
    }

    async fn was_used(&self, vm: VmId, disk: Option<&DataVolume>) -> Result<bool, IntentError> {
        self.real.was_used(vm, disk).await
    }
}

/// Hides requested reboots.
#[derive(Debug)]
struct IgnoresReboots(Arc<dyn Intent>);

#[async_trait]
impl Intent for IgnoresReboots {
    fn changed(&self) -> watch::Receiver<u64> {
        self.0.changed()
    }

    async fn desired_vms(&self) -> Result<Vec<Arc<DesiredVm>>, IntentError> {
        let without = |desired: Arc<DesiredVm>| {
            let mut desired = Arc::unwrap_or_clone(desired);
            desired.vm.reboots = 0;
            Arc::new(desired)
        };
        Ok(self.0.desired_vms().await?.into_iter().map(without).collect())
    }

    async fn seed(&self, vm: &Vm) -> Result<Option<Vec<u8>>, IntentError> {
        self.0.seed(vm).await
    }

    async fn locate(&self, vm: VmId) -> Result<VmLocation, IntentError> {
        self.0.locate(vm).await
    }

    async fn was_removed(&self, vm: VmId, disk: &DataVolume) -> Result<bool, IntentError> {
        self.0.was_removed(vm, disk).await
    }

    async fn was_used(&self, vm: VmId, disk: Option<&DataVolume>) -> Result<bool, IntentError> {
        self.0.was_used(vm, disk).await
    }
}

#[derive(Debug)]
struct SharesAddresses {
    real: Arc<dyn Hypervisor>,
    last: Mutex<Option<(VmId, Nic)>>,
}

#[async_trait]
impl Hypervisor for SharesAddresses {
    async fn list(&self) -> Result<Vec<Domain>, HypervisorError> {
        self.real.list().await
    }

    async fn find(&self, vm: VmId) -> Result<Option<Domain>, HypervisorError> {
        self.real.find(vm).await
    }

    async fn agent_addresses(&self, vm: VmId) -> Result<Vec<Ipv4Addr>, HypervisorError> {
        self.real.agent_addresses(vm).await
    }

    async fn usage(&self) -> Result<Vec<Usage>, HypervisorError> {
        self.real.usage().await
    }

    async fn define(&self, spec: &DomainSpec) -> Result<(), HypervisorError> {
        let before = self.last.lock().replace((spec.vm, spec.nic.clone()));
        let nic = match before {
            Some((vm, nic)) if vm != spec.vm => nic,
            _ => spec.nic.clone(),
        };
        self.real.define(&DomainSpec { nic, ..spec.clone() }).await
    }

    async fn start(&self, vm: VmId, generation: Generation, mode: StartMode) -> Result<(), HypervisorError> {
        self.real.start(vm, generation, mode).await
    }

    async fn note_cloud_init(&self, vm: VmId, instance: u32) -> Result<(), HypervisorError> {
        self.real.note_cloud_init(vm, instance).await
    }

    async fn suspend(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.real.suspend(vm).await
    }

    async fn resume(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.real.resume(vm).await
    }

    async fn adjust(&self, vm: VmId, adjustment: &Adjustment) -> Result<(), HypervisorError> {
        self.real.adjust(vm, adjustment).await
    }

    async fn shutdown(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.real.shutdown(vm).await
    }

    async fn force_stop(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.real.force_stop(vm).await
    }

    async fn undefine(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.real.undefine(vm).await
    }

    async fn console(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        self.real.console(vm).await
    }

    async fn screen(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        self.real.screen(vm).await
    }

    fn events(&self) -> broadcast::Receiver<DomainEvent> {
        self.real.events()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.real.health()
    }
}

/// Reports disks as removed without removing them.
#[derive(Debug)]
struct KeepsDisks {
    real: Arc<dyn Volumes>,
    removed: Mutex<Vec<VmId>>,
}

#[async_trait]
impl Volumes for KeepsDisks {
    async fn ensure(
        &self,
        vm: VmId,
        disk_life: u32,
        base: Option<(&Path, ImageFormat)>,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume, VolumeError> {
        self.real.ensure(vm, disk_life, base, size, new).await
    }

    async fn find(&self, vm: VmId, disk_life: u32) -> Result<Option<Volume>, VolumeError> {
        let removed = self.removed.lock().contains(&vm);
        if removed { Ok(None) } else { self.real.find(vm, disk_life).await }
    }

    async fn disks(&self, vm: VmId) -> Result<Disks, VolumeError> {
        let removed = self.removed.lock().contains(&vm);
        if removed { Ok(Disks::default()) } else { self.real.disks(vm).await }
    }

    async fn missing(&self, vm: VmId) -> Result<Disks, VolumeError> {
        self.real.missing(vm).await
    }

    async fn remove_old_lives(&self, vm: VmId, keep: u32) -> Result<(), VolumeError> {
        self.real.remove_old_lives(vm, keep).await
    }

    async fn ensure_data(
        &self,
        vm: VmId,
        disk: &DataVolume,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume, VolumeError> {
        self.real.ensure_data(vm, disk, size, new).await
    }

    async fn find_data(&self, vm: VmId, disk: &DataVolume) -> Result<Option<Volume>, VolumeError> {
        self.real.find_data(vm, disk).await
    }

    async fn remove_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        self.real.remove_data(vm, disk).await
    }

    async fn keep_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        self.real.keep_data(vm, disk).await
    }

    async fn write_seed(&self, vm: VmId, contents: Vec<u8>) -> Result<PathBuf, VolumeError> {
        self.real.write_seed(vm, contents).await
    }

    async fn set_aside(&self, vm: VmId, _: Option<&Vm>) -> Result<(), VolumeError> {
        self.removed.lock().push(vm);
        Ok(())
    }

    async fn take_back(&self, vm: VmId) -> Result<(), VolumeError> {
        self.real.take_back(vm).await
    }

    async fn remove(&self, vm: VmId) -> Result<(), VolumeError> {
        self.set_aside(vm, None).await
    }

    async fn list(&self) -> Result<Vec<VmId>, VolumeError> {
        let removed = self.removed.lock().clone();
        Ok(self.real.list().await?.into_iter().filter(|vm| !removed.contains(vm)).collect())
    }
}
