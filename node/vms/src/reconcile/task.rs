//! The task of one VM: observe, plan, execute the steps, observe again; then wait until something may have changed. It ends when the
//! VM is no longer assigned to this node and nothing is left of it here.

mod claim;
mod ending;
mod start;

use super::{
    execute::Executor,
    history::VmHistory,
    plan::{Observed, Plan, Recent, Step, ending::move_of, needs_restart, plan},
    ports::{DesiredVm, Intent, IntentError, VmLocation},
    reports::{Power, Reports},
    settings::Settings,
    status::{Guest, Statuses},
    step_error::StepError,
    step_limits::StepLimits,
};
use crate::jobs::queue::Work;
use ending::Sending;
use std::{ops::ControlFlow, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use waifud_common::{causes::chain, retry::backoff};
use waifud_hypervisor::{Accel, DomainState, HypervisorError, OffReason};
use waifud_model::{
    command::VmReport,
    event::EventKind,
    ids::{Generation, VmId},
    observed::VmState,
    vm::Desired,
};

/// How long a guest waits for those that start before it.
pub const START_AFTER_AT_MOST: Duration = Duration::from_mins(5);

/// What the replica says about a VM on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    /// The VM is assigned to this node.
    Present(Arc<DesiredVm>),
    /// The replica does not assign the VM to this node. Before anything is removed, the cluster is asked.
    Absent,
    /// The replica has not been read for this VM yet. Only what a move or a failover has left is seen to.
    Unread,
}

impl Target {
    fn desired(&self) -> Option<&DesiredVm> {
        match self {
            Self::Present(desired) => Some(desired),
            Self::Absent | Self::Unread => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) executor: Executor,
    pub(super) intent: Arc<dyn Intent>,
    pub(super) reports: Arc<Reports>,
    pub(super) statuses: Statuses,
    pub(super) settings: Settings,
    /// Limits how many VMs are changed at once.
    pub(super) step_limits: StepLimits,
}

#[derive(Debug, Default)]
pub(super) struct Notifier {
    /// The VM may have changed. This wakes only a task that is idle, not one that waits for a retry, because the failing step itself
    /// may cause these notifications.
    pub(super) check: Notify,
    pub(super) retry: Notify,
}

pub(super) struct Task {
    id: VmId,
    shared: Arc<Shared>,
    target: watch::Receiver<Target>,
    notifier: Arc<Notifier>,
    history: VmHistory,
    failures: u32,
    /// Since when its guest should start, if it has a start order.
    waits_since: Option<Instant>,
    /// The target and the steps of the last pass, if all succeeded. If the next plan for the same target has the same
    /// steps, they had no effect.
    taken: Option<(Target, Vec<Step>)>,
    /// How often jobs had changed the disks at the last pass.
    changes_seen: u64,
    sending: Option<Sending>,
    /// When a domain that is being imported was last asked to shut down.
    asked_domain: Option<Instant>,
    is_paused_for_room: bool,
}

enum Wait {
    No,
    /// Wait for any change, or for this time.
    Rest(Duration),
    /// After a failure: wait for this time, a new target, or a request to retry now.
    Retry(Duration),
}

impl Task {
    pub(super) fn new(id: VmId, shared: Arc<Shared>, target: watch::Receiver<Target>, notifier: Arc<Notifier>) -> Self {
        Self {
            id,
            shared,
            target,
            notifier,
            history: VmHistory::default(),
            failures: 0,
            waits_since: None,
            changes_seen: 0,
            sending: None,
            asked_domain: None,
            is_paused_for_room: false,
            taken: None,
        }
    }

    /// Runs until the VM is not assigned to this node and nothing of it is left here.
    pub(super) async fn run(mut self) -> VmId {
        // Boxed, so that a task at rest does not keep the memory of a pass.
        while let ControlFlow::Continue(wait) = Box::pin(self.pass()).await {
            let open = match wait {
                Wait::No => continue,
                Wait::Rest(time) => tokio::select! {
                    biased;
                    changed = self.target.changed() => changed.is_ok(),
                    () = self.notifier.retry.notified() => true,
                    () = self.notifier.check.notified() => true,
                    () = tokio::time::sleep(time) => true,
                },
                Wait::Retry(time) => tokio::select! {
                    biased;
                    changed = self.target.changed() => { self.failures = 0; changed.is_ok() }
                    () = self.notifier.retry.notified() => true,
                    () = tokio::time::sleep(time) => true,
                },
            };
            if !open {
                return self.id;
            }
        }
        self.shared.statuses.withdraw(self.id);
        self.sent().await;
        self.id
    }

