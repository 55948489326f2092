//! Keeps one task per VM and wakes it when something may have changed: the record, an event, or the result of a listing. It makes no
//! decisions about a VM.

use super::{
    execute::Executor,
    guest_probe,
    ports::Proposer,
    task::{Notifier, Shared, Target, Task, is_news},
};
use futures::FutureExt as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    future,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{broadcast::error::RecvError, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior},
};
use tokio_util::sync::CancellationToken;
use waifud_hypervisor::{DomainEvent, DomainState};
use waifud_model::ids::VmId;

/// The delay before the replica is read again after an error.
const READ_AGAIN: Duration = Duration::from_secs(1);

/// The pause after each read of the replica, as a multiple of the time that the read took. A busy cluster changes its state
/// thousands of times a second, and each read covers all VMs of this node.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause between two reads. A read that took long because it waited (for a quorum after the start, for a disk) does not
/// predict the next one, and users' requests wait for the next read.
const PAUSE_MAX: Duration = Duration::from_secs(1);

struct TaskHandle {
    target: watch::Sender<Target>,
    notifier: Arc<Notifier>,
}

pub(super) struct Supervisor {
    shared: Arc<Shared>,
    tasks: BTreeMap<VmId, TaskHandle>,
    running: JoinSet<VmId>,
    /// The current listing. It runs outside the loop, which must not wait for a hypervisor that hangs.
    listings: JoinSet<Listing>,
    /// True once the replica has been read. Before that, no VM may be treated as unknown to the cluster.
    informed: bool,
    /// When to read the replica next, if a read is due.
    read_at: Option<Instant>,
    /// The earliest time for the next read.
    pause_until: Instant,
}

