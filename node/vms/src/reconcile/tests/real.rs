//! Injects faults into VM operations on a real libvirtd, with real disks on a small file system and the real network.
//! The calls are intercepted as in [`super::faults`]. At a chosen place the daemon dies, libvirtd is killed or stops
//! answering, the disk is full, or the call itself hangs. While the fault lasts, the VM must be as desired or its
//! status must show the error. Afterwards it must become as desired, and deleting it must leave nothing behind.
//!
//! By default one fault strikes around every third call that changes something, each kind in turn. With
//! `WAIFUD_TEST_FAULTS=each`, one strikes around each of these calls, which takes ten minutes. With `WAIFUD_TEST_FAULTS=all`,
//! every fault strikes around every call of the VM's task, which takes hours; `WAIFUD_TEST_VERB=delete` runs only that scenario.
//! `tests/lab/contract.sh` provides a host for it.

mod environment;

use super::{
    cluster::Ports,
    interceptor::{self, Interceptor, Place},
};
use crate::reconcile::{DomainDefaults, Reconciler, Services, Settings, VmStatus, fake_jobs::FakeJobs, samples};
use environment::{Environment, OneImage};
use std::{
    collections::BTreeMap,
    fs,
    sync::Arc,
    time::{Duration, Instant},
};
use waifud_hypervisor::{Accel, Hypervisor as _, Live};
use waifud_model::{
    hardware::DataDisk,
    ids::{Generation, VmId},
    node::Arch,
    observed::VmState,
    size::ByteSize,
    vm::{Desired, Phase, Vm},
};
use waifud_storage::volumes::{Disks, Volumes as _};

/// The deadline for conditions that normally take a second or two, on a busy machine.
const SOON: Duration = Duration::from_secs(120);
/// The VM's seed, chosen so that its address differs from the bridge's.
const SEED: u8 = 7;
const GLANCE: Duration = Duration::from_millis(50);
/// A little longer than the hypervisor's own timeout.
const STEP_WITHIN: Duration = Duration::from_secs(6);
/// Calls that do not depend on the operation and come at their own time.
const PERIODIC: [&str; 4] = ["list", "list all disks", "ask the agent of", "scan the network"];
const CHANGES: [&str; 13] = [
    "adjust",
    "define",
    "force off",
    "make a disk",
    "make a root disk",
    "release an address",
    "remove a disk",
    "remove all disks",
    "remove old root disks",
    "reserve an address",
    "shut down",
    "start",
    "undefine",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// waifud dies at once and is started again.
    Death,
    /// libvirtd is killed, and started again once waifud has noticed.
    LibvirtdKilled,
    /// libvirtd does not answer until waifud has noticed.
    LibvirtdStopped,
    /// The disks' file system is full until waifud has noticed or has finished regardless.
    NoSpace,
    /// The call does not return.
    TooLong,
}

impl Fault {
    const ALL: [Self; 5] = [Self::Death, Self::LibvirtdKilled, Self::LibvirtdStopped, Self::NoSpace, Self::TooLong];
}

struct Scenario {
    name: &'static str,
    /// Whether the VM exists before the operation.
    made: bool,
    /// Whether its guest has booted before the operation. That takes time, and most scenarios do not need it.
    booted: bool,
    act: fn(&mut Vm),
    /// The VM's final state and generation; none if the VM is deleted.
    ends: Option<(VmState, u64)>,
    disk_life: u32,
    disks: &'static [&'static str],
    /// Checks the guest's hardware in the end, if it is on.
    has: fn(&Live) -> bool,
}

const KEPT: Scenario = Scenario {
    name: "",
    made: true,
    booted: false,
    act: |_| (),
    ends: None,
    disk_life: 1,
    disks: &["keep"],
    has: |live| live.cpus.current == 1 && live.disks.len() == 2,
};

fn disk(name: &str, slot: u8) -> DataDisk {
    DataDisk { name: name.parse().unwrap(), slot, size: ByteSize::mib(64), born: Generation::FIRST }
}