    /// Observes the VM once and executes the resulting plan. Breaks when the task can end.
    async fn pass(&mut self) -> ControlFlow<(), Wait> {
        let target = self.target.borrow_and_update().clone();
        let desired = target.desired();
        if let Some(desired) = desired
            && self.shared.statuses.get(self.id).is_none()
        {
            // This shows the other nodes that the owner knows the VM.
            self.shared.statuses.record_state(self.id, VmState::Pending, Some(desired.vm.generation));
        }
        let vm = desired.map(|desired| &desired.vm);
        if target != Target::Unread {
            self.shared.executor.jobs.follow_record(self.id, vm);
        }
        // A copy that ends after this may leave a note, which must be cleared up before the next copy begins.
        let was_sending = self.is_sending();
        if let Some(wait) = self.end_first(vm).await {
            return ControlFlow::Continue(wait);
        }
        if target == Target::Unread {
            return ControlFlow::Break(());
        }
        let queue = self.shared.executor.jobs.queue(self.id);
        let _place = queue.start(Work::Pass).await;
        // A job may have undone the steps of the last pass, so that they are needed again.
        if std::mem::replace(&mut self.changes_seen, queue.changes()) != self.changes_seen {
            self.taken = None;
        }
        if let Some(id) = move_of(vm)
            && !was_sending
        {
            self.send(id);
        }
        let claim::Claimed { obstacle, user_disks, has_shared } = self.claim(desired).await;
        let has_kvm = *self.shared.executor.domain_defaults.accel.borrow() == Accel::Kvm;
        let seen = match self.in_time(self.shared.executor.observe(self.id, desired)).await {
            Ok(seen) => Observed { obstacle, user_disks, has_shared, has_kvm, ..seen },
            Err(error) => return self.failed(None, &error, desired),
        };
        match desired {
            None if seen.is_nothing() => return ControlFlow::Break(()),
            None => match self.shared.intent.locate(self.id).await {
                Ok(VmLocation::Gone) => {}
                Ok(VmLocation::Elsewhere | VmLocation::Here) => {
                    tracing::debug!(vm = %self.id, "left alone: neither deleted nor assigned to this node");
                    return self.rest();
                }
                Err(IntentError::NotReady | IntentError::NoQuorum) => return self.rest(),
                Err(error) => return self.failed(None, &error.into(), None),
            },
            Some(DesiredVm { vm, .. }) => {
                let now = Instant::now();
                if let Some(event) = self.history.observe(vm, seen.domain.as_ref(), &self.shared.settings, now) {
                    self.report(desired, event.kind, event.detail, false);
                }
            }
        }
        let overridden_at = desired.and_then(|desired| desired.overridden_at);
        let is_current = self.shared.intent.is_current();
        let recent = Recent { overridden_at, is_current, ..self.history.recent(&self.shared.settings, Instant::now()) };
        let plan = plan(desired.map(|desired| &desired.vm), &seen, &recent, &self.shared.settings.timeouts);
        let plan = match self.in_start_order(plan, desired, &seen).await {
            Ok(plan) => plan,
            Err(error) => return self.failed(None, &error.into(), desired),
        };
        self.show(desired, &seen, &plan);
        self.history.record_plan(&plan, Instant::now());
        if plan.steps.is_empty() {
            self.succeeded();
            return self.rest_until(plan.hold.as_ref().and_then(super::plan::Hold::look_again));
        }
        if (move_of(vm).is_some() || plan.steps.iter().any(Step::needs_disks)) && queue.interrupt().await {
            return ControlFlow::Continue(Wait::No);
        }
        if self.taken.as_ref().is_some_and(|(before, steps)| *before == target && *steps == plan.steps) {
            return self.failed(plan.steps.first().cloned(), &StepError::NoEffect, desired);
        }
        for step in &plan.steps {
            match self.execute(step, desired, &seen).await {
                Ok(true) => {}
                // The target has changed, so the rest of this plan may be wrong.
                Ok(false) => return ControlFlow::Continue(Wait::No),
                Err(error) => return self.failed(Some(step.clone()), &error, desired),
            }
        }
        self.shared.statuses.doing(self.id, None);
        self.taken = Some((target, plan.steps));
        ControlFlow::Continue(Wait::No)
    }

