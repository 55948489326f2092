//! Injects every fault at every step of every VM operation. Each scenario runs once without a fault to record which boundaries it
//! passes: before and after each call to the hypervisor, the volumes, the images and the network. Then it runs once for each
//! boundary and each fault. Either the daemon is killed there; or the call fails, hangs or finds no space, and so do its
//! repetitions until the fault is healed.
//!
//! While a fault lasts, the VM must be as desired, or its status must show the error and the time of the next try. After it is
//! healed, the VM must be as desired within [`HEALED_WITHIN`]. Nothing may ever be destroyed that no user asked to destroy.

use super::{
    World,
    interceptor::{Boundary, Fault, Interceptor, Place},
};
use crate::reconcile::{Ending, Hold, MoveOutcome, Owner, Step, VmLocation, samples};
use expect_test::expect;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use waifud_hypervisor::{DomainState, PauseReason};
use waifud_model::{
    hardware::DataDisk,
    ids::{Generation, TaskId, VmId},
    observed::VmState,
    size::ByteSize,
    vm::{Desired, ImageRef, Phase},
};
use waifud_storage::volumes::{Disks, ImageOwnership};

/// How long a fault lasts: long enough for every deadline to pass.
const LASTS: Duration = Duration::from_secs(150);
/// Two tries are at most a minute apart, a hung call takes another 25 s, and a guest may take a minute to shut down.
const HEALED_WITHIN: Duration = Duration::from_mins(4);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A VM operation and its expected result.
struct Scenario {
    name: &'static str,
    /// Whether the VM exists and runs before the operation.
    made: bool,
    act: fn(&World, VmId),
    /// The VM's final state and generation; none if the VM is deleted.
    ends: Option<(VmState, u64)>,
    /// What is left on the node: the lives of the root disk, and the names of the data disks.
    left: (&'static [u32], &'static [&'static str]),
    /// How many CPUs the guest has in the end, if it is on.
    cpus: u32,
}

const MADE: Scenario = Scenario { name: "", made: true, act: |_, _| (), ends: None, left: (&[1], &["keep"]), cpus: 1 };

fn disk(name: &str, slot: u8) -> DataDisk {
    DataDisk { name: name.parse().unwrap(), slot, size: ByteSize::gib(1), born: Generation::FIRST }
}

/// The guest is paused, as in the last step of a live move.
fn end_move(world: &World, vm: VmId, is_incoming: bool, outcome: MoveOutcome) {
    let record = world.record(vm).unwrap();
    let ip = record.ip;
    let here = (is_incoming == (outcome == MoveOutcome::Switched)).then_some(record);
    if here.is_none() {
        leave(world, vm);
    }
    world
        .jobs
        .with(vm, |vm| vm.ending = Some(Ending::Move { id: TaskId::from_random(1), is_incoming, ip, outcome, here }));
    world.hypervisor.pause(vm, PauseReason::Busy);
}

fn leave(world: &World, vm: VmId) {
    world.set_location(vm, VmLocation::Elsewhere);
    world.forget(vm);
}

fn scenarios() -> Vec<Scenario> {
    use VmState::{Paused, Running, Stopped};
    vec![
        Scenario { name: "create", made: false, ends: Some((Running, 1)), ..MADE },
        Scenario {
            name: "stop",
            act: |world, vm| world.set_power(vm, Desired::Stopped),
            ends: Some((Stopped, 2)),
            ..MADE
        },
        Scenario {
            name: "stop at once",
            act: |world, vm| world.change(vm, |vm| (vm.desired, vm.grace) = (Desired::Stopped, Some(0))),
            ends: Some((Stopped, 2)),
            ..MADE
        },
        Scenario {
            name: "reboot",
            act: |world, vm| world.change(vm, |vm| vm.reboots += 1),
            ends: Some((Running, 2)),
            ..MADE
        },
        Scenario {
            name: "resize",
            act: |world, vm| {
                world.change(vm, |vm| {
                    vm.spec.cpus = 2;
                    vm.spec.memory = ByteSize::mib(512);
                    vm.spec.disk = ByteSize::gib(20);
                });
            },
            ends: Some((Running, 2)),
            cpus: 2,
            ..MADE
        },
        Scenario {
            name: "add a disk, a CD, a card",
            act: |world, vm| {
                world.change(vm, |vm| {
                    let hardware = &mut vm.spec.hardware;
                    hardware.disks.push(disk("more", 1));
                    let version = samples::cd().version;
                    hardware.cd = Some(ImageRef { template: "installer".parse().unwrap(), version });
                    hardware.bridges = vec!["br0".parse().unwrap()];
                });
            },
            ends: Some((Running, 2)),
            left: (&[1], &["keep", "more"]),
            ..MADE
        },
        Scenario {
            name: "remove a disk",
            act: |world, vm| world.change(vm, |vm| vm.spec.hardware.disks.clear()),
            ends: Some((Running, 2)),
            left: (&[1], &[]),
            ..MADE
        },
        Scenario {
            name: "pause",
            act: |world, vm| world.set_power(vm, Desired::Paused),
            ends: Some((Paused, 2)),
            ..MADE
        },
        Scenario {
            name: "resume",
            act: |world, vm| {
                world.hypervisor.pause(vm, PauseReason::Asked);
                world.change(vm, |_| ());
            },
            ends: Some((Running, 2)),
            ..MADE
        },
        Scenario {
            name: "recreate",
            act: |world, vm| world.change(vm, |vm| (vm.disk_life, vm.instance) = (2, 2)),
            ends: Some((Running, 2)),
            left: (&[2], &["keep"]),
            ..MADE
        },
        Scenario {
            name: "rename",
            act: |world, vm| world.change(vm, |vm| vm.name = "web-9".parse().unwrap()),
            ends: Some((Running, 2)),
            ..MADE
        },
        Scenario {
            name: "delete",
            act: |world, vm| world.change(vm, |vm| vm.phase = Phase::Deleting),
            left: (&[], &[]),
            ..MADE
        },
        Scenario {
            name: "deleted elsewhere",
            act: |world, vm| {
                world.set_location(vm, VmLocation::Gone);
                world.forget(vm);
            },
            left: (&[], &[]),
            ..MADE
        },
        Scenario {
            name: "shuts itself down",
            act: |world, vm| world.hypervisor.power_off_inside(vm),
            ends: Some((Stopped, 2)),
            ..MADE
        },
        Scenario {
            name: "fails over to here, where its old guest still runs",
            act: |world, vm| {
                world.jobs.with(vm, |vm| {
                    vm.claims.owner = Owner::Unconfirmed { is_on: true, is_asked_for: false, has_majority: true };
                    vm.claims.images = Some(ImageOwnership::Takeable);
                    vm.has_old_writer = true;
                });
                world.change(vm, |vm| vm.moves.epoch = 2);
            },
            ends: Some((Running, 2)),
            ..MADE
        },
        Scenario {
            name: "fails over to another node",
            act: |world, vm| {
                world.jobs.with(vm, |jobs| jobs.ending = world.record(vm).map(Ending::Replaced));
                leave(world, vm);
            },
            left: (&[], &[]),
            ..MADE
        },
        Scenario {
            name: "arrives",
            act: |world, vm| end_move(world, vm, true, MoveOutcome::Switched),
            ends: Some((Running, 1)),
            ..MADE
        },
        Scenario {
            name: "stays",
            act: |world, vm| end_move(world, vm, false, MoveOutcome::Undone),
            ends: Some((Running, 1)),
            ..MADE
        },
        Scenario {
            name: "leaves",
            act: |world, vm| end_move(world, vm, false, MoveOutcome::Switched),
            left: (&[], &[]),
            ..MADE
        },
        Scenario { name: "dies", act: |world, vm| world.hypervisor.crash(vm), ends: Some((Running, 1)), ..MADE },
    ]
}

struct Run<'a> {
    scenario: &'a Scenario,
    interceptor: Arc<Interceptor>,
    world: World,
    vm: VmId,
    foreign: VmId,
}

impl<'a> Run<'a> {
    /// Prepares everything up to the scenario's operation.
    async fn start(scenario: &'a Scenario) -> Self {
        let interceptor = Interceptor::new();
        let world = World::start_intercepted(&interceptor);
        let vm = samples::vm(1).id;
        let foreign = samples::vm(9).id;
        world.hypervisor.add_foreign(foreign);
        world.set_location(foreign, VmLocation::Gone);
        let run = Self { scenario, interceptor, world, vm, foreign };
        if scenario.made {
            run.add();
            run.world.seen(vm, VmState::Running, 1).await;
            // Wait until everything is idle and all reports are sent.
            tokio::time::sleep(Duration::from_secs(90)).await;
        }
        run
    }