fn scenarios() -> [Scenario; 6] {
    use VmState::{Running, Stopped};
    [
        Scenario { name: "create", made: false, ends: Some((Running, 1)), ..KEPT },
        Scenario {
            name: "more",
            act: |vm| {
                vm.spec.cpus = 2;
                vm.spec.disk = ByteSize::gib(2);
                vm.spec.hardware.disks.push(disk("more", 1));
            },
            ends: Some((Running, 2)),
            disks: &["keep", "more"],
            has: |live| {
                let root = live.disks.iter().find(|disk| disk.slot.is_none());
                live.cpus.current == 2
                    && live.disks.len() == 3
                    && root.is_some_and(|root| root.size == ByteSize::gib(2))
            },
            ..KEPT
        },
        Scenario {
            name: "less memory",
            booted: true,
            act: |vm| vm.spec.memory = ByteSize::mib(192),
            ends: Some((Running, 2)),
            has: |live| live.memory.current == ByteSize::mib(192),
            ..KEPT
        },
        // A guest that has not booted ignores the request, so it is forced off after its grace period.
        Scenario {
            name: "stop",
            act: |vm| (vm.desired, vm.grace) = (Desired::Stopped, Some(1)),
            ends: Some((Stopped, 2)),
            ..KEPT
        },
        Scenario {
            name: "recreate",
            act: |vm| (vm.disk_life, vm.instance, vm.grace) = (2, 2, Some(1)),
            ends: Some((Running, 2)),
            disk_life: 2,
            ..KEPT
        },
        Scenario { name: "delete", act: |vm| vm.phase = Phase::Deleting, ..KEPT },
    ]
}

struct Run<'a> {
    environment: &'a Environment,
    scenario: &'a Scenario,
    interceptor: Arc<Interceptor>,
    ports: Arc<Ports>,
    reconciler: Option<Reconciler>,
    vm: VmId,
}

impl<'a> Run<'a> {
    /// Prepares everything up to the scenario's operation.
    async fn start(environment: &'a Environment, scenario: &'a Scenario) -> Self {
        let interceptor = Interceptor::new();
        let ports = Ports::new();
        let vm = samples::vm(SEED).id;
        let mut run = Self { environment, scenario, interceptor, ports, reconciler: None, vm };
        run.begin();
        if scenario.made {
            run.add();
            let runs = || run.is_settled(Some((VmState::Running, 1)));
            run.until("the VM runs", async || (!runs()).then(String::new)).await;
        }
        if scenario.booted {
            let log = environment.consoles().join(format!("{vm}.log"));
            let silent = async || Some(fs::read_to_string(&log).unwrap()).filter(|output| !output.contains("READY"));
            run.until("its guest has booted", silent).await;
        }
        run
    }

    /// Starts waifud, or starts it again.
    fn begin(&mut self) {
        let interceptor = &self.interceptor;
        let environment = self.environment;
        let hypervisor = Arc::new(environment.hypervisor());
        let volumes = Arc::new(environment.open_volumes());
        let services = Services {
            jobs: FakeJobs::new(hypervisor.clone(), volumes.clone()),
            hypervisor: interceptor.hypervisor(hypervisor),
            volumes: interceptor.volumes(volumes),
            images: interceptor.images(Arc::new(OneImage(environment.image.clone()))),
            network: interceptor.network(Arc::new(environment.network())),
            intent: self.ports.clone(),
            proposer: self.ports.clone(),
            observations: self.ports.clone(),
            clock: self.ports.clone(),
        };
        let domain_defaults = DomainDefaults {
            accel: tokio::sync::watch::channel(Accel::Tcg).1,
            arch: Arch::X86_64,
            threads: 4,
            console_dir: environment.consoles(),
        };
        // The defaults, with shorter waiting times.
        let settings = Settings {
            retry: (Duration::from_millis(200), Duration::from_secs(1)),
            step_within: STEP_WITHIN,
            ..Settings::new(self.ports.epoch.elapsed().as_nanos().try_into().unwrap())
        };
        self.reconciler = Some(Reconciler::start(services, domain_defaults, settings));
    }

