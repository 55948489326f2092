//! A node with fake services, in a simulated [cluster](super::cluster) of its own.

use super::{cluster::Ports, interceptor::Interceptor};
use crate::reconcile::{DomainDefaults, Reconciler, Services, Settings, VmLocation, fake_jobs::FakeJobs, samples};
use std::{path::PathBuf, sync::Arc, time::Duration};
use waifud_hypervisor::{
    Accel, Hypervisor as _, Live,
    fake::{FakeHypervisor, HypervisorOp},
};
use waifud_model::{
    command::VmReport,
    event::EventKind,
    ids::{Generation, VmId},
    node::Arch,
    observed::{VmObservation, VmState},
    vm::{Desired, Vm},
};
use waifud_net::{GuestNetwork, fake::FakeNetwork};
use waifud_storage::{
    images::fake::FakeImages,
    volumes::{Disks, Volumes as _, fake::FakeVolumes},
};

pub(super) struct World {
    pub(super) hypervisor: Arc<FakeHypervisor>,
    pub(super) volumes: Arc<FakeVolumes>,
    pub(super) images: Arc<FakeImages>,
    pub(super) network: Arc<FakeNetwork>,
    pub(super) jobs: Arc<FakeJobs>,
    ports: Arc<Ports>,
    reconciler: Option<Reconciler>,
    interceptor: Option<Arc<Interceptor>>,
}

impl World {
    pub(super) fn start() -> Self {
        Self::start_with(None)
    }

    /// Starts with an interceptor around all services that reconcile uses.
    pub(super) fn start_intercepted(interceptor: &Arc<Interceptor>) -> Self {
        Self::start_with(Some(Arc::clone(interceptor)))
    }

    fn start_with(interceptor: Option<Arc<Interceptor>>) -> Self {
        let hypervisor = Arc::new(FakeHypervisor::default());
        let volumes = Arc::new(FakeVolumes::default());
        let mut world = Self {
            jobs: FakeJobs::new(hypervisor.clone(), volumes.clone()),
            hypervisor,
            volumes,
            images: Arc::default(),
            network: Arc::default(),
            ports: Ports::new(),
            reconciler: None,
            interceptor,
        };
        world.hypervisor.connect_volumes(world.volumes.clone());
        world.hypervisor.set_clock(world.ports.clone());
        world.begin();
        world
    }

    /// Starts waifud, or starts it again.
    pub(super) fn begin(&mut self) {
        let interceptor = self.interceptor.as_ref();
        self.jobs.wake_endings();
        let services = Services {
            jobs: interceptor.map_or(self.jobs.clone() as _, |interceptor| interceptor.jobs(self.jobs.clone())),
            hypervisor: interceptor
                .map_or(self.hypervisor.clone() as _, |interceptor| interceptor.hypervisor(self.hypervisor.clone())),
            volumes: interceptor
                .map_or(self.volumes.clone() as _, |interceptor| interceptor.volumes(self.volumes.clone())),
            images: interceptor.map_or(self.images.clone() as _, |interceptor| interceptor.images(self.images.clone())),
            network: interceptor
                .map_or(self.network.clone() as _, |interceptor| interceptor.network(self.network.clone())),
            intent: self.ports.clone(),
            proposer: self.ports.clone(),
            observations: self.ports.clone(),
            clock: self.ports.clone(),
        };
        let domain_defaults = DomainDefaults {
            accel: tokio::sync::watch::channel(Accel::Tcg).1,
            arch: Arch::X86_64,
            threads: 4,

            console_dir: PathBuf::from("/fake/console"),
        };
        let boot = self.ports.epoch.elapsed().as_millis().try_into().unwrap();
        self.reconciler = Some(Reconciler::start(services, domain_defaults, Settings::new(boot)));
    }

    /// Stops waifud. The other nodes lose its observations.
    pub(super) async fn stop(&mut self) {
        self.reconciler.take().unwrap().stop().await;
        self.ports.with(|cluster| cluster.seen.clear());
    }

    pub(super) fn reconciler(&self) -> &Reconciler {
        self.reconciler.as_ref().unwrap()
    }

    pub(super) fn add(&self, seed: u8) -> VmId {
        self.add_with(seed, |_| ())
    }

    pub(super) fn add_with(&self, seed: u8, change: impl FnOnce(&mut Vm)) -> VmId {
        let mut vm = samples::vm(seed);
        change(&mut vm);
        self.ports.add(vm)
    }

    /// See [`Ports::change`].
    pub(super) fn change(&self, id: VmId, change: impl FnOnce(&mut Vm)) {
        self.ports.change(id, change);
    }

    /// The VM's pending changes, as users see them.
    pub(super) fn pending(&self, id: VmId) -> Vec<String> {
        let pending = self.reconciler().status(id).map(|status| status.pending).unwrap_or_default();
        pending.into_iter().map(|p| format!("{}: {} → {}: {}", p.field, p.now, p.wanted, p.why)).collect()
    }

    pub(super) fn set_power(&self, id: VmId, desired: Desired) {
        self.change(id, |vm| vm.desired = desired);
    }

