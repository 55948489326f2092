//! What this node does for its guests in shared pools, so that another node can take them over: see [`Pools::fence`].
//!
//! [`Pools::fence`]: waifud_storage::volumes::Pools::fence

use crate::jobs::{Jobs, Result, on_file};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::time::Instant;
use waifud_common::files;
use waifud_control::failover::CUT_OFF_AFTER;
use waifud_hypervisor::FirmwareFiles;
use waifud_model::{
    hardware::Firmware,
    ids::{NodeId, VmId},
    vm::{Phase, Vm},
};
use waifud_storage::volumes::{CephAccess, VolumeError};
use waifud_tasks::{Next, Periodic};

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// What this run of the daemon has stored in those pools for a guest, and seen there.
#[derive(Debug, Default)]
pub(crate) struct InShared {
    pub(super) dangers: super::dangers::Seen,
    /// The disks whose clients are registered.
    registered: BTreeSet<PathBuf>,
    /// The files with its UEFI variables and its TPM, and when they were written.
    variables: Option<(FirmwareFiles, [Option<SystemTime>; 2])>,
}

async fn written_at(FirmwareFiles { variables, tpm }: FirmwareFiles) -> Result<[Option<SystemTime>; 2]> {
    let of = |path| on_file(path, |path| files::if_exists(path.metadata().and_then(|file| file.modified())));
    Ok([of(variables).await?, of(tpm).await?])
}

impl Jobs {
    pub(crate) async fn register_new_clients(&self, vm: VmId) -> Result<()> {
        let open = self.open_shared(vm).await?;
        if open == self.in_shared.lock().entry(vm).or_default().registered {
            return Ok(());
        }
        self.register(vm, open).await
    }

    pub(crate) async fn share_variables(&self, vm: &Vm) -> Result<()> {
        let is_uefi = vm.spec.hardware.firmware == Firmware::Uefi || cfg!(target_arch = "aarch64");
        if !(is_uefi || vm.spec.hardware.tpm) || !self.pools.is_shared(&vm.spec.hardware.pool) {
            return Ok(());
        }
        let path = self.hypervisor.firmware_files(vm.id).await?;
        let now = Some((path.clone(), written_at(path).await?));
        if self.in_shared.lock().entry(vm.id).or_default().variables != now {
            self.pools.share_variables(vm, &self.variables(vm.id, vm.disk_life).await?).await?;
            self.in_shared.lock().entry(vm.id).or_default().variables = now;
        }
        Ok(())
    }

    async fn open_shared(&self, vm: VmId) -> Result<BTreeSet<PathBuf>> {
        Ok(self
            .hypervisor
            .open_files(vm)
            .await?
            .into_iter()
            .filter(|path| self.pools.shared_with(path).is_some())
            .collect())
    }

    /// Registers the guest's clients of these disks. A guest that comes too late for that is destroyed.
    pub(crate) async fn register(&self, vm: VmId, open: BTreeSet<PathBuf>) -> Result<()> {
        self.in_shared.lock().entry(vm).or_default().registered.clear();
        let registered = self.pools.register(vm, &open).await;
        if matches!(registered, Err(VolumeError::HeldElsewhere(_))) {
            self.hypervisor.force_stop(vm).await?;
        }
        registered?;
        self.in_shared.lock().entry(vm).or_default().registered = open;
        Ok(())
    }

    /// Must succeed before a paused guest may run.
    pub(crate) async fn register_guest(&self, vm: VmId) -> Result<()> {
        let has_shared = self.pools.places(vm).await?.values().any(|pool| self.pools.is_shared(pool));
        // The images of a guest that is leaving are named for its target. It was registered before.
        if !has_shared || self.moves.of(vm).is_some_and(|note| !note.is_incoming) {
            return Ok(());
        }
        self.register(vm, self.open_shared(vm).await?).await
    }

    /// Never returns. It begins with this node's first shared pool.
    pub(crate) async fn watch_shared(self: Arc<Self>, me: NodeId, periodic: Periodic) {
        if self.pools.changes().wait_for(|()| self.pools.has_shared()).await.is_err() {
            return;
        }
        let this = Arc::clone(&self);
        let mut keys = BTreeMap::new();
        let upkeep = periodic.work("guests in shared pools", LOOK_EVERY).run(async move || {
            this.pools.lost().into_iter().for_each(|vm| this.wake(vm));
            this.notice_variables().await?;
            this.give_keys(&mut keys).await?;
            Ok(Next::Interval)
        });
        let dangers = Arc::clone(&self).watch_dangers(me, periodic.clone());
        // An earlier run of the daemon may have silenced guests.
        let mut contact = Contact { led_at: Instant::now(), has_silenced: true };
        let silence = periodic.work("silencing of guests", LOOK_EVERY).run(async move || {
            self.silence(me, &mut contact).await?;
            Ok(Next::Interval)
        });
        tokio::join!(upkeep, silence, dangers);
    }

    async fn notice_variables(&self) -> Result<()> {
        let all: Vec<_> = self.in_shared.lock().iter().map(|(vm, known)| (*vm, known.variables.clone())).collect();
        for (vm, known) in all {
            if let Some((path, at)) = known
                && written_at(path).await? != at
            {
                self.wake(vm);
            }
        }
        Ok(())
    }

    /// Gives the hypervisor the keys that it has not got yet.
    async fn give_keys(&self, given: &mut BTreeMap<CephAccess, Vec<u8>>) -> Result<()> {
        for access in self.pools.ceph_accesses() {
            let keyring = on_file(access.keyring.clone(), |path| std::fs::read(path)).await?;
            if given.get(&access) != Some(&keyring) {
                self.hypervisor.add_ceph_key(&access, &String::from_utf8_lossy(&keyring)).await?;
                given.insert(access, keyring);
            }
        }
        Ok(())
    }

    /// Cuts guests off the network that another node may be starting now, because an idle one would go on answering.
    async fn silence(&self, me: NodeId, contact: &mut Contact) -> Result<()> {
        let is_led = self.consensus.status().borrow().is_led;
        if is_led {
            contact.led_at = Instant::now();
        }
        if !contact.has_silenced && contact.led_at.elapsed() < CUT_OFF_AFTER {
            return Ok(());
        }
        let is_current = is_led && self.consensus.linearize(LOOK_EVERY).await.is_ok();
        let vms = self.consensus.read(move |view| view.vms_on(me)).await?;
        let lost = self.pools.lost();
        contact.has_silenced = true;
        for vm in vms.iter().filter(|vm| vm.phase == Phase::Live && self.pools.is_shared(&vm.spec.hardware.pool)) {
            let is_heard =
                self.pools.heard(vm).is_some_and(|at| at.elapsed() < CUT_OFF_AFTER) && !lost.contains(&vm.id);
            let may_talk = is_current || is_heard || vm.spec.failover.is_manual();
            if may_talk || contact.led_at.elapsed() >= CUT_OFF_AFTER {
                self.connect(vm, may_talk).await?;
            }
        }
        contact.has_silenced = !is_current;
        Ok(())
    }

    async fn connect(&self, vm: &Vm, is_up: bool) -> Result<()> {
        let macs: Vec<_> = super::cards_of(vm).collect();
        match (self.network.switch_ports(&macs, is_up).await?, is_up) {
            (false, _) => {}
            (true, true) => self.report(vm.id, "its guest is on the network again".to_owned()),
            (true, false) => {
                tracing::warn!(vm = %vm.id, "cut a guest off the network: this node reaches neither its pool nor a quorum")
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Contact {
    /// When this node last had a leader.
    led_at: Instant,
    /// Whether a guest may be cut off.
    has_silenced: bool,
}
