//! The fake's part in jobs: guests with [files](FakeFiles), foreign domains and trials.

use super::{FakeHypervisor, Guest, HypervisorOp, off};
use crate::{
    Adjustment, BlockJob, BlockJobs, Cause, DomainDetails, DomainSpec, DomainState, Element, FirmwareFiles,
    ForeignChange, ForeignDomain, ForeignDomains, HypervisorError, OffReason, PauseReason, TrialState, Trials,
    domain_xml,
};
use async_trait::async_trait;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};
use uuid::Uuid;
use waifud_model::{
    ids::{ClusterId, VmId},
    name::DiskName,
    size::ByteSize,
};
use waifud_storage::volumes::{
    GuestStep, Merge,
    fake_ceph::OpenImage,
    fake_files::{Chain, FakeFiles, Layer},
};

type Result<T> = std::result::Result<T, HypervisorError>;

const WHAT: &str = "change the disks of";
/// A merge or copy gets on whenever it is looked at, and needs this many looks.
const LOOKS: u64 = 6;

/// The open disks of a guest by their slots, and its merge or copy with the looks so far.
#[derive(Debug, Default)]
pub(super) struct OpenDisks {
    pub(super) chains: BTreeMap<Option<u8>, Chain>,
    images: BTreeMap<Option<u8>, OpenImage>,
    job: Option<(GuestStep, u64)>,
}

impl OpenDisks {
    pub(super) fn open(files: &FakeFiles, spec: &DomainSpec) -> io::Result<Self> {
        let all = spec.disks.iter().map(|extra| (Some(extra.slot), &extra.disk)).chain([(None, &spec.disk)]);
        let mut open = Self::default();
        for (slot, disk) in all {
            match files.ceph.as_ref().zip(disk.remote.as_ref()) {
                Some((ceph, remote)) => drop(open.images.insert(slot, ceph.open(remote)?)),
                None => drop(open.chains.insert(slot, files.open_chain(&disk.path, true)?)),
            }
        }
        Ok(open)
    }

    fn paths(&self) -> BTreeSet<PathBuf> {
        let files = self.chains.values().flat_map(Chain::paths).map(Path::to_owned);
        files.chain(self.images.values().map(|image| image.path.clone())).collect()
    }

    pub(super) fn adjust(&mut self, files: &FakeFiles, adjustment: &Adjustment) -> io::Result<()> {
        match adjustment {
            Adjustment::Grow { .. } | Adjustment::Detach { .. } if self.job.is_some() => {
                return Err(io::Error::other("a block job is running"));
            }
            Adjustment::Grow { slot, size } => {
                let grow = |chain: &Chain| chain.change(|layer| layer.size = layer.size.max(size.as_bytes()));
                self.chains.get(slot).map(grow).transpose()?;
            }
            Adjustment::Attach(extra) if !self.chains.contains_key(&Some(extra.slot)) => {
                self.chains.insert(Some(extra.slot), files.open_chain(&extra.disk.path, true)?);
            }
            Adjustment::Detach { slot } => drop(self.chains.remove(&Some(*slot))),
            _ => {}
        }
        Ok(())
    }

    fn chain_with(&mut self, file: &Path) -> io::Result<&mut Chain> {
        let found = self.chains.values_mut().find(|chain| chain.paths().any(|path| path == file));
        found.ok_or_else(|| io::Error::other(format!("the guest does not use {}", file.display())))
    }

    fn begin(&mut self, step: GuestStep) -> io::Result<()> {
        match &step {
            _ if self.job.is_some() => return Err(io::Error::other("a block job is running")),
            GuestStep::Switch(pairs) => {
                return pairs.iter().try_for_each(|(old, new)| self.chain_with(old)?.cover(new));
            }
            GuestStep::Commit(Merge { top: from, .. }) | GuestStep::Mirror { from, .. } => self.chain_with(from)?,
        };
        self.job = Some((step, 0));
        Ok(())
    }

