//! Plans the steps for one VM. Pure: the inputs are the desired and the observed state, the output is a list of steps; there is
//! no clock and no I/O. Every step can be repeated, and only the first step of a plan may rely on the observed state: after the
//! last step the task observes again.
//!
//! ```text
//!   desired: running   EnsureImage ─ EnsureRoot ─ EnsureDisk… ─ ReserveAddress ─ DefineDomain ─ Start ──► running
//!                      running with differences: Adjust…, or they wait for the next start
//!            shared    … DefineDomain ─ Fence ─ Start (paused) ─ Resume (registers first)
//!            reboot    what the next start needs ─ Shutdown ─ (grace) ─ ForceStop ─ as above
//!            recreate  the same with a new root disk ─ ForceStop ─ SaveReplaced ─ as above ─ RemoveOldRoots
//!            paused    as running, but started paused, or Suspend ────────────────────────────────────► paused
//!            stopped   Shutdown ─ (grace) ─ ForceStop ────────────────────────────────────────────────► stopped
//!            deleting  ForceStop ─ RemoveVolumes ─ ReleaseAddress ─ Undefine ─ ConfirmGone ───────────► gone
//!            release   Shutdown ─ (grace) ─ ForceStop ─ HandOver ─ as deleting ───────────────────────► gone
//! ```
//!
//! A stop or a reboot that names no grace period has no `ForceStop`: the guest is asked until it has shut down.
//!
//! A domain is redefined before every start, which undoes changes by other tools before they take effect.

pub(super) mod claim;
mod devices;
mod differences;
pub(super) mod ending;
mod migration;
mod obstacle;
mod prepare;
mod remove;
mod run;
mod step;
mod stop;

pub(in crate::reconcile) use devices::SeenDevices;
pub use differences::{Difference, Pending, Way, differences};
pub use migration::{MoveAttempt, MoveStep, TargetGuest, plan_move};
pub use obstacle::Obstacle;
pub(in crate::reconcile) use step::missing_disk;
pub use step::{Adjust, Hold, Step};

use remove::{delete, remove};
use run::keep_running;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};
use stop::keep_stopped;
use waifud_hypervisor::{Domain, DomainState, OffReason};
use waifud_model::{
    ids::Generation,
    name::VmName,
    observed::{VmState, Waits},
    size::ByteSize,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};
use waifud_storage::volumes::{DataVolume, Disks};

/// What exists of a VM on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observed {
    pub domain: Option<Domain>,
    /// The values of `disk_life` whose root disks exist here.
    pub roots: BTreeSet<u32>,
    /// The data disks that exist here, with their paths.
    pub disks: BTreeMap<DataVolume, PathBuf>,
    /// The disks that the domain's definition or the node's records name. A disk is created before either names it, so one that
    /// does not exist here is missing.
    pub named: Disks,
    /// Whether the image that its root disk is based on is here. True if the disk has no base image.
    pub image: bool,
    /// The path of the image for its CD drive, if it needs one and the image is here.
    pub cd: Option<PathBuf>,
    pub reserved: bool,
    /// Why its storage does not let it run.
    pub obstacle: Option<Obstacle>,
    /// Its disks outside the pools, which must not grow.
    pub user_disks: BTreeSet<PathBuf>,
    pub devices: SeenDevices,
    /// Whether it has a disk in a shared pool.
    pub has_shared: bool,
    /// Whether its guest is paused by a disk error, although its NFS server takes other writes.
    pub has_dropped_locks: bool,
    /// Whether a guest that starts now gets KVM.
    pub has_kvm: bool,
}

impl Observed {
    /// True if the VM has no domain and no disks here. A reservation may remain: it does no harm.
    pub fn is_nothing(&self) -> bool {
        self.domain.is_none() && !self.has_volumes()
    }

    fn has_volumes(&self) -> bool {
        !self.roots.is_empty() || !self.disks.is_empty()
    }
}

/// Recent actions and events that the current state does not show. Losing them costs a little time, never correctness.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recent {
    /// How long ago the guest was first and last asked to shut down.
    pub asked: Option<(Duration, Duration)>,
    /// How long ago its present stop began, even if it could not be asked since. The grace period runs from there.
    pub stopping: Option<Duration>,
    /// The memory that the running guest was started with, unless another size was requested since.
    pub boot_memory: Option<ByteSize>,
    /// The remaining delay before a guest that died is started again.
    pub restart_in: Duration,
    /// How long ago a paused guest was last resumed.
    pub resumed: Option<Duration>,
    /// The live changes that were tried for this generation, with their outcomes.
    pub adjusted: BTreeMap<Adjust, Attempt>,
    /// The generation for which we reported that the guest shut itself down, or was not started with its host.
    pub reported_stopped: Option<Generation>,
    /// We reported that nothing of the VM is left.
    pub reported_gone: bool,
    /// When the desired power state was overridden on this node without the cluster. The override has the same generation as the
    /// record, but a guest started before it does not satisfy it.
    pub overridden_at: Option<Timestamp>,
    /// The record is known to be the newest, whatever generation the domain has.
    pub is_current: bool,
}