    fn add(&self) {
        self.world.add_with(1, |vm| vm.spec.hardware.disks = vec![disk("keep", 0)]);
    }

    fn act(&self) {
        if self.scenario.made {
            (self.scenario.act)(&self.world, self.vm);
        } else {
            self.add();
        }
    }

    /// True if the VM is as desired and no work is left.
    async fn is_done(&self) -> bool {
        let world = &self.world;
        let vm = self.vm;
        let Disks { roots, data } = world.disks(vm).await;
        let names: Vec<_> = data.into_keys().map(|disk| disk.name.to_string()).collect();
        if world.jobs.with(vm, |vm| vm.ending.is_some())
            || !roots.keys().eq(self.scenario.left.0)
            || names != self.scenario.left.1
        {
            return false;
        }
        let Some((state, generation)) = self.scenario.ends else {
            return world.record(vm).is_none() && world.hypervisor.state(vm).is_none() && world.reserved().await == 0;
        };
        let shown = world.observation(vm).map(|seen| (seen.state, seen.generation.0));
        let is_on = matches!(state, VmState::Running | VmState::Paused);
        let status = world.reconciler().status(vm);
        let is_well = status.is_some_and(|s| s.failure.is_none() && s.doing.is_none() && s.pending.is_empty());
        if shown != Some((state, generation)) || world.hypervisor.active().contains(&vm) != is_on || !is_well {
            return false;
        }
        !is_on || world.live(vm).await.cpus.current == self.scenario.cpus
    }