    /// Copies the data of a job. Returns whether it waits for a pivot.
    fn copy(&mut self, step: &GuestStep, pivot: bool) -> io::Result<bool> {
        match step {
            GuestStep::Switch(_) => Ok(false),
            GuestStep::Commit(Merge { top, .. }) => {
                let chain = self.chain_with(top)?;
                let is_active = chain.paths().next() == Some(top);
                chain.merge(top, pivot || !is_active).map(|()| is_active)
            }
            GuestStep::Mirror { from, to } => self.chain_with(from)?.mirror(&to.path, pivot).map(|()| true),
        }
    }

    /// As in QEMU, a job that fails just ends.
    fn go_on(&mut self, looks: u64) -> Option<BlockJob> {
        let (step, before) = self.job.take()?;
        let done = LOOKS.min(before + looks);
        let is_ready = done == LOOKS;
        self.job = (!is_ready || self.copy(&step, false).unwrap_or(false)).then_some((step, done));
        self.job.is_some().then_some(BlockJob { done: ByteSize::mib(done), total: ByteSize::mib(LOOKS), is_ready })
    }

    fn end(&mut self, pivot: bool) -> io::Result<()> {
        match self.job.take() {
            Some((step, LOOKS)) if pivot => self.copy(&step, true).map(drop),
            Some(job) if pivot => {
                self.job = Some(job);
                Err(io::Error::other("the block job is not ready for a pivot"))
            }
            _ => Ok(()),
        }
    }
}

impl Guest {
    /// Works on the open disks. Like libvirt, it then names their new files in the definition too.
    pub(super) fn with_disks<T>(&mut self, vm: VmId, work: impl FnOnce(&mut OpenDisks) -> io::Result<T>) -> Result<T> {
        let result = work(&mut self.open).map_err(refused(vm))?;
        for live in self.running.iter_mut().flat_map(|(_, disks)| disks) {
            if let Some(image) = self.open.images.get(&live.slot) {
                live.size = ByteSize::bytes(image.size);
            }
            let Some(chain) = self.open.chains.get(&live.slot) else { continue };
            let top = chain.paths().next().unwrap_or(&live.path).to_owned();
            if let Some(spec) = &mut self.spec {
                let disks = spec.disks.iter_mut().map(|extra| &mut extra.disk).chain([&mut spec.disk]);
                disks.filter(|disk| disk.path == live.path).for_each(|disk| disk.path.clone_from(&top));
            }
            live.path = top;
            live.size = ByteSize::bytes(chain.content().map_err(refused(vm))?.size);
        }
        Ok(result)
    }

    fn named_disks(&self) -> impl Iterator<Item = (Option<DiskName>, &Chain)> {
        let extras = self.running.iter().flat_map(|(spec, _)| &spec.disks);
        let name = move |slot| extras.clone().find(|extra| Some(extra.slot) == slot).map(|extra| extra.serial.clone());
        self.open.chains.iter().map(move |(slot, chain)| (name(*slot), chain))
    }
}

pub(super) fn refused(vm: VmId) -> impl Fn(io::Error) -> HypervisorError {
    move |error| HypervisorError::Refused { what: WHAT, vm, source: Cause::new(error.to_string()) }
}

/// What guests do with their files.
impl FakeHypervisor {
    pub fn firmware_of(&self, vm: VmId) -> FirmwareFiles {
        let dir = &self.world.lock().variables;
        FirmwareFiles { variables: dir.join(format!("{vm}_VARS.fd")), tpm: dir.join(format!("swtpm/{vm}/tpm2/state")) }
    }

    /// Makes guests open these files. UEFI variables are in `dir`.
    pub fn connect_files(&self, files: FakeFiles, dir: PathBuf) {
        let world = &mut *self.world.lock();
        world.files = Some(files);
        world.variables = dir;
    }

    /// What a guest reads on its disks; nothing if it is off.
    pub fn read_disks(&self, vm: VmId) -> io::Result<BTreeMap<Option<DiskName>, Layer>> {
        let world = self.world.lock();
        let disks = world.guests.get(&vm).into_iter().flat_map(Guest::named_disks);
        disks.map(|(name, chain)| Ok((name, chain.content()?))).collect()
    }

