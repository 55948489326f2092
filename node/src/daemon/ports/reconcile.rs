//! Connects reconcile with the cluster: the VMs wanted on this node come from the replica, reports go to the log, and observations to
//! gossip. Also gives the web crate access to what reconcile knows.

use crate::{
    cluster::copy_check::CopyCheck,
    cluster::keys::SILENCED,
    guests::{instance, lan::LAN},
    host::clock,
};
use async_trait::async_trait;
use futures::StreamExt as _;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    iter,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::{OnceCell, watch};
use waifud_api::{
    time::Time,
    vm::{LastError, PendingChange},
};
use waifud_cloudinit::{Documents, seed};
use waifud_consensus::{
    Applied, Handle, LinearizeError,
    state::{ReadError, View},
};
use waifud_control::{
    ports::{self, OwnerDetails, PowerError},
    power::shutdown::Shutdown,
};
use waifud_gossip::membership::Gossip;
use waifud_model::{
    ids::{NodeId, VmId},
    name::VmName,
    observed::{VmObservation, VmState},
    replica::Replica,
    time::Timestamp,
    vm::{Desired, ImageRef, Phase, Vm},
};
use waifud_storage::volumes::DataVolume;
use waifud_vms::{
    ahead::Notes,
    reconcile::{
        DesiredVm, Intent, IntentError, Observations, Reconciler, START_AFTER_AT_MOST, VmLocation, VmStatus,
        answer_file,
        overrides::{Override, Overrides},
    },
};

/// Time limit for checking whether a VM was really deleted. Only a clean-up waits for the answer.
const FATE_WITHIN: Duration = Duration::from_secs(5);
/// Each takes a thread while it is synced.
const NOTES_AT_ONCE: usize = 8;

/// How long a node that has just started waits for a leader before it acts on its own replica: a VM that was deleted in the meantime must
/// not be started again. After this time it continues, unless the other members [object](CopyCheck).
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// Delay between two attempts to catch up.
const CATCH_UP_AGAIN: Duration = Duration::from_millis(200);

type Shutdowns = watch::Receiver<Option<Shutdown>>;

/// The VMs that the replicated state wants on this node.
#[derive(Debug)]
pub struct ReplicaIntent {
    me: NodeId,
    mtu: u16,
    consensus: Handle,
    overrides: Arc<Overrides>,
    shutdown: Shutdowns,
    changed: watch::Receiver<u64>,
    caught_up: OnceCell<()>,
    copy_check: Option<CopyCheck>,
    gossip: Option<Gossip>,
    notes: Option<Arc<Notes>>,
    /// VMs whose kept disks were logged already.
    kept: Mutex<BTreeSet<VmId>>,
}

impl ReplicaIntent {
    /// For node `me`, from its replica, with power commands accepted without quorum applied. `mtu` is the largest packet of its guests, in
    /// bytes. Must be called inside a runtime.
    pub fn new(me: NodeId, consensus: Handle, mtu: u16, overrides: Arc<Overrides>, shutdown: Shutdowns) -> Self {
        let (sender, changed) = watch::channel(0);
        tokio::spawn(pass_on(consensus.applied(), overrides.changed(), shutdown.clone(), sender));
        let kept = Mutex::default();
        Self {
            me,
            mtu,
            consensus,
            overrides,
            shutdown,
            changed,
            caught_up: OnceCell::new(),
            copy_check: None,
            gossip: None,
            notes: None,
            kept,
        }
    }

    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&View<'_>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, IntentError> {
        self.consensus.read(work).await.map_err(|error| IntentError::Unreadable(error.to_string()))
    }

    /// After a start, acts only if the members in `gossip` do not object. It also learns there which VMs are up.
    #[must_use]
    pub fn with_copy_check(self, gossip: Option<Gossip>) -> Self {
        Self { copy_check: gossip.clone().map(CopyCheck::new), gossip, ..self }
    }

    /// Notes each record before it is acted on, and keeps what an older state has forgotten.
    pub(crate) fn with_notes(self, notes: Arc<Notes>) -> Self {
        Self { notes: Some(notes), ..self }
    }

    /// Waits until the replica contains everything committed while this node was off, for at most [`CATCH_UP_WITHIN`]. After an
    /// error, this node must not act on its replica yet.
    async fn catch_up(&self) -> Result<(), IntentError> {
        let heard = async {
            while self.consensus.linearize(CATCH_UP_WITHIN).await.is_err() {
                tokio::time::sleep(CATCH_UP_AGAIN).await;
            }
        };
        if tokio::time::timeout(CATCH_UP_WITHIN, heard).await.is_ok() {
            if let Some(notes) = &self.notes {
                notes.set_current();
                notes.until_reported().await.map_err(|error| IntentError::Unreadable(error.to_string()))?;
            }
            return Ok(());
        }
        let (applied, led) = (self.consensus.applied().borrow().index, self.consensus.status().borrow().is_led);
        if self.copy_check.as_ref().is_some_and(|copy_check| !copy_check.may_act(applied, led)) {
            return Err(IntentError::NotReady);
        }
        tracing::warn!("no quorum since the start: this node acts on its own copy of the state");
        Ok(())
    }
}

