//! The status of each VM of this node. Clients of this node get it in full, with errors and the time of the next try; the other nodes
//! get a small observation, published whenever it changes.

use super::{
    plan::{Hold, Pending, Plan, Step},
    ports::Observations,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Notify;
use waifud_common::clock::Clock;
use waifud_model::{
    ids::{Generation, VmId},
    observed::{SeenBy, SeenBySet, VmObservation, VmState, Waits},
    time::Timestamp,
};

/// Leases are dated in whole seconds.
const CLOCK_GRAIN: Duration = Duration::from_secs(1);
/// Guests are asked for their address every half minute. One that has not answered for this long counts as unreachable.
const ANSWERS_WITHIN: Duration = Duration::from_mins(2);
/// How long a guest may take from its start to its first packet. An emulated full distribution needs that long.
const BOOTS_WITHIN: Duration = Duration::from_mins(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VmStatus {
    /// The part that is sent to the other nodes.
    pub observation: VmObservation,
    pub doing: Option<Step>,
    /// Why a VM that is not as desired has to wait.
    pub hold: Option<Hold>,
    /// The current error, until a try succeeds.
    pub failure: Option<StepFailure>,
    /// The changes that the running guest has not applied.
    pub pending: Vec<Pending>,
    /// How often the guest died and was started again since it last ran well.
    pub restarts: u32,
    /// Why the guest died, while it is off for that reason.
    pub died: Option<String>,
    /// Whether its guest was ever started on this node.
    pub has_started: bool,
    last_seen: LastSeen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastSeen {
    /// Not seen in this run, which this node has watched since this time.
    None(Timestamp),
    Last(Timestamp),
}

impl LastSeen {
    /// True if the guest has been silent for too long.
    fn is_lost(self, now: Timestamp) -> bool {
        let (since, limit) = match self {
            Self::None(since) => (since, BOOTS_WITHIN),
            Self::Last(at) => (at, ANSWERS_WITHIN),
        };
        since.plus(limit) < now
    }
}

impl VmStatus {
    /// The status of a VM of which only the observation is known.
    pub const fn new(observation: VmObservation) -> Self {
        Self {
            observation,
            doing: None,
            hold: None,
            failure: None,
            pending: Vec::new(),
            restarts: 0,
            died: None,
            has_started: false,
            last_seen: LastSeen::None(observation.since),
        }
    }

    /// Explains to users why a VM that is not as desired has to wait.
    pub fn held(&self) -> Option<String> {
        let hold = self.hold.as_ref().filter(|hold| hold.is_worth_showing()).map(ToString::to_string);
        let unseen = self.observation.unseen.then(|| UNSEEN.to_owned());
        let reasons: Vec<_> = [self.died.clone(), hold, unseen].into_iter().flatten().collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

const UNSEEN: &str = "the guest does not answer at its address: it may still be booting or installing, have another address or MAC \
                      address in its own settings, or have crashed; see its console or screen (waifuctl console, waifuctl vnc)";

/// An error that is being retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepFailure {
    /// The error with all its causes, for users.
    pub error: String,
    /// The step that failed; none if the VM could not be observed.
    pub step: Option<Step>,
    pub attempts: u32,
    /// The time of the first of these failures.
    pub since: Timestamp,
    pub next_try: Timestamp,
}

/// What an observation of a guest shows besides its state.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Guest {
    pub(super) started: Option<Timestamp>,
    /// Whether cloud-init has finished in this life of the VM.
    pub(super) cloud_init_done: bool,
    /// The kinds of changes that it has not applied.
    pub(super) waits: Waits,
    pub(super) lacks_memory: bool,
}

#[derive(Debug)]
pub(super) struct Statuses {
    vms: Mutex<BTreeMap<VmId, VmStatus>>,
    observations: Arc<dyn Observations>,
    clock: Arc<dyn Clock>,
    /// Tells the guest probe that a VM's state has changed.
    pub(super) state_changed: Notify,
}

impl Statuses {
    pub(super) fn new(observations: Arc<dyn Observations>, clock: Arc<dyn Clock>) -> Self {
        Self { vms: Mutex::default(), observations, clock, state_changed: Notify::new() }
    }

    pub(super) fn get(&self, vm: VmId) -> Option<VmStatus> {
        self.vms.lock().get(&vm).cloned()
    }

    pub(super) fn all(&self) -> BTreeMap<VmId, VmStatus> {
        self.vms.lock().clone()
    }

    /// Records a VM's state. Without a generation the last one is kept: the VM does not satisfy the record yet.
    pub(super) fn record_state(&self, vm: VmId, state: VmState, generation: Option<Generation>) {
        self.record_guest(vm, state, generation, self.last_guest(vm));
    }

    /// The state and its cause are published together, so that no node takes a VM that waits for memory for a lost one.
    pub(super) fn record_failed_unless_on(&self, vm: VmId, generation: Option<Generation>, lacks_memory: bool) {
        if !matches!(self.get(vm).map(|status| status.observation.state), Some(VmState::Running | VmState::Paused)) {
            self.record_guest(vm, VmState::Failed, generation, Guest { lacks_memory, ..self.last_guest(vm) });
        }
    }

    fn last_guest(&self, vm: VmId) -> Guest {
        let Some(seen) = self.get(vm).map(|status| status.observation) else { return Guest::default() };
        Guest { cloud_init_done: seen.cloud_init_done, waits: seen.waits, ..Guest::default() }
    }

    /// Records a VM's state and what else an observation of its guest showed.
    pub(super) fn record_guest(&self, vm: VmId, state: VmState, generation: Option<Generation>, guest: Guest) {
        let Guest { started, cloud_init_done, waits, lacks_memory } = guest;
        let mut vms = self.vms.lock();
        let before = vms.get(&vm).map(|status| status.observation);
        let generation = generation.or(before.map(|seen| seen.generation)).unwrap_or_default();
        let since = match before {
            Some(seen) if seen.state == state => seen.since,
            _ => started.filter(|at| runs_since(*at, state, before)).unwrap_or_else(|| self.clock.now()),
        };
        let goes_on = before.is_some_and(|seen| seen.state == state && seen.since == since);
        // Signs of the guest count only for the run in which they were made.
        let seen_by = match before {
            Some(seen) if goes_on => seen.seen_by,
            _ => SeenBySet::default(),
        };
        let unseen = goes_on && before.is_some_and(|seen| seen.unseen);
        let now = VmObservation { state, generation, since, seen_by, cloud_init_done, unseen, lacks_memory, waits };
        let status = vms.entry(vm).or_insert_with(|| VmStatus::new(now));
        status.has_started |= started.is_some();
        if !goes_on {
            // An adopted guest may have been running for a long time without being asked for its address.
            status.last_seen = LastSeen::None(self.clock.now());
            self.state_changed.notify_one();
        }
        if before != Some(now) {
            status.observation = now;
            self.observations.publish(vm, now);
        }
    }

    /// Records that a running guest was seen, unless that was before its current run. Without `at` it was seen just now.
    pub(super) fn record_seen(&self, vm: VmId, by: SeenBy, at: Option<Timestamp>) {
        let mut vms = self.vms.lock();
        let Some(status) = vms.get_mut(&vm) else { return };
        let now = self.clock.now();
        let seen = &mut status.observation;
        let at = at.map_or(now, |at| at.min(now));
        if seen.state != VmState::Running || at.plus(CLOCK_GRAIN) < seen.since {
            return;
        }
        // An agent reports its guest's address, but not whether the guest is reachable there.
        if by != SeenBy::Agent {
            status.last_seen = match status.last_seen {
                LastSeen::Last(before) => LastSeen::Last(before.max(at)),
                // An older sighting of an adopted guest must not make it count as silent before it was asked.
                LastSeen::None(since) => LastSeen::Last(at.max(since)),
            };
        }
        if seen.unseen && status.last_seen.is_lost(now) {
            return;
        }
        if seen.unseen || !seen.seen_by.has(by) {
            seen.seen_by = seen.seen_by.and(by);
            seen.unseen = false;
            self.observations.publish(vm, *seen);
        }
    }

    /// Marks guests that have been silent for too long as unseen, and removes their sightings.
    pub(super) fn expire_silent(&self, has_address: impl Fn(VmId) -> bool) {
        let now = self.clock.now();
        for (vm, status) in self.vms.lock().iter_mut() {
            let seen = &mut status.observation;
            if seen.state == VmState::Running && !seen.unseen && status.last_seen.is_lost(now) && has_address(*vm) {
                tracing::warn!(%vm, "the guest does not answer at its address");
                seen.seen_by = SeenBySet::NONE;
                seen.unseen = true;
                self.observations.publish(*vm, *seen);
            }
        }
    }

    pub(super) fn running(&self) -> Vec<VmId> {
        let vms = self.vms.lock();
        vms.iter().filter(|(_, status)| status.observation.state == VmState::Running).map(|(vm, _)| *vm).collect()
    }

    /// The running guests that have not yet been seen by every means, with their sightings.
    pub(super) fn partly_seen(&self) -> BTreeMap<VmId, SeenBySet> {
        let all: SeenBySet = [SeenBy::Lease, SeenBy::Arp, SeenBy::Agent].into_iter().collect();
        let partial =
            |seen: &VmObservation| seen.state == VmState::Running && all.iter().any(|by| !seen.seen_by.has(by));
        let vms = self.vms.lock();
        let seen = vms.iter().map(|(vm, status)| (*vm, status.observation));
        seen.filter(|(_, seen)| partial(seen)).map(|(vm, seen)| (vm, seen.seen_by)).collect()
    }

    /// Ends the state `Fetching`: the image is here.
    pub(super) fn fetched(&self, vm: VmId) {
        if self.get(vm).is_some_and(|status| status.observation.state == VmState::Fetching) {
            self.record_state(vm, VmState::Preparing, None);
        }
    }

    pub(super) fn set_all_unknown(&self) {
        let known: Vec<_> = self.vms.lock().keys().copied().collect();
        for vm in known {
            self.record_state(vm, VmState::Unknown, None);
        }
    }

    pub(super) fn doing(&self, vm: VmId, step: Option<Step>) {
        self.update(vm, |status| status.doing = step);
    }

    pub(super) fn hold(&self, vm: VmId, plan: &Plan, restarts: u32, died: Option<String>) {
        self.update(vm, |status| {
            status.died = died;
            status.hold.clone_from(&plan.hold);
            status.pending.clone_from(&plan.pending);
            status.restarts = restarts;
        });
    }

    pub(super) fn record_failure(&self, vm: VmId, step: Option<Step>, error: String, attempts: u32, wait: Duration) {
        let now = self.clock.now();
        self.update(vm, |status| {
            let since = match &status.failure {
                Some(before) if attempts > 1 => before.since,
                _ => now,
            };
            status.doing = None;
            status.failure = Some(StepFailure { error, step, attempts, since, next_try: now.plus(wait) });
        });
    }

    pub(super) fn clear_failure(&self, vm: VmId) {
        self.update(vm, |status| status.failure = None);
    }

    pub(super) fn withdraw(&self, vm: VmId) {
        if self.vms.lock().remove(&vm).is_some() {
            self.observations.withdraw(vm);
        }
    }

    fn update(&self, vm: VmId, change: impl FnOnce(&mut VmStatus)) {
        if let Some(status) = self.vms.lock().get_mut(&vm) {
            change(status);
        }
    }
}

/// True if a running guest has been running since its last start. An adopted guest has, and so has one that was out of sight. If a
/// different state was observed after that start, another tool has started or resumed the guest since.
fn runs_since(started: Timestamp, state: VmState, before: Option<VmObservation>) -> bool {
    let seen_otherwise = before.filter(|seen| !matches!(seen.state, VmState::Pending | VmState::Unknown));
    state == VmState::Running && seen_otherwise.is_none_or(|seen| started >= seen.since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default)]
    struct Published(Mutex<Vec<String>>);

    impl Observations for Published {
        fn publish(&self, _: VmId, seen: VmObservation) {
            self.0.lock().push(seen.to_string());
        }

        fn withdraw(&self, _: VmId) {}
    }

    #[derive(Debug)]
    struct At(u64);

    impl Clock for At {
        fn now(&self) -> Timestamp {
            Timestamp(self.0)
        }
    }

    #[derive(Debug)]
    struct Moving(Mutex<u64>);

    impl Clock for Moving {
        fn now(&self) -> Timestamp {
            Timestamp(*self.0.lock())
        }
    }

    #[test]
    fn sightings_from_an_earlier_run_do_not_count() {
        let sent = Arc::new(Published::default());
        let statuses = Statuses::new(Arc::clone(&sent) as Arc<dyn Observations>, Arc::new(At(50_000)));
        let vm = VmId::from_random([1; 16]);
        statuses.record_state(vm, VmState::Preparing, Some(Generation(1)));
        statuses.record_seen(vm, SeenBy::Metadata, None);
        statuses.record_state(vm, VmState::Running, Some(Generation(1)));
        assert_eq!(statuses.partly_seen().len(), 1);
        statuses.record_seen(vm, SeenBy::Lease, Some(Timestamp(40_000)));
        statuses.record_seen(vm, SeenBy::Lease, Some(Timestamp(49_500)));
        statuses.record_seen(vm, SeenBy::Metadata, None);
        statuses.record_seen(vm, SeenBy::Metadata, None);
        statuses.record_state(vm, VmState::Running, Some(Generation(2)));
        statuses.record_state(vm, VmState::Stopped, Some(Generation(2)));
        assert!(statuses.partly_seen().is_empty());
        assert_eq!(
            *sent.0.lock(),
            [
                "preparing 1 50000 - -",
                "running 1 50000 - -",
                "running 1 50000 l -",
                "running 1 50000 lm -",
                "running 2 50000 lm -",
                "stopped 2 50000 - -"
            ]
        );
    }

    #[test]
    fn lack_of_memory_is_published_only_with_its_failure() {
        let sent = Arc::new(Published::default());
        let statuses = Statuses::new(Arc::clone(&sent) as Arc<dyn Observations>, Arc::new(At(5)));
        let vm = VmId::from_random([1; 16]);
        statuses.record_failed_unless_on(vm, Some(Generation(1)), true);
        statuses.record_state(vm, VmState::Failed, None);
        assert_eq!(*sent.0.lock(), ["failed 1 5 -w -", "failed 1 5 - -"]);
    }

    #[test]
    fn guest_that_stops_answering_becomes_unseen() {
        let sent = Arc::new(Published::default());
        let clock = Arc::new(Moving(Mutex::new(0)));
        let statuses = Statuses::new(Arc::clone(&sent) as Arc<dyn Observations>, Arc::clone(&clock) as Arc<dyn Clock>);
        let vm = VmId::from_random([1; 16]);
        let at = |minutes: u64| {
            *clock.0.lock() = minutes * 60_000;
            Timestamp(minutes * 60_000)
        };
        statuses.record_state(vm, VmState::Running, Some(Generation(1)));
        statuses.record_seen(vm, SeenBy::Lease, Some(at(1)));
        statuses.expire_silent(|_| true);
        let later = at(4);
        statuses.expire_silent(|_| true);
        assert!(statuses.get(vm).unwrap().held().unwrap().contains("does not answer at its address"));
        statuses.record_seen(vm, SeenBy::Lease, Some(Timestamp(60_000)));
        statuses.record_seen(vm, SeenBy::Agent, None);
        statuses.record_seen(vm, SeenBy::Arp, Some(later));
        statuses.expire_silent(|_| true);
        let expected = ["running 1 0 - -", "running 1 0 l -", "running 1 0 -u -", "running 1 0 a -"];
        assert_eq!(*sent.0.lock(), expected, "neither an old lease nor an agent proves reachability");
        assert_eq!(statuses.get(vm).unwrap().held(), None);
    }

    #[test]
    fn running_since_start_unless_another_state_was_observed_later() {
        let seen = |state, since| Some(VmObservation::new(state, Generation(1), Timestamp(since)));
        let runs = |before| runs_since(Timestamp(100), VmState::Running, before);
        assert!(runs(None) && runs(seen(VmState::Pending, 200)) && runs(seen(VmState::Unknown, 200)));
        assert!(runs(seen(VmState::Preparing, 90)) && runs(seen(VmState::Crashed, 90)));
        assert!(!runs(seen(VmState::Stopped, 200)) && !runs(seen(VmState::Paused, 200)));
        assert!(
            !runs_since(Timestamp(100), VmState::Stopped, None),
            "any state except running begins when it is observed"
        );
    }
}