    /// A running guest writes a sector. Returns whether it has; an error pauses it.
    pub fn write_disk(&self, vm: VmId, disk: Option<&DiskName>, sector: u64, data: Vec<u8>) -> bool {
        let written = {
            let world = self.world.lock();
            let guest = world.guests.get(&vm).filter(|guest| guest.state == DomainState::Running);
            let found = guest.and_then(|guest| guest.named_disks().find(|(name, _)| name.as_ref() == disk));
            found.map(|(_, chain)| chain.change(|layer| layer.sectors.extend([(sector, data)])).is_ok())
        };
        if written == Some(false) {
            self.pause(vm, PauseReason::DiskError);
        }
        written == Some(true)
    }

    /// The address from which a running guest writes to its root disk on Ceph, if it can.
    pub fn ceph_writer(&self, vm: VmId) -> Option<usize> {
        let world = self.world.lock();
        let image =
            world.guests.get(&vm).filter(|guest| guest.state == DomainState::Running)?.open.images.get(&None)?;
        image.can_write().then_some(image.address)
    }

    /// See [`Chain::drop_locks`].
    pub fn drop_locks(&self) -> io::Result<()> {
        self.world
            .lock()
            .guests
            .values_mut()
            .flat_map(|guest| guest.open.chains.values_mut())
            .try_for_each(Chain::drop_locks)
    }

    /// Runs all merges and copies until they end or wait for a pivot.
    pub fn let_jobs_run(&self) {
        for guest in self.world.lock().guests.values_mut() {
            guest.open.go_on(LOOKS);
        }
    }

    /// None if the guest is off.
    async fn on_disks<T>(&self, vm: VmId, work: impl FnOnce(&mut OpenDisks) -> io::Result<T>) -> Result<Option<T>> {
        self.meet(HypervisorOp::Disks, WHAT, Some(vm)).await?;
        let mut world = self.world.lock();
        let guest = world.guests.get_mut(&vm).filter(|guest| guest.ours && guest.state.is_active());
        guest.map(|guest| guest.with_disks(vm, work)).transpose()
    }

    async fn on_foreign<T>(&self, work: impl FnOnce(&mut BTreeMap<Uuid, ForeignDomain>) -> T) -> Result<T> {
        self.meet(HypervisorOp::Foreign, "work on other domains", None).await?;
        Ok(work(&mut self.world.lock().foreign))
    }
}

#[async_trait]
impl BlockJobs for FakeHypervisor {
    async fn open_files(&self, vm: VmId) -> Result<BTreeSet<PathBuf>> {
        Ok(self.on_disks(vm, |open| Ok(open.paths())).await?.unwrap_or_default())
    }

    async fn disk_files(&self) -> Result<BTreeSet<PathBuf>> {
        let foreign = self.foreign_domains().await?.into_iter().flat_map(|domain| domain.paths.into_values());
        let world = self.world.lock();
        let own = world.guests.iter().flat_map(|(vm, guest)| guest.inspected(*vm).disks);
        Ok(own.chain(foreign.map(PathBuf::from)).collect())
    }

    async fn begin_step(&self, vm: VmId, step: GuestStep) -> Result<()> {
        self.on_disks(vm, |open| open.begin(step)).await?.ok_or_else(|| off(WHAT, vm))
    }

    async fn block_job(&self, vm: VmId) -> Result<Option<BlockJob>> {
        Ok(self.on_disks(vm, |open| Ok(open.go_on(1))).await?.flatten())
    }

    async fn end_block_job(&self, vm: VmId, pivot: bool) -> Result<()> {
        self.on_disks(vm, |open| open.end(pivot)).await.map(drop)
    }

    async fn firmware_files(&self, vm: VmId) -> Result<FirmwareFiles> {
        self.meet(HypervisorOp::Find, "look at", Some(vm)).await?;
        Ok(self.firmware_of(vm))
    }
}