/// A guest that a shutdown of the cluster has stopped is off until that is over. Then it starts, whatever its restart policy is.
fn with_shutdown(mut desired: DesiredVm, shutdown: Option<&Shutdown>) -> DesiredVm {
    let Some((shutdown, seconds)) = shutdown.and_then(|of| Some((of, *of.stopping.get(&desired.vm.id)?))) else {
        return desired;
    };
    desired.overridden_at = desired.overridden_at.max(Some(shutdown.at));
    if !shutdown.is_over {
        (desired.vm.desired, desired.vm.grace) = (Desired::Stopped, Some(seconds));
    }
    desired
}

async fn pass_on(
    mut applied: watch::Receiver<Applied>,
    mut overrides: watch::Receiver<u64>,
    mut shutdown: Shutdowns,
    sender: watch::Sender<u64>,
) {
    loop {
        let index = applied.borrow_and_update().index;
        let moved = sender.send(index).is_ok()
            && tokio::select! {
                moved = applied.changed() => moved.is_ok(),
                moved = overrides.changed() => moved.is_ok(),
                Ok(()) = shutdown.changed() => true,
            };
        if !moved {
            return;
        }
    }
}

#[async_trait]
impl Intent for ReplicaIntent {
    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.clone()
    }

    fn is_current(&self) -> bool {
        self.notes.as_ref().is_some_and(|notes| notes.is_current())
    }

    async fn desired_vms(&self) -> Result<Vec<Arc<DesiredVm>>, IntentError> {
        self.caught_up.get_or_try_init(|| self.catch_up()).await?;
        let (me, notes, is_current) = (self.me, self.notes.clone(), self.is_current());
        let read = self.consensus.read(move |view| {
            if view.cluster()?.is_none() {
                return Ok(None);
            }
            let mut vms = view.vms_on(me)?;
            let mut due = Vec::new();
            if let Some(notes) = notes {
                for record in std::mem::take(&mut vms) {
                    due.extend(notes.due(view, &record, is_current)?);
                    vms.extend(notes.as_here(view, record)?);
                }
            }
            let mut images = BTreeMap::new();
            for image in vms.iter().flat_map(|vm| iter::once(&vm.spec.image).chain(vm.spec.hardware.cds())) {
                if let Entry::Vacant(unread) = images.entry((image.template.clone(), image.version)) {
                    unread.insert(view.template_version(&image.template, image.version)?);
                }
            }
            let host = view.node(me)?.map(|node| node.host).unwrap_or_default();
            let desired = vms.into_iter().map(|vm| {
                let of = |image: &ImageRef| images.get(&(image.template.clone(), image.version)).cloned().flatten();
                let (image, cd) = (of(&vm.spec.image), vm.spec.hardware.cd.as_ref().and_then(of));
                let drivers_cd = vm.spec.hardware.drivers_cd.as_ref().and_then(of);
                let devices = host.devices_of(&vm.spec).map(|(name, source)| (name.clone(), source.clone())).collect();
                DesiredVm { vm, image, cd, drivers_cd, devices, overridden_at: None }
            });
            Ok(Some((desired.collect::<Vec<_>>(), due)))
        });
        let read = read.await.map_err(|error| IntentError::Unreadable(error.to_string()))?;
        let (desired, due) = read.ok_or(IntentError::NotReady)?;
        if let Some(notes) = &self.notes {
            futures::stream::iter(due).for_each_concurrent(NOTES_AT_ONCE, |note| notes.store(note)).await;
        }
        let shutdown = self.shutdown.borrow().clone();
        let here = |desired| with_shutdown(self.overrides.apply_to(desired), shutdown.as_ref());
        Ok(desired.into_iter().map(here).map(Arc::new).collect())
    }

    async fn seed(&self, vm: &Vm) -> Result<Option<Vec<u8>>, IntentError> {
        if let Some(answers) = answer_file(vm) {
            return Ok(Some(seed::answers(answers)));
        }
        if !vm.spec.has_seed_disk() {
            return Ok(None);
        }
        let (vm, mtu) = (vm.clone(), self.mtu);
        let read = self.consensus.read(move |view| instance::describe(view, &vm, mtu));
        let instance = read.await.map_err(|error| IntentError::Unreadable(error.to_string()))?;
        Ok(instance.map(|instance| seed::image(&Documents::render(&instance))))
    }

    async fn awaited(&self, vm: &Vm, after_boot: bool) -> Result<Vec<VmName>, IntentError> {
        let Some(gossip) = &self.gossip else { return Ok(Vec::new()) };
        let names = vm.spec.start_after.clone();
        let mut first: Vec<Vm> =
            self.read(move |view| names.iter().filter_map(|name| view.vm_by_name(name).transpose()).collect()).await?;
        let (members, observations) = (gossip.members().borrow().clone(), gossip.observations().borrow().clone());
        let has_failed_over =
            vm.moves.failovers.last().is_some_and(|last| clock::now() < last.at.plus(START_AFTER_AT_MOST));
        first.retain(|other| {
            let is_alive = other.node == self.me || members.get(&other.node).is_some_and(|member| member.alive);
            let seen = observations.get(&other.node).and_then(|of| of.get(&VmObservation::key(other.id))?.parse().ok());
            let is_in_lan =
                || observations.get(&other.node).is_some_and(|of| of.get(&format!("{LAN}{}", other.id)).is_some());
            // A router or a NAS may never use its address in the cluster's network.
            let is_up = |seen: VmObservation| {
                seen.state == VmState::Running
                    && (!seen.seen_by.is_empty()
                        || (!other.spec.hardware.cluster_card && is_in_lan())
                        || seen.since.plus(START_AFTER_AT_MOST) < clock::now())
            };
            let should_run = other.phase == Phase::Live && other.desired == Desired::Running;
            let may_follow = has_failed_over && !other.spec.failover.is_manual();
            should_run && if is_alive { !seen.is_some_and(is_up) } else { after_boot || may_follow }
        });
        Ok(first.into_iter().map(|other| other.name).collect())
    }

    async fn memory_limit(&self) -> Result<Option<waifud_model::size::ByteSize>, IntentError> {
        let me = self.me;
        let node = self.read(move |view| view.node(me)).await?;
        Ok(node.filter(|node| node.host.overcommit.running_only).map(|node| node.capacity.memory))
    }

    async fn locate(&self, vm: VmId) -> Result<VmLocation, IntentError> {
        self.consensus.linearize(FATE_WITHIN).await.map_err(|error| match error {
            LinearizeError::NoQuorum { .. } => IntentError::NoQuorum,
            other => IntentError::Unreadable(other.to_string()),
        })?;
        let (me, notes) = (self.me, self.notes.clone());
        let location = self.read(move |view| {
            let is_unrecorded = || notes.map_or(Ok(None), |notes| notes.unrecorded(view, vm)).map(|vm| vm.is_some());
            Ok(match view.vm(vm)? {
                None if view.was_deleted(vm)? && !is_unrecorded()? => Some(VmLocation::Gone),
                None => None,
                Some(vm) if vm.node == me => Some(VmLocation::Here),
                Some(_) => Some(VmLocation::Elsewhere),
            })
        });
        let location = location.await?;
        if location.is_none() && self.kept.lock().insert(vm) {
            tracing::warn!(
                %vm,
                "the cluster does not know this VM, and no user has deleted it: its disks are kept, and its guest is \
                 left alone; `waifuctl doctor` lists such disks"
            );
        }
        Ok(location.unwrap_or(VmLocation::Elsewhere))
    }

    async fn was_removed(&self, vm: VmId, disk: &DataVolume) -> Result<bool, IntentError> {
        let DataVolume { name, born, .. } = disk.clone();
        self.read(move |view| view.was_disk_removed(vm, &name, born)).await
    }

    async fn was_used(&self, vm: VmId, disk: Option<&DataVolume>) -> Result<bool, IntentError> {
        let name = disk.map(|disk| disk.name.clone());
        self.read(move |view| view.was_disk_used(vm, name.as_ref())).await
    }
}

