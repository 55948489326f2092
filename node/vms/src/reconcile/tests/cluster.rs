//! A simulated cluster of one node in memory: its records, its quorum, and the effects of the node's reports.

use crate::reconcile::{
    Clock, DesiredVm, Intent, IntentError, Observations, ProposeFailure, Proposer, VmLocation, samples,
};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use waifud_model::{
    command::{Command, VmReport},
    event::EventKind,
    ids::VmId,
    name::DiskName,
    observed::VmObservation,
    reject::Reject,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};
use waifud_storage::volumes::DataVolume;

/// The cluster's contents and condition.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) vms: BTreeMap<VmId, Vm>,
    pub(super) locations: BTreeMap<VmId, VmLocation>,
    /// Disks that no record names although no user removed them.
    pub(super) not_removed: BTreeSet<DiskName>,
    pub(super) ready: bool,
    pub(super) quorum: bool,
    /// How long it takes to read the desired state.
    pub(super) reading: Duration,
    pub(super) reports: Vec<VmReport>,
    pub(super) seen: BTreeMap<VmId, VmObservation>,
    pub(super) history: Vec<(VmId, VmObservation)>,
    keys: BTreeMap<String, Command>,
}

/// The cluster, as reconcile sees it.
#[derive(Debug)]
pub(super) struct Ports {
    pub(super) cluster: Mutex<Cluster>,
    index: watch::Sender<u64>,
    /// Changes whenever the cluster does, so that tests can wait for it.
    pub(super) moved: watch::Sender<u64>,
    pub(super) epoch: Instant,
}

impl Ports {
    pub(super) fn new() -> Arc<Self> {
        let cluster = Cluster {
            vms: BTreeMap::new(),
            locations: BTreeMap::new(),
            not_removed: BTreeSet::new(),
            ready: true,
            quorum: true,
            reading: Duration::ZERO,
            reports: Vec::new(),
            seen: BTreeMap::new(),
            history: Vec::new(),
            keys: BTreeMap::new(),
        };
        Arc::new(Self {
            cluster: Mutex::new(cluster),
            index: watch::Sender::new(0),
            moved: watch::Sender::new(0),
            epoch: Instant::now(),
        })
    }

    pub(super) fn with<T>(&self, f: impl FnOnce(&mut Cluster) -> T) -> T {
        let result = f(&mut self.cluster.lock());
        self.moved.send_modify(|n| *n += 1);
        result
    }

    /// The same for a change of the replicated state, which raises the applied index.
    pub(super) fn commit<T>(&self, f: impl FnOnce(&mut Cluster) -> T) -> T {
        let result = self.with(f);
        self.index.send_modify(|index| *index += 1);
        result
    }

    pub(super) fn add(&self, vm: Vm) -> VmId {
        let id = vm.id;
        self.commit(|cluster| cluster.vms.insert(id, vm));
        id
    }

    /// Changes a record. It gets a new generation unless `change` sets one.
    pub(super) fn change(&self, id: VmId, change: impl FnOnce(&mut Vm)) {
        self.commit(|cluster| {
            let vm = cluster.vms.get_mut(&id).unwrap();
            let before = vm.generation;
            change(vm);
            if vm.generation == before {
                vm.generation = before.next();
            }
        });
    }

    pub(super) fn record(&self, id: VmId) -> Option<Vm> {
        self.with(|cluster| cluster.vms.get(&id).cloned())
    }

    pub(super) fn observation(&self, id: VmId) -> Option<VmObservation> {
        self.cluster.lock().seen.get(&id).copied()
    }
}

#[async_trait]
impl Intent for Ports {
    fn changed(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    async fn desired_vms(&self) -> Result<Vec<Arc<DesiredVm>>, IntentError> {
        let reading = self.cluster.lock().reading;
        tokio::time::sleep(reading).await;
        let cluster = self.cluster.lock();
        if !cluster.ready {
            return Err(IntentError::NotReady);
        }
        let desired = |vm: &Vm| {
            let cd = vm.spec.hardware.cd.is_some().then(samples::cd);
            Arc::new(DesiredVm {
                vm: vm.clone(),
                image: Some(samples::image()),
                cd,
                overridden_at: None,
                devices: Default::default(),
                drivers_cd: Default::default(),
            })
        };
        Ok(cluster.vms.values().map(desired).collect())
    }

    async fn seed(&self, _: &Vm) -> Result<Option<Vec<u8>>, IntentError> {
        Ok(None)
    }

    async fn locate(&self, vm: VmId) -> Result<VmLocation, IntentError> {
        let cluster = self.cluster.lock();
        if !cluster.quorum {
            return Err(IntentError::NoQuorum);
        }
        Ok(cluster.locations.get(&vm).copied().unwrap_or(VmLocation::Gone))
    }

    async fn was_removed(&self, _: VmId, disk: &DataVolume) -> Result<bool, IntentError> {
        Ok(!self.cluster.lock().not_removed.contains(&disk.name))
    }

    async fn was_used(&self, vm: VmId, _: Option<&DataVolume>) -> Result<bool, IntentError> {
        let cluster = self.cluster.lock();
        Ok(cluster.reports.iter().any(|report| report.vm == vm && report.kind == EventKind::Started))
    }
}

#[async_trait]
impl Proposer for Ports {
    async fn propose(&self, key: &str, command: Command) -> Result<(), ProposeFailure> {
        let result = self.with(|cluster| {
            if !cluster.quorum {
                return Err(ProposeFailure::NotNow("no quorum".to_owned()));
            }
            let first = cluster.keys.entry(key.to_owned()).or_insert_with(|| command.clone());
            assert_eq!(*first, command, "the same key always has the same command");
            match command {
                Command::ConfirmVmGone { vm } => match cluster.vms.get(&vm).map(|vm| vm.phase) {
                    Some(Phase::Deleting) => drop(cluster.vms.remove(&vm)),
                    Some(Phase::Live) => return Err(ProposeFailure::Refused(Reject::NotDeleting(vm))),
                    None => return Err(ProposeFailure::Refused(Reject::NoSuchVm(vm))),
                },
                Command::ReportVmEvents(reports) => {
                    for report in reports {
                        if let Some(vm) = cluster.vms.get_mut(&report.vm)
                            && report.by_guest
                            && report.generation == vm.generation
                        {
                            vm.desired = Desired::Stopped;
                            vm.generation = vm.generation.next();
                        }
                        cluster.reports.push(report);
                    }
                }
                Command::SetPower { vm, desired, grace, expect, .. } => {
                    let Some(vm) = cluster.vms.get_mut(&vm) else {
                        return Err(ProposeFailure::Refused(Reject::NoSuchVm(vm)));
                    };
                    let actual = vm.generation;
                    let expected = expect.unwrap_or(vm.generation);
                    if expected != actual {
                        return Err(ProposeFailure::Refused(Reject::Stale { vm: vm.id, expected, actual }));
                    }
                    vm.desired = desired;
                    vm.grace = grace;
                    vm.generation = actual.next();
                }
                other => panic!("reconcile never proposes {other:?}"),
            }
            Ok(())
        });
        self.index.send_modify(|index| *index += 1);
        result
    }
}

impl Observations for Ports {
    fn publish(&self, vm: VmId, seen: VmObservation) {
        self.with(|cluster| {
            cluster.seen.insert(vm, seen);
            cluster.history.push((vm, seen));
        });
    }

    fn withdraw(&self, vm: VmId) {
        self.with(|cluster| cluster.seen.remove(&vm));
    }
}

impl Clock for Ports {
    fn now(&self) -> Timestamp {
        Timestamp(1_000_000).plus(self.epoch.elapsed())
    }
}