/// The fake has no networks, and its foreign guests obey at once.
#[async_trait]
impl ForeignDomains for FakeHypervisor {
    async fn foreign_domains(&self) -> Result<Vec<ForeignDomain>> {
        let mut all: Vec<_> = self.on_foreign(|all| all.values().cloned().collect()).await?;
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    async fn foreign_domain(&self, uuid: Uuid) -> Result<Option<ForeignDomain>> {
        self.on_foreign(|all| all.get(&uuid).cloned()).await
    }

    async fn foreign_details(&self, uuid: Uuid) -> Result<DomainDetails> {
        let size =
            |path| std::fs::File::open(path).and_then(|file| Layer::read(&file)).map_err(|error| error.to_string());
        let paths = self.foreign_domain(uuid).await?.into_iter().flat_map(|domain| domain.paths);
        let sizes = paths.map(|(disk, path)| (disk, size(path).map(|layer| ByteSize::bytes(layer.size))));
        Ok(DomainDetails { sizes: sizes.collect(), ..DomainDetails::default() })
    }

    async fn has_network(&self, _: &'static str) -> Result<bool> {
        Ok(false)
    }

    async fn is_network_active(&self, _: &'static str) -> Result<bool> {
        Err(HypervisorError::Failed { what: "read a network", source: Cause::new("there is no such network") })
    }

    async fn change_foreign(&self, uuid: Uuid, change: ForeignChange) -> Result<()> {
        self.on_foreign(|all| {
            let Some(domain) = all.get_mut(&uuid) else { return };
            match (change, domain.state.is_active()) {
                (ForeignChange::Resume, true) | (ForeignChange::Start, false) => domain.state = DomainState::Running,
                (ForeignChange::ShutDown, true) => domain.state = DomainState::Off(OffReason::ShutDown),
                (ForeignChange::Undefine, false) => drop(all.remove(&uuid)),
                (ForeignChange::Autostart(on), _) => domain.autostart = on,
                _ => {}
            }
        })
        .await
    }

    async fn define_foreign(&self, xml: String) -> Result<()> {
        let failed = |source| HypervisorError::Failed { what: "define a domain", source };
        let xml = Element::parse(&xml).map_err(failed)?;
        let identity = xml.text("name").zip(xml.text("uuid").and_then(|uuid| uuid.parse().ok()));
        let (name, uuid) = identity.ok_or_else(|| failed(Cause::new("it lacks its name or UUID")))?;
        let disks = xml.find("devices").into_iter().flat_map(|devices| devices.all("disk"));
        let paths = disks.filter_map(|disk| Some((disk.get("target@dev")?.into(), disk.get("source@file")?.into())));
        let domain = ForeignDomain {
            name,
            uuid,
            paths: paths.collect(),
            xml,
            state: DomainState::Off(OffReason::Unknown),
            persistent: true,
            autostart: false,
            saved: false,
            marked: false,
        };
        self.on_foreign(|all| drop(all.insert(uuid, domain))).await
    }

    async fn definition(&self, vm: VmId) -> Result<Option<String>> {
        self.spec(vm).map(|spec| domain_xml(&spec, ClusterId::default(), spec.accel.into(), None)).transpose()
    }
}

#[async_trait]
impl Trials for FakeHypervisor {
    async fn begin_trial(&self, spec: DomainSpec) -> Result<()> {
        self.meet(HypervisorOp::Start, "boot for a test", Some(spec.vm)).await?;
        let world = &mut *self.world.lock();
        let open = world.files.as_ref().map(|files| OpenDisks::open(files, &spec)).transpose();
        open.and_then(|_| std::fs::write(&spec.serial_log, "login: ")).map_err(refused(spec.vm))?;
        world.trials.insert(spec.vm);
        Ok(())
    }

    async fn trial_state(&self, id: VmId) -> Result<TrialState> {
        self.meet(HypervisorOp::Find, "look at", Some(id)).await?;
        Ok(if self.world.lock().trials.contains(&id) { TrialState::On } else { TrialState::Off })
    }

    async fn trial_screen(&self, id: VmId) -> Result<Vec<u8>> {
        self.meet(HypervisorOp::Find, "look at", Some(id)).await?;
        Ok(b"\x89PNG\r\n\x1a\n".to_vec())
    }

    async fn end_trial(&self, id: VmId) -> Result<()> {
        self.meet(HypervisorOp::ForceStop, "stop", Some(id)).await?;
        self.world.lock().trials.remove(&id);
        Ok(())
    }
}
