//! Observes a VM and executes single steps of its plan. All decisions are made by the planner, not here.

use super::{
    disk_jobs::DiskJobs,
    domain_spec::{self, DomainDefaults, Files},
    plan::{Adjust, Observed, SeenDevices, Step},
    ports::{DesiredVm, Intent},
    reserved::Reserved,
    step_error::StepError,
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use waifud_hypervisor::{
    Adjustment, Cause, DomainState, Drive, ExtraDisk, Hypervisor, HypervisorError, PauseReason, StartMode, devices,
};
use waifud_model::{
    hardware::DataDisk,
    host::DeviceSource,
    ids::VmId,
    name::{DeviceName, Names},
    template::{ImageFormat, TemplateVersion},
    vm::{Desired, ImageRef, Phase, Vm},
};
use waifud_net::GuestNetwork;
use waifud_storage::{
    images::ImageStore,
    volumes::{DataVolume, Disks, NewDisk, Volumes, Which},
};

/// How often and at which intervals a start looks whether the guest that a restored VM replaces is off.
const REPLACED_LOOKS: u32 = 50;
const REPLACED_AGAIN: Duration = Duration::from_millis(200);

impl StepError {
    /// True if the hypervisor did not answer, so that the guest's state is unknown.
    pub(super) const fn is_unresponsive(&self) -> bool {
        matches!(self, Self::Hypervisor(error) if error.is_unresponsive())
    }
}

/// Executes steps with the hypervisor, the volumes, the images and the network.
#[derive(Debug)]
pub(super) struct Executor {
    pub(super) hypervisor: Arc<dyn Hypervisor>,
    pub(super) volumes: Arc<dyn Volumes>,
    pub(super) jobs: Arc<dyn DiskJobs>,
    pub(super) images: Arc<dyn ImageStore>,
    pub(super) network: Arc<dyn GuestNetwork>,
    pub(super) domain_defaults: DomainDefaults,
    pub(super) reserved: Reserved,
    pub(super) admission: super::memory::Admission,
}

impl Executor {
    pub(super) async fn observe(&self, id: VmId, desired: Option<&DesiredVm>) -> Result<Observed, StepError> {
        let mut domain = self.hypervisor.find(id).await?;
        if desired.is_some_and(|desired| desired.vm.phase == Phase::Live) {
            self.volumes.take_back(id).await?;
        }
        let Disks { roots, data: disks } = self.volumes.disks(id).await?;
        // Snapshots and moves change the files of disks. Nothing must start the guest from the earlier ones.
        if let (Some(DesiredVm { vm, .. }), Some(domain)) = (desired, &mut domain) {
            let data = vm.spec.hardware.disks.iter().filter_map(|disk| disks.get(&disk.into()));
            domain.edited |= data.chain(roots.get(&vm.disk_life)).any(|path| !domain.disks.contains(path));
        }
        let mut named = self.volumes.missing(id).await?;
        let Disks { roots: defined, data } = Disks::named(id, domain.iter().flat_map(|domain| &domain.disks));
        // For a running guest, the definition's paths take precedence: those are the files that it has open.
        named.roots.extend(defined);
        named.data.extend(data);
        let has_failed =
            domain.as_ref().is_some_and(|domain| domain.state == DomainState::Paused(PauseReason::DiskError));
        let mut seen = Observed { domain, roots: roots.into_keys().collect(), disks, named, ..Observed::default() };
        seen.has_dropped_locks = has_failed && self.volumes.has_dropped_locks(id).await;
        match (desired, &seen.domain) {
            (Some(DesiredVm { vm, image, cd, devices, .. }), _) => {
                if !vm.spec.hardware.devices.is_empty() {
                    let names = vm.spec.hardware.devices.clone();
                    let sources = devices.clone();
                    let hypervisor = Arc::clone(&self.hypervisor);
                    let look = tokio::task::spawn_blocking(move || look_at_devices(&*hypervisor, &names, sources));
                    seen.devices = look.await.map_err(|error| StepError::Job(error.into()))?;
                }
                let stands_on_nothing =
                    vm.spec.image.is_none() || image.as_ref().is_some_and(|image| image.format == ImageFormat::Iso);
                let stored = image.as_ref().map_or(vm.spec.image.version, |image| image.image());
                seen.image = stands_on_nothing || self.images.present(stored).await || self.has_shared_root(vm).await?;
                if let Some(cd) = cd
                    && self.images.present(cd.image()).await
                {
                    seen.cd = Some(self.images.ensure(cd).await?);
                }
                seen.reserved = self.reserved.has(&*self.network, vm).await?;
            }
            (None, Some(domain)) => seen.reserved = self.reserved.has_only(&*self.network, domain.ip).await?,
            (None, None) => {}
        }
        Ok(seen)
    }

    /// Executes a step. Steps that report something are left to the task.
    pub(super) async fn execute(
        &self,
        step: &Step,
        id: VmId,
        desired: Option<&DesiredVm>,
        seen: &Observed,
        intent: &dyn Intent,
    ) -> Result<(), StepError> {
        match (step, desired) {
            (Step::Suspend, _) => self.hypervisor.suspend(id).await?,
            (Step::Fence, Some(desired)) => self.jobs.fence(&desired.vm).await?,
            // One step, so that no plan can have the second part without the first.
            (Step::Resume, _) => {
                if let Some(domain) = &seen.domain {
                    self.network.enforce_rules(domain.ip).await?;
                }
                self.jobs.register(id).await?;
                self.hypervisor.resume(id).await?;
            }
            (Step::Shutdown, _) => self.hypervisor.shutdown(id).await?,
            (Step::ForceStop, _) => self.hypervisor.force_stop(id).await?,
            (Step::Undefine, _) => self.hypervisor.undefine(id).await?,
            (Step::RemoveVolumes, _) => {
                // The console's log goes first: once the volumes are gone, an interrupted removal would not be resumed.
                self.domain_defaults.logs().remove(id).map_err(StepError::Log)?;
                match desired {
                    Some(DesiredVm { vm, .. }) if vm.delete_now => self.volumes.remove(id).await?,
                    _ => self.volumes.set_aside(id, desired.map(|desired| &desired.vm)).await?,
                }
            }
            (Step::HandOver, Some(desired)) => self.jobs.hand_over(&desired.vm).await?,
            (Step::SaveReplaced, Some(desired)) => self.jobs.save_replaced(&desired.vm).await?,
            // That step has deleted the disks that a restore replaces.
            (Step::RemoveDisk(disk), _) if self.volumes.find_data(id, disk).await?.is_none() => {}
            (Step::RemoveDisk(disk), Some(desired)) if is_detached(&desired.vm, disk) => {
                self.volumes.keep_data(id, disk).await?;
            }
            (Step::RemoveDisk(disk), _) if intent.was_removed(id, disk).await? => {
                self.volumes.remove_data(id, disk).await?;
            }
            (Step::RemoveDisk(disk), _) => {
                tracing::warn!(vm = %id, disk = %disk.name, "kept a disk that the record lacks but no user removed");
                self.volumes.keep_data(id, disk).await?;
            }
            (Step::ReleaseAddress, _) => {
                let of_mark = seen.domain.as_ref().map(|domain| domain.ip);
                if let Some(ip) = desired.map(|desired| desired.vm.ip).or(of_mark) {
                    self.network.release(id, ip).await?;
                    self.reserved.forget(ip);
                }
            }
            (Step::EnsureImage, Some(desired)) => drop(self.images.ensure(image(desired)?).await?),
            (Step::EnsureCd, Some(desired)) => drop((self.cd(desired).await?, self.drivers_cd(desired).await?)),
            (Step::EnsureRoot, Some(desired)) => {
                let vm = &desired.vm;
                // The disk of an import or a copy exists before its record, and nothing here could create it again.
                let has_no_source =
                    vm.spec.image.is_none() && NewDisk::of(vm, &Which::Root(vm.disk_life)).snapshot.is_none();
                // If there is a domain, the planner has already checked for a missing disk.
                if !seen.roots.contains(&vm.disk_life)
                    && (has_no_source || (seen.domain.is_none() && intent.was_used(id, None).await?))
                {
                    return Err(StepError::Missing(None));
                }
                self.ensure_root(desired).await?;
            }
            (Step::EnsureDisk(slot), Some(DesiredVm { vm, .. })) => {
                if let Some(disk) = disk_in(vm, *slot) {
                    let volume = DataVolume::from(disk);
                    let is_here = seen.disks.contains_key(&volume);
                    if !is_here && seen.domain.is_none() && intent.was_used(id, Some(&volume)).await? {
                        return Err(StepError::Missing(Some(volume.name)));
                    }
                    self.volumes
                        .ensure_data(id, &volume, disk.size, &NewDisk::of(vm, &Which::Data(volume.clone())))
                        .await?;
                }
            }
            (Step::RemoveOldRoots, Some(DesiredVm { vm, .. })) => {
                self.volumes.remove_old_lives(id, vm.disk_life).await?;
            }
            (Step::ReserveAddress, Some(DesiredVm { vm, .. })) => {
                self.network.reserve(id, vm.ip, vm.mac).await?;
                self.reserved.add(vm);
            }
            (Step::DefineDomain, Some(desired)) => {
                self.define(desired, intent).await?;
                if !seen.domain.as_ref().is_some_and(|domain| domain.state.is_active()) {
                    self.jobs.install_variables(&desired.vm).await?;
                }
            }
            (Step::Start, Some(DesiredVm { vm, devices, .. })) => {
                let mut _turns = (None, None);
                if !seen.domain.as_ref().is_some_and(|domain| domain.state.is_active()) {
                    self.refuse_shared_address(vm).await?;
                    _turns.0 = refuse_shared_disks(&self.hypervisor, devices).await?;
                    _turns.1 = self.admission.admit(vm, &*self.hypervisor, intent).await?;
                    if let Err(error) = self.domain_defaults.logs().begin(id) {
                        // A missing start marker in the log is no reason to leave the guest off.
                        tracing::warn!(vm = %id, %error, "could not mark a guest's start in its console's log");
                    }
                }
                let mode =
                    if seen.has_shared || vm.desired == Desired::Paused { StartMode::Paused } else { StartMode::Run };
                self.network.enforce_rules(vm.ip).await?;
                self.hypervisor.start(id, vm.generation, mode).await?;
                // Broadcasts to the guest are stopped at its port, which exists only now.
                self.network.enforce_rules(vm.ip).await?;
            }
            (Step::Adjust(Adjust::Detach(slot)), Some(desired))
                if !may_detach(&desired.vm, *slot, seen, intent).await? =>
            {
                let why = Cause::new("nobody removed this disk: the cluster's state may be older than the disk");
                return Err(HypervisorError::NotLive { vm: id, what: "disks", why }.into());
            }
            (Step::Adjust(adjust), Some(desired)) => {
                if let Some(adjustment) = self.adjustment(*adjust, desired).await? {
                    self.hypervisor.adjust(id, &adjustment).await?;
                }
            }
            // Plans without a record have no steps that need one, and the task sends the reports.
            _ => {}
        }
        Ok(())
    }

    /// Refuses to start a VM while another guest uses its address. A state restored from a backup lacks the guests created after it;
    /// they keep running, and their addresses are assigned again. The address also gives access to the VM's user-data.
    async fn refuse_shared_address(&self, vm: &Vm) -> Result<(), StepError> {
        let Some(other) = self.reserved.other_guest_at(vm) else { return Ok(()) };
        // A VM whose record has another address was replaced by a restored one, and is being switched off now.
        let looks = if self.reserved.address(other).is_some() { REPLACED_LOOKS } else { 1 };
        for look in 0..looks {
            if look > 0 {
                tokio::time::sleep(REPLACED_AGAIN).await;
            }
            // The other guest may have been stopped since the last listing.
            let domain = self.hypervisor.find(other).await?;
            if !domain.is_some_and(|domain| domain.state.is_active() && domain.ip == vm.ip) {
                return Ok(());
            }
        }
        Err(StepError::SharedAddress(vm.ip, other))
    }

    /// The image that the root disk starts from. A VM that is installed from a CD starts with an empty disk.
    async fn base(&self, desired: &DesiredVm) -> Result<Option<(PathBuf, ImageFormat)>, StepError> {
        if desired.vm.spec.image.is_none() {
            return Ok(None);
        }
        let image = image(desired)?;
        Ok(if image.format == ImageFormat::Iso { None } else { Some((self.images.ensure(image).await?, image.format)) })
    }

    /// The part of [`Step::EnsureRoot`] that may take long: a named pool may need its own copy of the image.
    pub(super) async fn import(&self, desired: &DesiredVm, seen: &Observed) -> Result<(), StepError> {
        let vm = &desired.vm;
        let NewDisk { pool, snapshot } = NewDisk::of(vm, &Which::Root(vm.disk_life));
        if !pool.is_default()
            && snapshot.is_none()
            && !seen.roots.contains(&vm.disk_life)
            && let Some((path, format)) = self.base(desired).await?
        {
            self.volumes.import(&pool, vm.id, (&path, format)).await?;
        }
        Ok(())
    }

    /// Such a disk needs no file of this node, and a failover must not wait for one.
    async fn has_shared_root(&self, vm: &Vm) -> Result<bool, StepError> {
        Ok(!vm.spec.hardware.pool.is_default()
            && self.volumes.find(vm.id, vm.disk_life).await?.is_some_and(|root| root.is_shared()))
    }

    async fn ensure_root(&self, desired: &DesiredVm) -> Result<(), StepError> {
        let vm = &desired.vm;
        let base = if self.has_shared_root(vm).await? { None } else { self.base(desired).await? };
        let base = base.as_ref().map(|(path, format)| (path.as_path(), *format));
        self.volumes
            .ensure(vm.id, vm.disk_life, base, vm.spec.disk, &NewDisk::of(vm, &Which::Root(vm.disk_life)))
            .await?;
        Ok(())
    }

    async fn define(&self, desired: &DesiredVm, intent: &dyn Intent) -> Result<(), StepError> {
        let vm = &desired.vm;
        let root = self.volumes.find(vm.id, vm.disk_life).await?.ok_or(StepError::NoVolume)?;
        let mut disks = Vec::new();
        for disk in &vm.spec.hardware.disks {
            disks.push(self.extra_disk(vm.id, disk).await?);
        }
        let seed = match intent.seed(vm).await? {
            Some(contents) => Some(self.volumes.write_seed(vm.id, contents).await?),
            None => None,
        };
        // An installation from CD needs a drive type that every installer supports; disks created from an image boot from virtio.
        let installs = desired.image.as_ref().is_some_and(|image| image.format == ImageFormat::Iso);
        let drive = if installs || (vm.spec.image.is_none() && vm.spec.hardware.installed) {
            Drive::Plain
        } else {
            Drive::Virtio
        };
        let cd = self.cd(desired).await?;
        let drivers_cd = self.drivers_cd(desired).await?;
        let files = Files { root, disks, cd, drive, seed, drivers_cd, devices: desired.devices.clone() };
        self.hypervisor.define(&self.domain_defaults.domain(vm, files, self.network.attachment())).await?;
        Ok(())
    }

    /// The hypervisor's form of a live change; none if the record no longer has the disk or card.
    async fn adjustment(&self, adjust: Adjust, desired: &DesiredVm) -> Result<Option<Adjustment>, StepError> {
        let vm = &desired.vm;
        Ok(Some(match adjust {
            Adjust::Cpus(cpus) => Adjustment::Cpus(cpus),
            Adjust::Memory(memory) => Adjustment::Memory(memory),
            Adjust::Grow(slot, size) => {
                let which =
                    slot.map_or(Some(Which::Root(vm.disk_life)), |slot| Some(Which::Data(disk_in(vm, slot)?.into())));
                let Some(which) = which else { return Ok(None) };
                self.volumes.extend(vm.id, &which, size).await?;
                Adjustment::Grow { slot, size }
            }
            Adjust::Attach(slot) => {
                let Some(disk) = disk_in(vm, slot) else { return Ok(None) };
                Adjustment::Attach(self.extra_disk(vm.id, disk).await?)
            }
            Adjust::Detach(slot) => Adjustment::Detach { slot },
            Adjust::Cd => Adjustment::Cd(self.cd(desired).await?),
            Adjust::AttachCard(number) | Adjust::MoveCard(number) => {
                let card = domain_spec::cards(vm).into_iter().nth(number.into());
                let Some(card) = card else { return Ok(None) };
                let there = matches!(adjust, Adjust::MoveCard(_));
                if there { Adjustment::MoveCard(card) } else { Adjustment::AttachCard(card) }
            }
            Adjust::DetachCard(mac) => Adjustment::DetachCard(mac),
            Adjust::DiskLimit(limit) => Adjustment::DiskLimit(limit),
            Adjust::NetRate(rate) => Adjustment::NetRate(rate),
            Adjust::Addresses => Adjustment::Addresses(vm.further_addresses()),
            Adjust::AttachUsb(plug) => Adjustment::AttachUsb(plug),
            Adjust::DetachUsb(plug) => Adjustment::DetachUsb(plug),
        }))
    }

    async fn extra_disk(&self, vm: VmId, disk: &DataDisk) -> Result<ExtraDisk, StepError> {
        let volume = self.volumes.find_data(vm, &disk.into()).await?.ok_or(StepError::NoVolume)?;
        Ok(ExtraDisk { slot: disk.slot, serial: disk.name.clone(), disk: volume.into() })
    }

    /// The path of the image for the CD drive, if the VM has one. Fetches the image if necessary.
    async fn cd(&self, desired: &DesiredVm) -> Result<Option<PathBuf>, StepError> {
        self.iso(desired.cd.as_ref(), desired.vm.spec.hardware.cd.as_ref()).await
    }

    async fn drivers_cd(&self, desired: &DesiredVm) -> Result<Option<PathBuf>, StepError> {
        self.iso(desired.drivers_cd.as_ref(), desired.vm.spec.hardware.drivers_cd.as_ref()).await
    }

    async fn iso(
        &self,
        version: Option<&TemplateVersion>,
        named: Option<&ImageRef>,
    ) -> Result<Option<PathBuf>, StepError> {
        match (version, named) {
            (Some(version), _) => Ok(Some(self.images.ensure(version).await?)),
            (None, Some(image)) => Err(StepError::NoTemplate(image.clone())),
            (None, None) => Ok(None),
        }
    }
}

/// Refuses to start a guest with a disk of the host that another one has open. That one may have lost the disk only in its record,
/// or be no VM of this cluster. No other guest with such a disk starts until the result is dropped.
async fn refuse_shared_disks(
    hypervisor: &Arc<dyn Hypervisor>,
    devices: &BTreeMap<DeviceName, DeviceSource>,
) -> Result<Option<tokio::sync::MutexGuard<'static, ()>>, StepError> {
    static STARTS: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let mut turn = None;
    for (name, source) in devices {
        let DeviceSource::Disk(link) = source.clone() else { continue };
        if turn.is_none() {
            turn = Some(STARTS.lock().await);
        }
        let hypervisor = Arc::clone(hypervisor);
        let look = tokio::task::spawn_blocking(move || hypervisor.is_in_a_guest(&link));
        if look.await.map_err(|error| StepError::Job(error.into()))? {
            return Err(StepError::SharedDisk(name.clone()));
        }
    }
    Ok(turn)
}