/// The outcome of a live change to a running guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    /// The guest refused it, for this reason. It is not tried again before the next start or the next generation.
    Refused(String),
    Requested(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuestTimeouts {
    /// How long a guest usually takes to shut down at most. Work that needs it off then forces it off.
    pub grace: Duration,
    /// How often the shutdown request is repeated: a guest that is still booting ignores it.
    pub ask_again: Duration,
    /// How long a guest may take for a live change, such as returning memory or releasing a disk, before it is requested again.
    pub adjust_again: Duration,
    /// How often a guest that was paused by a disk error is resumed, to retry the write.
    pub resume_again: Duration,
}

impl Default for GuestTimeouts {
    fn default() -> Self {
        Self {
            grace: Duration::from_secs(60),
            ask_again: Duration::from_secs(10),
            adjust_again: Duration::from_secs(60),
            resume_again: Duration::from_secs(30),
        }
    }
}

impl GuestTimeouts {
    /// How long this guest may take to shut down before it is forced off. None if it is never forced off.
    pub(in crate::reconcile) fn grace_of(&self, vm: &Vm, domain: &Domain) -> Option<Duration> {
        let named = vm.grace.map(|seconds| Duration::from_secs(seconds.into()));
        // The record keeps the grace period of a reboot that is over, which must not hurry later work.
        let is_requested = !vm.is_released() && (vm.desired == Desired::Stopped || domain.booted.reboots < vm.reboots);
        // A move that a person has begun is undone instead. A node that is being emptied cannot keep the VM.
        let is_evacuated = vm.power() != vm.desired && vm.moves.current.as_ref().is_some_and(|of| of.by.is_none());
        if is_requested && named.is_some() {
            named
        } else if vm.is_released() || is_evacuated || domain.booted.disk_life < vm.disk_life {
            named.max(Some(self.grace))
        } else {
            None
        }
    }
}

/// The steps for a VM, and the state to show until they are done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The steps, in order. Empty if the VM is as desired, or if it has to wait.
    pub steps: Vec<Step>,
    pub state: VmState,
    pub hold: Option<Hold>,
    /// The changes that the running guest has not applied.
    pub pending: Vec<Pending>,
}

impl Plan {
    const fn rest(state: VmState) -> Self {
        Self { steps: Vec::new(), state, hold: None, pending: Vec::new() }
    }

    fn hold(state: VmState, hold: Hold) -> Self {
        Self { hold: Some(hold), ..Self::rest(state) }
    }

    fn act(state: VmState, steps: Vec<Step>) -> Self {
        Self { steps, ..Self::rest(state) }
    }

    /// For a guest that waits for these VMs.
    pub(in crate::reconcile) fn after(awaited: Vec<VmName>) -> Self {
        Self::hold(VmState::Pending, Hold::After(awaited.into_iter().collect()))
    }

    pub(in crate::reconcile) fn starts_guest(&self, seen: &Observed) -> bool {
        self.steps.contains(&Step::Start) && !seen.domain.as_ref().is_some_and(|domain| domain.state.is_active())
    }

    /// True if the guest is being stopped: it is asked to shut down, or has some time left to do so.
    #[must_use]
    pub fn is_stop(&self) -> bool {
        self.steps.contains(&Step::Shutdown)
            || matches!(self.hold, Some(Hold::Asked(_) | Hold::StillOn(_) | Hold::Job(_)))
    }

    /// The kinds of pending changes, in the short form that is sent to the other nodes.
    pub fn waits(&self) -> Waits {
        self.pending.iter().map(|pending| pending.waiting).collect()
    }
}

/// Plans the steps for a VM. `desired` is none only if the cluster has confirmed that the VM is deleted.
pub fn plan(desired: Option<&Vm>, seen: &Observed, recent: &Recent, timeouts: &GuestTimeouts) -> Plan {
    let Some(vm) = desired else { return remove(seen, false) };
    if vm.phase == Phase::Deleting {
        return if recent.reported_gone && seen.is_nothing() && !seen.reserved {
            Plan::hold(VmState::Deleting, Hold::Reported)
        } else {
            delete(vm, seen, recent, timeouts)
        };
    }
    if let Some(Domain { defined: Some(domain), state, .. }) = seen.domain
        && domain > vm.generation
        && !recent.is_current
    {
        // A stale record never overwrites a newer decision.
        return Plan::hold(word(state), Hold::Behind { domain });
    }
    let plan = match vm.power() {
        Desired::Running | Desired::Paused => keep_running(vm, seen, recent, timeouts),
        Desired::Stopped => keep_stopped(vm, seen, recent, timeouts),
    };
    let plan = devices::restrict(plan, seen);
    let may_force = seen.domain.as_ref().is_some_and(|domain| timeouts.grace_of(vm, domain).is_some());
    let plan = obstacle::restrict(plan, seen, vm.power() == Desired::Stopped, may_force);
    fence(migration::restrict(plan, vm, seen), vm, seen)
}

/// In a shared pool, all earlier guests are shut out first. The new one starts paused, and a resume registers it, so that the next
/// failover can shut it out in turn. Ceph's locks would not do: their holder hands them over to any client that asks.
fn fence(mut plan: Plan, vm: &Vm, seen: &Observed) -> Plan {
    if seen.has_shared && plan.starts_guest(seen) {
        plan.steps.retain(|step| *step != Step::Start);
        plan.steps.extend([Step::Fence, Step::Start]);
        if vm.desired != Desired::Paused {
            plan.steps.push(Step::Resume);
        }
    }
    plan
}

/// True if the guest has to be stopped and started again, for a reboot or for a new root disk. A paused guest is rebooted only
/// when it is resumed, because pausing is meant to preserve its memory.
pub(in crate::reconcile) fn needs_restart(vm: &Vm, domain: &Domain) -> bool {
    domain.booted.disk_life < vm.disk_life || (vm.desired == Desired::Running && domain.booted.reboots < vm.reboots)
}

/// The state to show for a domain on which no work is done.
const fn word(state: DomainState) -> VmState {
    match state {
        DomainState::Running => VmState::Running,
        DomainState::Paused(_) => VmState::Paused,
        DomainState::ShuttingDown => VmState::Stopping,
        DomainState::Off(OffReason::Crashed) => VmState::Crashed,
        DomainState::Off(_) => VmState::Stopped,
    }
}

#[cfg(test)]
mod tests;