/// Publishes observed VM states to the other nodes.
#[derive(Debug)]
pub(crate) struct GossipObservations(pub Gossip);

impl Observations for GossipObservations {
    fn publish(&self, vm: VmId, seen: VmObservation) {
        if let Err(error) = self.0.publish(VmObservation::key(vm), seen.to_string()) {
            tracing::warn!(%vm, %error, "could not publish a VM's state to other nodes");
        }
    }

    fn withdraw(&self, vm: VmId) {
        self.0.withdraw(&VmObservation::key(vm));
    }

    fn publish_replica(&self, vm: VmId, at: Option<Timestamp>) {
        let Some(Timestamp(at)) = at else { return self.0.withdraw(&Replica::key(vm)) };
        if let Err(error) = self.0.publish(Replica::key(vm), at.to_string()) {
            tracing::warn!(%vm, %error, "could not publish a replica's age to other nodes");
        }
    }

    fn publish_silenced(&self, vm: VmId, is_silenced: bool) {
        let key = format!("{SILENCED}{vm}");
        if !is_silenced {
            self.0.withdraw(&key);
        } else if let Err(error) = self.0.publish(key, "1") {
            tracing::warn!(%vm, %error, "could not publish that a guest is cut off");
        }
    }
}

/// Gives the web crate reconcile's status of VMs, and accepts power commands without quorum. Empty until reconcile runs: a machine that has
/// just joined serves its API before it knows its subnet.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeReconciler(Arc<OnceLock<(Arc<Reconciler>, Arc<Overrides>)>>);