    async fn die(&mut self) {
        self.reconciler.take().unwrap().stop().await;
        self.ports.with(|cluster| cluster.seen.clear());
    }

    fn add(&self) {
        let mut vm = samples::vm(SEED);
        vm.spec.memory = ByteSize::mib(256);
        vm.spec.disk = ByteSize::gib(1);
        vm.spec.hardware.disks = vec![disk("keep", 0)];
        self.ports.add(vm);
    }

    fn act(&self) {
        if self.scenario.made {
            self.ports.change(self.vm, self.scenario.act);
        } else {
            self.add();
        }
    }

    fn status(&self) -> Option<VmStatus> {
        self.reconciler.as_ref()?.status(self.vm)
    }

    /// True if the daemon considers the VM to be as desired.
    fn is_settled(&self, ends: Option<(VmState, u64)>) -> bool {
        let Some((state, generation)) = ends else { return self.ports.record(self.vm).is_none() };
        let shown = self.ports.observation(self.vm).map(|seen| (seen.state, seen.generation.0));
        let is_well = self.status().is_some_and(|s| s.failure.is_none() && s.doing.is_none() && s.pending.is_empty());
        shown == Some((state, generation)) && is_well
    }

    /// Describes what is not as desired, if anything.
    async fn amiss(&self) -> Option<String> {
        let environment = self.environment;
        let vm = self.vm;
        let Scenario { ends, disk_life, disks, .. } = self.scenario;
        if !self.is_settled(*ends) {
            return Some("the daemon still has work to do".to_owned());
        }
        let Some((state, _)) = ends else {
            return environment.left().await.map_or_else(Some, |left| (!left.is_empty()).then(|| format!("{left:?}")));
        };
        let Disks { roots, data } = environment.volumes.disks(vm).await.unwrap();
        let here: Vec<_> = data.into_keys().map(|disk| disk.name.to_string()).collect();
        let disk_lives: Vec<_> = roots.into_keys().collect();
        let domain = match environment.look.find(vm).await {
            Ok(Some(domain)) => domain,
            other => return Some(format!("{other:?}")),
        };
        let is_reserved = environment.reserved().await.is_ok_and(|reserved| reserved.contains(&domain.ip));
        // The balloon's size is reported a moment later.
        let is_so = here == *disks
            && disk_lives == [*disk_life]
            && is_reserved
            && !domain.edited
            && domain.state.is_active() == (*state == VmState::Running)
            && domain.live.as_ref().is_none_or(self.scenario.has);
        (!is_so).then(|| format!("{here:?} {disk_lives:?} {is_reserved} {domain:#?}"))
    }

    /// True if the VM's status shows the error, or if the operation has finished.
    fn shows_error(&self) -> bool {
        let failure = self.status().and_then(|status| status.failure);
        failure.is_some_and(|failure| !failure.error.is_empty() && failure.next_try >= failure.since)
            || self.is_settled(self.scenario.ends)
    }

    async fn noticed(&self) {
        self.until("the error is shown", async || (!self.shows_error()).then(String::new)).await;
    }

    /// Waits until `amiss` finds no problem.
    async fn until(&self, what: &str, mut amiss: impl AsyncFnMut() -> Option<String>) {
        let end = Instant::now() + SOON;
        while let Some(amiss) = amiss().await {
            let status = self.status();
            assert!(Instant::now() < end, "{}: timed out waiting for: {what}: {status:#?} {amiss}", self.scenario.name);
            tokio::time::sleep(GLANCE).await;
        }
    }

    /// Waits until the scenario has finished, then deletes the VM and checks that nothing of it is left.
    async fn finish(mut self, context: &str) {
        self.until(&format!("as desired after {context}"), async || self.amiss().await).await;
        if self.scenario.ends.is_some() {
            self.ports.change(self.vm, |vm| vm.phase = Phase::Deleting);
        }
        self.until(&format!("nothing left after {context}"), async || {
            let left = self.environment.left().await.unwrap_or_else(|error| vec![error]);
            (self.ports.record(self.vm).is_some() || !left.is_empty()).then(|| format!("{left:?}"))
        })
        .await;
        self.environment.foreign_is_untouched();
        self.die().await;
        self.environment.forget_deleted();
    }
}