/// Looks at the machine, and so blocks.
fn look_at_devices(
    hypervisor: &dyn Hypervisor,
    names: &Names<DeviceName>,
    sources: BTreeMap<DeviceName, DeviceSource>,
) -> SeenDevices {
    let obstacle = names.iter().find_map(|name| {
        let why = sources.get(name).map_or_else(
            || Some("this node has none of that name".to_owned()),
            |source| hypervisor.device_obstacle(source),
        )?;
        Some(format!("it does not start, because of its device {name}: {why}"))
    });
    let usb = sources.iter().filter_map(|(name, source)| match source {
        DeviceSource::Usb { id, serial, port } => {
            Some((name.clone(), devices::plug(id, serial.as_deref(), port.as_deref())))
        }
        _ => None,
    });
    SeenDevices { obstacle, usb: usb.collect(), sources }
}

/// False if the slot holds one of our disks that no user removed or detached.
async fn may_detach(vm: &Vm, slot: u8, seen: &Observed, intent: &dyn Intent) -> Result<bool, StepError> {
    let live = seen.domain.iter().filter_map(|domain| domain.live.as_ref()).flat_map(|live| &live.disks);
    let there = live.filter(|disk| disk.slot == Some(slot)).map(|disk| &disk.path);
    let known = seen.disks.iter().find(|(_, path)| there.clone().any(|there| there == *path)).map(|(disk, _)| disk);
    if let Some(disk) = known.or(Disks::named(vm.id, there).data.keys().next()) {
        return Ok(is_detached(vm, disk) || intent.was_removed(vm.id, disk).await?);
    }
    Ok(true)
}

fn is_detached(vm: &Vm, disk: &DataVolume) -> bool {
    vm.history.detached.iter().any(|detached| *disk == detached.into())
}

fn disk_in(vm: &Vm, slot: u8) -> Option<&DataDisk> {
    vm.spec.hardware.disks.iter().find(|disk| disk.slot == slot)
}

fn image(desired: &DesiredVm) -> Result<&TemplateVersion, StepError> {
    desired.image.as_ref().ok_or_else(|| StepError::NoTemplate(desired.vm.spec.image.clone()))
}
