//! What a VM's task remembers between two passes: when the guest was first asked to shut down, how often it died, which live
//! changes were requested or refused. Pure: time is an argument. A restart of waifud loses all of this, which costs only a
//! little time.

use super::{
    plan::{Adjust, Attempt, Plan, Recent, Step, needs_restart},
    settings::Settings,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use waifud_common::retry::backoff;
use waifud_hypervisor::{Domain, DomainState, OffReason};
use waifud_model::{
    event::EventKind,
    ids::Generation,
    size::ByteSize,
    vm::{Desired, RestartPolicy, Vm},
};

/// Something that happened to a guest between two passes, to be recorded as an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GuestEvent {
    pub(super) kind: EventKind,
    pub(super) detail: Option<String>,
}

/// Earlier actions and observations.
#[derive(Debug, Clone, Default)]
pub(super) struct VmHistory {
    /// The domain's state in the last pass; none before the first pass.
    seen: Option<Option<DomainState>>,
    /// When the guest was first and last asked to shut down.
    asked: Option<(Instant, Instant)>,
    /// When the present stop of the guest began.
    stopping: Option<Instant>,
    /// The grace period of the guest in the last pass.
    grace: Option<Duration>,
    /// The memory that the guest was started with, until another size is requested.
    boot_memory: Option<ByteSize>,
    up_since: Option<Instant>,
    died_at: Option<Instant>,
    restarts: u32,
    /// We forced the guest off or asked it to shut down, so its end is not a crash.
    ours: bool,
    resumed: Option<Instant>,
    /// The live changes that were tried, and the generation they belong to.
    adjusted: (Generation, BTreeMap<Adjust, Outcome>),
    reported_stopped: Option<Generation>,
    reported_gone: bool,
}

#[derive(Debug, Clone)]
enum Outcome {
    RequestedAt(Instant),
    Refused(String),
}

impl VmHistory {
    /// Records the observed domain, and returns what happened to it since the last pass.
    pub(super) fn observe(
        &mut self,
        vm: &Vm,
        domain: Option<&Domain>,
        settings: &Settings,
        now: Instant,
    ) -> Option<GuestEvent> {
        // Its guest has not run yet, so it has neither started nor can it crash.
        if domain.is_some_and(Domain::is_starting) {
            self.seen.get_or_insert(None);
            return None;
        }
        let state = domain.map(|domain| domain.state);
        let before = self.seen.replace(state);
        let served = domain.is_some_and(|domain| domain.started == Some(vm.generation));
        let needs_restart = domain.is_some_and(|domain| needs_restart(vm, domain));
        if self.adjusted.0 != vm.generation {
            self.adjusted = (vm.generation, BTreeMap::new());
        }
        match state {
            Some(DomainState::Off(reason)) => {
                self.asked = None;
                self.stopping = None;
                self.boot_memory = None;
                self.up_since = None;
                self.resumed = None;
                self.adjusted.1.clear();
                let ours = std::mem::take(&mut self.ours);
                let should_run = vm.power() != Desired::Stopped && !needs_restart;
                let died = should_run && served && is_death(reason, vm.spec.restart);
                if died {
                    self.died_at.get_or_insert(now);
                } else {
                    self.died_at = None;
                }
                let died_of = domain.and_then(|domain| domain.died.clone());
                match before {
                    Some(Some(before)) if before.is_active() => end_of(vm, reason, should_run && !ours, died_of),
                    // It happened while waifud was not running. Only a guest that is about to be started again is reported, so that it
                    // is reported once.
                    None if died && reason != OffReason::ShutDown && vm.spec.restart != RestartPolicy::Never => {
                        end_of(vm, reason, true, died_of)
                    }
                    _ => None,
                }
            }
            Some(_) => {
                self.died_at = None;
                let up_since = *self.up_since.get_or_insert(now);
                if now - up_since >= settings.stable_after {
                    self.restarts = 0;
                }
                let grace = domain.and_then(|domain| settings.timeouts.grace_of(vm, domain));
                // The time that a stop has waited without a grace period does not count towards one that is given later.
                if std::mem::replace(&mut self.grace, grace).is_none() && grace.is_some() {
                    self.stopping = None;
                    self.asked = self.asked.map(|(_, last)| (now, last));
                }
                let over = |(_, last): &(Instant, Instant)| now - *last >= settings.timeouts.grace;
                // A guest that has yet to restart is still being asked, and its grace period goes on.
                let stays_on = vm.power() != Desired::Stopped && !needs_restart;
                if stays_on && self.asked.as_ref().is_some_and(over) {
                    self.asked = None;
                    self.ours = false;
                }
                if stays_on && self.asked.is_none() {
                    self.stopping = None;
                }
                // If the disk still fails writes, a resumed guest runs only for a moment.
                self.resumed = self.resumed.filter(|at| now - *at < settings.timeouts.resume_again);
                // A guest that was running in the first pass was adopted, not started.
                let was_off = before.is_some_and(|before| before.is_none_or(|before| !before.is_active()));
                was_off.then_some(GuestEvent { kind: EventKind::Started, detail: None })
            }
            None => {
                *self = Self { seen: self.seen, reported_gone: self.reported_gone, ..Self::default() };
                None
            }
        }
    }