impl NodeReconciler {
    pub(crate) fn attach(&self, reconciler: Arc<Reconciler>, overrides: Arc<Overrides>) {
        if self.0.set((reconciler, overrides)).is_err() {
            tracing::error!("reconcile was started twice");
        }
    }
}

#[async_trait]
impl ports::Reconciler for NodeReconciler {
    fn details(&self, vm: VmId) -> Option<OwnerDetails> {
        let (reconciler, overrides) = self.0.get()?;
        Some(known(reconciler.status(vm)?, overrides.of(vm)))
    }

    async fn power(&self, vm: &Vm, desired: Desired, grace: Option<u32>) -> Result<(), PowerError> {
        let (_, overrides) = self.0.get().ok_or(PowerError::NotReady)?;
        overrides.fits(vm, desired)?;
        let grace = grace.filter(|_| desired == Desired::Stopped);
        let request = Override::new(vm, desired, grace, clock::now());
        overrides.give(vm.id, request).await.map_err(|error| PowerError::NotKept(Box::new(error)))?;
        tracing::warn!(vm = %vm.id, name = %vm.name, ?desired, "accepted a power command without quorum");
        Ok(())
    }
}

fn known(status: VmStatus, request: Option<Override>) -> OwnerDetails {
    let held = status.held();
    let changes = status.pending.into_iter().map(|pending| PendingChange {
        field: pending.field,
        now: pending.now,
        wanted: pending.wanted,
        why: pending.why,
    });
    OwnerDetails {
        last_error: status.failure.map(|failure| LastError {
            message: failure.error,
            at: Some(Time(failure.since)),
            attempts: Some(failure.attempts),
            next_try: Some(Time(failure.next_try)),
        }),
        changes: changes.collect(),
        doing: status.doing.map(|step| step.to_string()),
        held: held.or_else(|| request.map(|request| held_by(&request))),
        restarts: status.restarts,
        has_started: status.has_started,
    }
}

fn held_by(request: &Override) -> String {
    let done = match request.desired {
        Desired::Running => "started",
        Desired::Stopped => "stopped",
        Desired::Paused => "paused",
    };
    format!(
        "its node was asked for it to be {done} while the cluster had no quorum, and tells the cluster when it has one"
    )
}