    /// Removes the VM from the replica without a deletion.
    pub(super) fn forget(&self, id: VmId) {
        self.ports.commit(|cluster| cluster.vms.remove(&id));
    }

    pub(super) fn set_quorum(&self, quorum: bool) {
        self.ports.with(|cluster| cluster.quorum = quorum);
    }

    /// Sets how long it takes to read the desired state.
    pub(super) fn set_reading(&self, reading: Duration) {
        self.ports.with(|cluster| cluster.reading = reading);
    }

    pub(super) fn set_ready(&self, ready: bool) {
        self.ports.with(|cluster| cluster.ready = ready);
    }

    /// Disks with this name count as not removed by a user, even if no record names them.
    pub(super) fn keep_disk(&self, name: &str) {
        self.ports.with(|cluster| cluster.not_removed.insert(name.parse().unwrap()));
    }

    pub(super) fn set_location(&self, vm: VmId, location: VmLocation) {
        self.ports.with(|cluster| cluster.locations.insert(vm, location));
    }

    pub(super) fn record(&self, id: VmId) -> Option<Vm> {
        self.ports.record(id)
    }

    pub(super) fn observation(&self, id: VmId) -> Option<VmObservation> {
        self.ports.observation(id)
    }

    /// All observations published so far, in order.
    pub(super) fn history(&self) -> Vec<(VmId, VmObservation)> {
        self.ports.cluster.lock().history.clone()
    }

    /// The states in which a VM was observed, in order.
    pub(super) fn states(&self, id: VmId) -> Vec<VmState> {
        let mut states: Vec<_> = self.history().into_iter().filter(|(vm, _)| *vm == id).map(|(_, s)| s.state).collect();
        states.dedup();
        states
    }

    /// The changes of a VM that the hypervisor was asked for since the last call. Drops those of other VMs.
    pub(super) fn changes(&self, id: VmId) -> Vec<HypervisorOp> {
        self.hypervisor.take_changes().into_iter().filter(|(_, vm)| *vm == id).map(|(op, _)| op).collect()
    }

    pub(super) async fn reserved(&self) -> usize {
        self.network.reserved().await.unwrap().len()
    }

    /// Waits until a condition is true, for at most an hour of paused time.
    pub(super) async fn until(&self, what: &str, mut is_true: impl FnMut() -> bool) {
        let wait = async {
            while !is_true() {
                // Some conditions change without a notification from the ports.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let timeout = Duration::from_secs(3600);
        if tokio::time::timeout(timeout, wait).await.is_err() {
            panic!("timed out waiting for: {what}; {:#?}", self.reconciler().statuses());
        }
    }

    /// The same with an async condition.
    pub(super) async fn until_async(&self, what: &str, mut is_true: impl AsyncFnMut() -> bool) {
        let wait = async {
            while !is_true().await {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(3600), wait).await.is_err() {
            panic!("timed out waiting for: {what}; {:#?}", self.reconciler().statuses());
        }
    }

    /// The disks of the VM that exist on the node.
    pub(super) async fn disks(&self, id: VmId) -> Disks {
        self.volumes.disks(id).await.unwrap()
    }

    pub(super) async fn live(&self, id: VmId) -> Live {
        self.hypervisor.find(id).await.unwrap().and_then(|domain| domain.live).unwrap()
    }

    /// Waits until a VM is observed in this state and generation.
    pub(super) async fn seen(&self, id: VmId, state: VmState, generation: u64) {
        let mut moved = self.ports.moved.subscribe();
        let wait = async {
            loop {
                let now = self.observation(id).map(|seen| (seen.state, seen.generation));
                if now == Some((state, Generation(generation))) {
                    return;
                }
                moved.changed().await.unwrap();
            }
        };
        if tokio::time::timeout(Duration::from_secs(3600), wait).await.is_err() {
            panic!("timed out waiting for {state} {generation}: {:#?}", self.reconciler().status(id));
        }
    }

    /// Waits until the cluster has received a report of this kind.
    pub(super) async fn reported(&self, id: VmId, kind: EventKind, by_guest: bool) {
        let is_it = |r: &VmReport| r.vm == id && r.kind == kind && r.by_guest == by_guest;
        self.until("the event is reported", || self.ports.cluster.lock().reports.iter().any(is_it)).await;
    }

    /// True if a failure of the VM was reported to the cluster.
    pub(super) fn has_failed(&self, id: VmId) -> bool {
        let is_one = |report: &VmReport| report.vm == id && report.kind == EventKind::Failed;
        self.ports.cluster.lock().reports.iter().any(is_one)
    }

    /// Waits a minute, and returns how many reports of this kind the cluster has received.
    pub(super) async fn count(&self, id: VmId, kind: EventKind) -> usize {
        tokio::time::sleep(Duration::from_secs(60)).await;
        self.ports.cluster.lock().reports.iter().filter(|r| r.vm == id && r.kind == kind).count()
    }

    /// Waits until the cluster has removed the VM's record.
    pub(super) async fn gone(&self, id: VmId) {
        self.until("its record is removed", || !self.ports.cluster.lock().vms.contains_key(&id)).await;
    }
}