    /// Holds a start back while the VMs that come first are starting.
    async fn in_start_order(
        &mut self,
        plan: Plan,
        desired: Option<&DesiredVm>,
        seen: &Observed,
    ) -> Result<Plan, IntentError> {
        let Some(DesiredVm { vm, .. }) =
            desired.filter(|desired| !desired.vm.spec.start_after.is_empty() && plan.starts_guest(seen))
        else {
            self.waits_since = None;
            return Ok(plan);
        };
        if self.waits_since.get_or_insert_with(Instant::now).elapsed() >= START_AFTER_AT_MOST {
            return Ok(plan);
        }
        let after_boot = seen.domain.as_ref().is_some_and(|domain| {
            domain.state == DomainState::Off(OffReason::Unknown) && domain.started == Some(vm.generation)
        });
        let awaited = self.shared.intent.awaited(vm, after_boot).await?;
        Ok(if awaited.is_empty() { plan } else { Plan::after(awaited) })
    }

    /// Executes a step. Returns false if it was abandoned because the target changed.
    async fn execute(&mut self, step: &Step, desired: Option<&DesiredVm>, seen: &Observed) -> Result<bool, StepError> {
        if self.target.has_changed().unwrap_or(true) {
            return Ok(false);
        }
        let shared = Arc::clone(&self.shared);
        shared.statuses.doing(self.id, Some(step.clone()));
        if let (Step::EnsureRoot, Some(desired)) = (step, desired) {
            shared.statuses.fetched(self.id);
            let Some(imported) = self.unless_changed(shared.executor.import(desired, seen)).await else {
                return Ok(false);
            };
            imported?;
        }
        match step {
            Step::ReportShutDown => self.report(desired, EventKind::Stopped, None, true),
            Step::ReportLostLocks => {
                let why = "its guest is ended, because the NFS server has dropped its locks while it could not hear this host";
                shared.executor.jobs.report(self.id, why.to_owned());
            }
            Step::ReportNotStarted => self.not_started(desired),
            Step::ConfirmGone => {
                let generation = desired.map_or(Generation::FIRST, |desired| desired.vm.generation);
                shared.reports.gone(self.id, generation);
            }
            // A download may take long, but does not count towards the limit: it needs nothing that the other steps compete for.
            // Nor does a copy of disks.
            Step::EnsureImage | Step::EnsureCd | Step::HandOver => {
                let fetch = shared.executor.execute(step, self.id, desired, seen, &*shared.intent);
                let Some(fetched) = self.unless_changed(fetch).await else { return Ok(false) };
                fetched?;
            }
            _ => {
                let turn = shared.step_limits.acquire(step, desired.map(|desired| &desired.vm), seen);
                // A waiting step is abandoned, so that a guest that must now be off is not started first.
                let Some(turn) = self.unless_changed(turn).await else { return Ok(false) };
                let work = shared.executor.execute(step, self.id, desired, seen, &*shared.intent);
                let taken = match (step, desired) {
                    (Step::Start, Some(desired)) => self.start(&desired.vm, turn, work).await,
                    _ => Some(self.in_time(work).await),
                };
                let Some(taken) = taken else { return Ok(false) };
                if let (Step::Adjust(adjust), Err(StepError::Hypervisor(HypervisorError::NotLive { why, .. }))) =
                    (step, &taken)
                {
                    // This is not a failure: the change waits for the next start.
                    self.history.refused(*adjust, why.to_string());
                    return Ok(true);
                }
                taken?;
            }
        }
        self.history.record_step(step, desired.map(|desired| &desired.vm), Instant::now());
        Ok(true)
    }