    /// The part of this history that the planner needs.
    pub(super) fn recent(&self, settings: &Settings, now: Instant) -> Recent {
        let waited = self.died_at.map(|died| now - died);
        Recent {
            asked: self.asked.map(|(first, last)| (now - first, now - last)),
            stopping: self.stopping.map(|began| now - began),
            boot_memory: self.boot_memory,
            restart_in: waited.map_or_else(Default::default, |waited| {
                backoff(settings.restart.0, settings.restart.1, self.restarts + 1).saturating_sub(waited)
            }),
            resumed: self.resumed.map(|at| now - at),
            adjusted: self.adjusted.1.iter().map(|(adjust, outcome)| (*adjust, outcome.since(now))).collect(),
            reported_stopped: self.reported_stopped,
            reported_gone: self.reported_gone,
            overridden_at: None,
            is_current: false,
        }
    }

    /// Records a plan before its steps are executed, so that the grace period of a stop runs even if they fail.
    pub(super) fn record_plan(&mut self, plan: &Plan, now: Instant) {
        if plan.is_stop() {
            self.stopping.get_or_insert(now);
        }
    }

    /// The remaining time until a guest that is being stopped is forced off; none if that time is over.
    pub(super) fn forced_off_in(&self, now: Instant) -> Option<Duration> {
        let left = self.grace?.saturating_sub(now - self.stopping?);
        (!left.is_zero()).then_some(left)
    }

    pub(super) fn record_step(&mut self, step: &Step, vm: Option<&Vm>, now: Instant) {
        match step {
            Step::Shutdown => {
                self.asked = Some((self.asked.map_or(now, |(first, _)| first), now));
                self.ours = true;
            }
            Step::ForceStop => self.ours = true,
            Step::Resume => self.resumed = Some(now),
            Step::Adjust(adjust) => self.record_adjustment(*adjust, Outcome::RequestedAt(now)),
            Step::Start => {
                if self.died_at.take().is_some() {
                    self.restarts += 1;
                }
                // If the guest is on, this step only recorded the generation.
                if !self.seen.flatten().is_some_and(DomainState::is_active) {
                    self.boot_memory = vm.map(|vm| vm.spec.memory);
                }
            }
            Step::ReportShutDown | Step::ReportNotStarted => self.reported_stopped = vm.map(|vm| vm.generation),
            Step::ConfirmGone => self.reported_gone = true,
            _ => {}
        }
    }

    /// A guest moves only without pending changes, so its old node has requested the memory of its record.
    pub(super) const fn arrived(&mut self, vm: &Vm) {
        self.boot_memory = Some(vm.spec.memory);
    }

    /// Records that the running guest refused a live change.
    pub(super) fn refused(&mut self, adjust: Adjust, why: String) {
        self.record_adjustment(adjust, Outcome::Refused(why));
    }

    fn record_adjustment(&mut self, adjust: Adjust, outcome: Outcome) {
        if matches!(adjust, Adjust::Memory(_)) {
            self.boot_memory = None;
        }
        self.adjusted.1.insert(adjust, outcome);
    }

    pub(super) const fn restarts(&self) -> u32 {
        self.restarts
    }
}

impl Outcome {
    fn since(&self, now: Instant) -> Attempt {
        match self {
            Self::RequestedAt(at) => Attempt::Requested(now - *at),
            Self::Refused(why) => Attempt::Refused(why.clone()),
        }
    }
}

/// A guest that shut itself down counts as dead only if its policy is to always run.
const fn is_death(reason: OffReason, policy: RestartPolicy) -> bool {
    match reason {
        OffReason::Crashed | OffReason::Destroyed | OffReason::Failed => true,
        OffReason::ShutDown => matches!(policy, RestartPolicy::Always),
        OffReason::Unknown | OffReason::Migrated | OffReason::Saved => false,
    }
}

/// `should_run`: the guest should have been running, and we did not stop it. `died_of`: the cause of death, if the
/// hypervisor knows it.
fn end_of(vm: &Vm, reason: OffReason, should_run: bool, died_of: Option<String>) -> Option<GuestEvent> {
    let event = |kind, detail: &str| Some(GuestEvent { kind, detail: Some(detail.to_owned()) });
    let died = |usual: &str| event(EventKind::Crashed, died_of.as_deref().unwrap_or(usual));
    match reason {
        // `Step::ReportShutDown` reports this, and thereby changes the desired state.
        OffReason::ShutDown if should_run && vm.spec.restart != RestartPolicy::Always => None,
        OffReason::ShutDown => Some(GuestEvent { kind: EventKind::Stopped, detail: None }),
        OffReason::Destroyed if !should_run => event(EventKind::Stopped, "its power was taken away"),
        OffReason::Destroyed => died("its power was taken away by something else"),
        OffReason::Crashed => died("its QEMU process ended, and the hypervisor does not know why"),
        OffReason::Failed => died("it could not go on"),
        OffReason::Unknown => event(EventKind::Stopped, "the hypervisor does not know why"),
        OffReason::Migrated if vm.moves.current.is_some() => None,
        OffReason::Migrated => event(EventKind::Stopped, "it was moved to another host by something else"),
        OffReason::Saved => event(EventKind::Stopped, "its memory was saved"),
    }
}