    async fn done_within(&self, time: Duration) -> bool {
        let end = tokio::time::Instant::now() + time;
        while tokio::time::Instant::now() < end {
            if self.is_done().await {
                return true;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        false
    }

    /// True if the VM's status shows what is wrong.
    fn shows_the_error(&self) -> bool {
        let Some(status) = self.world.reconciler().status(self.vm) else {
            // The remains of a VM without a record have no status.
            return self.world.record(self.vm).is_none();
        };
        let waits = status.doing == Some(Step::EnsureImage) || status.doing == Some(Step::EnsureCd);
        waits
            || matches!(status.hold, Some(Hold::Storage(_)))
            || status.failure.is_some_and(|failure| !failure.error.is_empty() && failure.next_try >= failure.since)
    }

    /// Asserts that nothing was destroyed that no user asked to destroy.
    async fn check(&self, context: &str) {
        assert_eq!(self.world.hypervisor.state(self.foreign), Some(DomainState::Running), "{context}");
        self.world.jobs.with(self.vm, |vm| {
            assert_eq!(vm.violation, None, "{context}");
            assert_eq!(vm.is_registered, vm.claims.images.is_some(), "{context}");
        });
        let touched = self.world.hypervisor.take_changes().into_iter().filter(|(_, vm)| *vm == self.foreign).count();
        assert_eq!(touched, 0, "{context}: a foreign domain was touched");
        let destroys = |boundary: &Boundary| {
            let calls =
                ["remove a disk", "remove all disks", "move all disks aside", "remove old root disks", "undefine"];
            calls.contains(&boundary.call)
        };
        let allowed = self.scenario.ends.is_none() || matches!(self.scenario.name, "remove a disk" | "recreate");
        let destroyed: Vec<_> = self.interceptor.passed().into_iter().filter(destroys).collect();
        assert!(allowed || destroyed.is_empty(), "{context}: {destroyed:?}");
        assert!(self.world.hypervisor.active().len() <= 1, "{context}");
    }
}

/// The places that the scenario passes without a fault.
async fn places(scenario: &Scenario) -> Vec<Place> {
    let run = Run::start(scenario).await;
    run.interceptor.arm(None);
    run.act();
    assert!(
        run.done_within(Duration::from_mins(2)).await,
        "{}: {:#?}",
        scenario.name,
        run.world.reconciler().statuses()
    );
    let places = run.interceptor.places();
    run.check(scenario.name).await;
    places
}

async fn strike(scenario: &Scenario, at: Place, fault: Fault) {
    let mut run = Run::start(scenario).await;
    run.interceptor.arm(Some((at, fault)));
    run.act();
    let mut died = run.interceptor.halted.subscribe();
    let context = format!("{}, {at:?}, {fault:?}", scenario.name);
    if fault == Fault::Death {
        tokio::time::timeout(HEALED_WITHIN, died.wait_for(|died| *died)).await.expect("the fault strikes").unwrap();
        run.world.stop().await;
        run.interceptor.heal();
        run.world.begin();
        assert!(run.done_within(HEALED_WITHIN).await, "{context}: {:#?}", run.world.reconciler().statuses());
        run.check(&context).await;
        return;
    }
    tokio::time::sleep(LASTS).await;
    // A hung call times out after two minutes. If the next one hangs too, only the event still shows the error.
    let is_shown = run.shows_the_error() || run.world.has_failed(run.vm);
    assert!(run.interceptor.struck().is_some(), "{context}: the fault did not strike");
    assert!(is_shown || run.is_done().await, "{context}: no error is shown: {:#?}", run.world.reconciler().statuses());
    run.interceptor.heal();
    assert!(run.done_within(HEALED_WITHIN).await, "{context}: {:#?}", run.world.reconciler().statuses());
    run.check(&context).await;
}

#[tokio::test(start_paused = true)]
async fn guest_that_cannot_be_resumed_after_its_move_has_failed() {
    let scenario = Scenario { ends: Some((VmState::Running, 1)), ..MADE };
    let mut run = Run::start(&scenario).await;
    run.world.stop().await;
    end_move(&run.world, run.vm, true, MoveOutcome::Switched);
    run.interceptor.arm(Some(((Boundary { call: "take a step of an ending", done: false }, 0), Fault::Error)));
    run.world.begin();
    run.world.seen(run.vm, VmState::Failed, 1).await;
    assert!(run.shows_the_error());
    run.interceptor.heal();
    assert!(run.done_within(HEALED_WITHIN).await);
}

#[tokio::test(start_paused = true)]
async fn every_fault_at_every_step_of_every_operation() {
    let mut struck = BTreeSet::new();
    for scenario in scenarios() {
        for at in places(&scenario).await {
            for fault in Fault::ALL {
                strike(&scenario, at, fault).await;
            }
            struck.insert(at.0.call);
        }
    }
    // The list comes from the runs. It is checked here to notice when a call is no longer reached.
    expect![[r#"
        {
            "adjust",
            "ask the agent of",
            "define",
            "enforce the rules",
            "fence",
            "fetch an image",
            "find",
            "find a disk",
            "find a root disk",
            "force off",
            "list",
            "list all disks",
            "list disks",
            "list missing disks",
            "list reservations",
            "look at the claims",
            "look for an ending",
            "make a disk",
            "make a root disk",
            "move all disks aside",
            "register",
            "release an address",
            "remove a disk",
            "remove old root disks",
            "reserve an address",
            "resume",
            "scan the network",
            "shut down",
            "start",
            "suspend",
            "take a step of a claim",
            "take a step of an ending",
            "take disks back",
            "undefine",
        }
    "#]]
    .assert_debug_eq(&struck);
}

/// Shows that the checks notice a daemon that destroys something without a request.
#[tokio::test(start_paused = true)]
#[should_panic(expected = "move all disks aside")]
async fn unrequested_destruction_fails_the_checks() {
    let stop = scenarios().into_iter().find(|scenario| scenario.name == "stop").unwrap();
    let run = Run::start(&stop).await;
    run.interceptor.arm(None);
    run.world.set_location(run.vm, VmLocation::Gone);
    run.world.forget(run.vm);
    run.world.until("the VM is removed", || run.world.hypervisor.state(run.vm).is_none()).await;
    run.check("a VM that was forgotten").await;
}