    /// Waits for `work`, but gives it up when the target changes.
    async fn unless_changed<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.target.changed() => {
                self.target.mark_changed();
                None
            }
            done = work => Some(done),
        }
    }

    /// Applies the timeout of a step. Every step can be interrupted at any moment: the next pass observes how far it got.
    async fn in_time<T>(&self, work: impl Future<Output = Result<T, StepError>>) -> Result<T, StepError> {
        let within = self.shared.settings.step_within;
        tokio::time::timeout(within, work).await.unwrap_or(Err(StepError::TooLong(within)))
    }

    /// Makes "stopped" the desired state of a VM that is not started with its host, so that it stays off until a user starts it.
    fn not_started(&self, desired: Option<&DesiredVm>) {
        if let Some(DesiredVm { vm, .. }) = desired {
            self.shared.reports.power(Power { vm: self.id, desired: Desired::Stopped, expect: vm.generation });
        }
    }

    fn report(&self, desired: Option<&DesiredVm>, kind: EventKind, detail: Option<String>, by_guest: bool) {
        if let Some(DesiredVm { vm, .. }) = desired {
            self.shared.reports.event(VmReport { vm: self.id, kind, generation: vm.generation, by_guest, detail });
        }
    }

    fn show(&self, desired: Option<&DesiredVm>, seen: &Observed, plan: &Plan) {
        let statuses = &self.shared.statuses;
        let domain = seen.domain.as_ref();
        let done_in = domain.and_then(|domain| domain.cloud_init_done);
        let cloud_init_done = desired.is_some_and(|desired| done_in == Some(desired.vm.instance));
        let since = domain.and_then(|domain| domain.since);
        let guest = Guest { started: since, cloud_init_done, waits: plan.waits(), lacks_memory: false };
        let needs_restart =
            |desired: &DesiredVm| domain.is_some_and(|seen| seen.state.is_active() && needs_restart(&desired.vm, seen));
        let is_behind = (seen.obstacle.is_some() && plan.hold.is_some()) || desired.is_some_and(needs_restart);
        let generation = if plan.state == VmState::Running && is_behind {
            // The guest runs, but a change is still outstanding, so it does not satisfy the record's generation.
            // A pass may have marked it with that generation, and left a live change to the next pass.
            let is_true =
                |started: &Generation| desired.is_none_or(|now| *started < now.vm.generation || needs_restart(now));
            domain.and_then(|domain| domain.started).filter(is_true)
        } else {
            // The status so far may have the record's generation, although the VM does not satisfy it yet.
            let is_new = statuses.get(self.id).is_some_and(|status| status.observation.state == VmState::Pending);
            let earlier = if is_new {
                desired.map(|desired| Generation(desired.vm.generation.0.saturating_sub(1)))
            } else {
                None
            };
            generation_of(desired, plan).or(earlier)
        };
        statuses.record_guest(self.id, plan.state, generation, guest);
        let died = if plan.state == VmState::Crashed { domain.and_then(|domain| domain.died.clone()) } else { None };
        statuses.hold(self.id, plan, self.history.restarts(), died);
    }

    fn succeeded(&mut self) {
        self.failures = 0;
        self.taken = None;
        self.shared.statuses.clear_failure(self.id);
    }

    fn rest(&mut self) -> ControlFlow<(), Wait> {
        self.succeeded();
        self.rest_until(None)
    }

    fn rest_until(&self, look_again: Option<Duration>) -> ControlFlow<(), Wait> {
        let usual = self.shared.settings.look_again;
        ControlFlow::Continue(Wait::Rest(look_again.map_or(usual, |time| time.min(usual))))
    }

    fn failed(&mut self, step: Option<Step>, error: &StepError, desired: Option<&DesiredVm>) -> ControlFlow<(), Wait> {
        self.taken = None;
        self.failures = self.failures.saturating_add(1);
        let (first, most) = self.shared.settings.retry;
        let forced_off_in = self.history.forced_off_in(Instant::now());
        // A guest that cannot be asked to shut down is forced off as soon as its grace period is over.
        let wait = backoff(first, most, self.failures).min(forced_off_in.unwrap_or(Duration::MAX));
        let causes = chain(error);
        tracing::warn!(vm = %self.id, ?step, error = causes, attempts = self.failures, "retrying after an error");
        let statuses = &self.shared.statuses;
        if desired.is_none() {
            // The other nodes need no status of a VM that is not assigned to this node.
        } else if error.is_unresponsive() {
            statuses.record_state(self.id, VmState::Unknown, None);
        } else {
            let lacks_memory = matches!(error, StepError::NoMemory { .. });
            statuses.record_failed_unless_on(self.id, desired.map(|desired| desired.vm.generation), lacks_memory);
            // Reported once per problem. A silent hypervisor is a problem of the node, not of each VM.
            if self.failures == 1 {
                self.report(desired, EventKind::Failed, Some(causes.clone()), false);
            }
        }
        statuses.record_failure(self.id, step, causes, self.failures, wait);
        ControlFlow::Continue(Wait::Retry(wait))
    }
}

/// The generation to show: the record's if the VM satisfies it or is changing towards it, otherwise the previous one.
fn generation_of(desired: Option<&DesiredVm>, plan: &Plan) -> Option<Generation> {
    let settled = matches!(plan.state, VmState::Running | VmState::Paused | VmState::Stopped | VmState::Crashed);
    if plan.steps.is_empty() || !settled { desired.map(|desired| desired.vm.generation) } else { None }
}

/// True if a listing shows another state than the task last observed.
pub(super) fn is_news(statuses: &Statuses, id: VmId, state: Option<DomainState>) -> bool {
    let Some(status) = statuses.get(id) else { return true };
    let shown = status.observation.state;
    match state {
        Some(DomainState::Running) => shown != VmState::Running,
        Some(DomainState::Paused(_)) => shown != VmState::Paused,
        Some(DomainState::ShuttingDown) => shown != VmState::Stopping,
        Some(DomainState::Off(_)) => !matches!(shown, VmState::Stopped | VmState::Crashed),
        None => matches!(shown, VmState::Running | VmState::Paused | VmState::Stopping | VmState::Stopped),
    }
}