impl Supervisor {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let now = Instant::now();
        Self {
            shared,
            tasks: BTreeMap::new(),
            running: JoinSet::new(),
            informed: false,
            read_at: Some(now),
            pause_until: now,
            listings: JoinSet::new(),
        }
    }

    /// Runs until `stop` is cancelled, then ends all tasks, if necessary in the middle of a step. Guests keep running.
    pub(super) async fn run(mut self, proposer: Arc<dyn Proposer>, stop: CancellationToken) {
        let reports = Arc::clone(&self.shared.reports);
        let carrier = tokio::spawn(async move { reports.carry(&*proposer).await });
        let guest_probe = tokio::spawn(guest_probe::run(Arc::clone(&self.shared)));
        stop.run_until_cancelled_owned(self.watch()).await;
        carrier.abort();
        guest_probe.abort();
        self.running.shutdown().await;
        // An error means only that the task was aborted or panicked, and neither matters now.
        let _ = tokio::join!(carrier, guest_probe);
    }

    async fn watch(&mut self) {
        let hypervisor = Arc::clone(&self.shared.executor.hypervisor);
        let mut changed = self.shared.intent.changed();
        let jobs = Arc::clone(&self.shared.executor.jobs);
        let mut events = hypervisor.events();
        let mut health = hypervisor.health();
        let mut sweep = tokio::time::interval(self.shared.settings.sweep);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let read_at = self.read_at;
            tokio::select! {
                biased;
                () = due(read_at) => self.read().await,
                // If the sender is gone, the node is about to stop.
                Ok(()) = changed.changed() => self.read_soon(),
                Ok(()) = health.changed() => {
                    if health.borrow_and_update().is_up() {
                        self.retry_all();
                    } else {
                        self.shared.statuses.set_all_unknown();
                    }
                }
                event = events.recv() => match event {
                    Ok(DomainEvent { vm: Some(vm), .. }) => self.wake(vm),
                    Ok(DomainEvent { vm: None, .. }) => self.retry_all(),
                    Err(RecvError::Lagged(_)) => sweep.reset_immediately(),
                    Err(RecvError::Closed) => future::pending().await,
                },
                vm = jobs.changed() => self.wake_or_start(vm),
                Some(ended) = self.running.join_next() => self.ended(ended),
                Some(listing) = self.listings.join_next() => match listing {
                    Ok(listing) => self.compare(&listing),
                    Err(error) => tracing::error!(%error, "listing domains and disks failed unexpectedly"),
                },
                _ = sweep.tick() => self.sweep(),
            }
        }
    }

    /// Schedules a read for the end of the current pause: at once, unless changes come in quick succession.
    fn read_soon(&mut self) {
        self.read_at = Some(Instant::now().max(self.pause_until));
    }

    /// Reads the desired state and passes it to the tasks.
    async fn read(&mut self) {
        let began = Instant::now();
        self.update_targets().await;
        let took = began.elapsed();
        let pause = PAUSE_MAX.min(took * PAUSE_FACTOR);
        self.pause_until = Instant::now() + pause.max(self.shared.settings.settle);
    }

    async fn update_targets(&mut self) {
        let desired = match self.shared.intent.desired_vms().await {
            Ok(desired) => desired,
            Err(error) => {
                tracing::debug!(%error, "could not read the desired state of this node; retrying");
                self.read_at = Some(Instant::now() + READ_AGAIN);
                return;
            }
        };
        self.shared.executor.reserved.set_vms(desired.iter().map(|desired| &desired.vm));
        let mut unwanted: BTreeSet<_> = self.tasks.keys().copied().collect();
        for desired in &desired {
            unwanted.remove(&desired.vm.id);
        }
        for id in unwanted {
            self.set_target(id, Target::Absent);
        }
        self.read_at = None;
        self.informed = true;
        for desired in desired {
            self.set_target(desired.vm.id, Target::Present(desired));
        }
    }

    fn set_target(&mut self, id: VmId, target: Target) {
        if let Some(handle) = self.tasks.get(&id) {
            handle.target.send_if_modified(|old| {
                let changed = *old != target;
                *old = target;
                changed
            });
            return;
        }
        let (sender, receiver) = watch::channel(target);
        let notifier = Arc::new(Notifier::default());
        self.running.spawn(Task::new(id, Arc::clone(&self.shared), receiver, Arc::clone(&notifier)).run());
        self.tasks.insert(id, TaskHandle { target: sender, notifier });
    }

    fn wake(&self, vm: VmId) {
        if let Some(handle) = self.tasks.get(&vm) {
            handle.notifier.check.notify_one();
        }
    }

    /// The target of a move, and a node that a failover has replaced, have work for a VM that is not theirs.
    fn wake_or_start(&mut self, vm: VmId) {
        if self.tasks.contains_key(&vm) {
            return self.wake(vm);
        }
        self.set_target(vm, Target::Unread);
        self.read_soon();
    }

    fn retry_all(&self) {
        for handle in self.tasks.values() {
            handle.notifier.retry.notify_one();
        }
    }

    fn ended(&mut self, ended: Result<VmId, tokio::task::JoinError>) {
        match ended {
            Ok(id) => {
                // It may have been woken after its last pass.
                if self.tasks.remove(&id).is_some_and(|task| task.notifier.check.notified().now_or_never().is_some()) {
                    self.set_target(id, Target::Unread);
                }
            }
            Err(error) => {
                tracing::error!(%error, "a VM's task panicked; it is started again");
                // The error does not name the VM. Its handle has lost its receiver, and the next read starts a new task.
                self.tasks.retain(|_, handle| !handle.target.is_closed());
            }
        }
        // The VM may have been assigned to this node again in the meantime.
        self.read_soon();
    }

    /// Starts a listing, unless one is running.
    fn sweep(&mut self) {
        if self.listings.is_empty() {
            let shared = Arc::clone(&self.shared);
            self.listings.spawn(async move { Listing::take(&shared.executor).await });
        }
    }

    /// Finds what no event reported: changed guests, and domains or disks that belong to no VM of this node.
    fn compare(&mut self, listing: &Listing) {
        if let Some(states) = &listing.domains {
            for id in self.tasks.keys() {
                if is_news(&self.shared.statuses, *id, states.get(id).copied()) {
                    self.wake(*id);
                }
            }
        }
        if !self.informed {
            return;
        }
        let domains = listing.domains.iter().flat_map(BTreeMap::keys);
        let strays: BTreeSet<VmId> =
            domains.chain(&listing.volumes).copied().filter(|id| !self.tasks.contains_key(id)).collect();
        for id in strays {
            self.set_target(id, Target::Absent);
        }
    }
}

struct Listing {
    /// None if the domains could not be listed.
    domains: Option<BTreeMap<VmId, DomainState>>,
    volumes: Vec<VmId>,
}

impl Listing {
    async fn take(executor: &Executor) -> Self {
        // These errors are only logged for debugging: the tasks run into the same ones and report them for their VM.
        let domains = match executor.hypervisor.list().await {
            Ok(domains) => {
                let running = domains.iter().filter(|domain| domain.state.is_active());
                executor.reserved.set_running(running.map(|domain| (domain.vm, domain.ip)).collect());
                Some(domains.iter().map(|domain| (domain.vm, domain.state)).collect())
            }
            Err(error) => {
                tracing::debug!(%error, "could not list the domains");
                None
            }
        };
        let volumes = executor.volumes.list().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "could not list the disks");
            Vec::new()
        });
        Self { domains, volumes }
    }
}

async fn due(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => future::pending().await,
    }
}