/// The places that the scenario passes without a fault.
async fn places(environment: &Environment, scenario: &Scenario, all: bool) -> Vec<Place> {
    let run = Run::start(environment, scenario).await;
    run.interceptor.arm(None);
    run.act();
    run.until("as desired", async || run.amiss().await).await;
    let mut places = run.interceptor.places();
    run.finish("no fault").await;
    let strikes = |call| if all { !PERIODIC.contains(&call) } else { CHANGES.contains(&call) };
    places.retain(|(boundary, _)| strikes(boundary.call));
    places
}

/// Runs the scenario with a fault. If the fault struck, returns the error that was shown meanwhile.
async fn strike(environment: &Environment, scenario: &Scenario, at: Place, fault: Fault) -> Option<String> {
    let context = format!("{fault:?} {at:?}");
    let mut run = Run::start(environment, scenario).await;
    let kind = if fault == Fault::Death { interceptor::Fault::Death } else { interceptor::Fault::Halt };
    run.interceptor.arm(Some((at, kind)));
    run.act();
    let halted = run.interceptor.halted.subscribe();
    run.until("the fault strikes", async || if *halted.borrow() { None } else { run.amiss().await }).await;
    let struck = *halted.borrow();
    match fault {
        // The calls came in another order, or fewer times, than in the run without a fault.
        _ if !struck => run.interceptor.heal(),
        Fault::Death => {
            run.die().await;
            run.interceptor.heal();
            run.begin();
        }
        Fault::LibvirtdKilled => {
            environment.libvirtd.kill();
            run.interceptor.heal();
            run.noticed().await;
        }
        Fault::LibvirtdStopped => {
            environment.libvirtd.stop();
            run.interceptor.heal();
            run.noticed().await;
        }
        Fault::NoSpace => {
            environment.fill();
            run.interceptor.heal();
            run.noticed().await;
        }
        Fault::TooLong => {
            run.noticed().await;
            run.interceptor.heal();
        }
    }
    let output = run.status().and_then(|status| status.failure).map(|failure| failure.error);
    environment.mend().await;
    run.finish(&context).await;
    struck.then(|| output.unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real libvirt, named by WAIFUD_TEST_LIBVIRT_URI, and kills it"]
async fn operations_survive_faults_on_a_real_libvirtd() {
    let which = std::env::var("WAIFUD_TEST_FAULTS").ok();
    let all = which.as_deref() == Some("all");
    let stride = if which.is_some() { 1 } else { 3 };
    let environment = Environment::new().await;
    let mut turn = Fault::ALL.iter().cycle();
    let mut counts = BTreeMap::<_, (u32, u32)>::new();
    let verb = std::env::var("WAIFUD_TEST_VERB").ok();
    for scenario in scenarios().iter().filter(|scenario| verb.as_deref().is_none_or(|verb| verb == scenario.name)) {
        for at in places(&environment, scenario, all).await.into_iter().step_by(stride) {
            let faults = if all { &Fault::ALL[..] } else { std::slice::from_ref(turn.next().unwrap()) };
            for fault in faults {
                let begun = Instant::now();
                let output = strike(&environment, scenario, at, *fault).await;
                say(&format!("{:?} {}, {at:?}, {fault:?}: {output:?}", begun.elapsed(), scenario.name));
                let (struck, missed) = counts.entry((scenario.name, *fault)).or_default();
                *(if output.is_some() { struck } else { missed }) += 1;
            }
        }
    }
    environment.clear().await;
    let (struck, missed) = counts.values().fold((0, 0), |(a, b), (struck, missed)| (a + struck, b + missed));
    say(&format!("{struck} struck, {missed} places not reached: {counts:?}"));
    // A slow operation is observed and retried a varying number of times, so a few places may not be reached.
    assert!(struck > 3 * missed, "{counts:#?}");
}

#[expect(clippy::print_stdout, reason = "shows the progress with --nocapture")]
fn say(what: &str) {
    println!("{what}");
}
