//! Tests the whole of reconcile against the fakes, on paused time: minutes pass instantly, and the same script always gives the
//! same run.

mod busy;
mod cluster;
mod faults;
mod interceptor;
mod real;
mod stops;
mod verbs;
mod world;

use super::{Hold, Step, VmLocation};
use std::time::Duration;
use tokio::time::Instant;
use waifud_hypervisor::{DomainState, Hypervisor as _, OffReason, fake::HypervisorOp};
use waifud_model::{
    event::EventKind,
    ids::Generation,
    observed::VmState,
    vm::{Desired, Phase, RestartPolicy},
};
use waifud_storage::{
    images::{ImageStore, fake::ImageOp},
    volumes::Volumes,
};
use world::World;

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test(start_paused = true)]
async fn new_vm_is_created_and_runs() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    assert_eq!(world.states(vm), [VmState::Pending, VmState::Fetching, VmState::Preparing, VmState::Running]);
    assert_eq!(world.changes(vm), [HypervisorOp::Define, HypervisorOp::Start]);
    let spec = world.hypervisor.spec(vm).unwrap();
    assert_eq!((spec.title.as_str(), spec.nic.mtu), ("web-1", 1420));
    assert_eq!(world.reserved().await, 1);
    assert!(world.images.present(super::samples::image().version).await);
    world.reported(vm, EventKind::Started, false).await;
    let status = world.reconciler().status(vm).unwrap();
    assert_eq!((status.doing, status.hold, status.failure), (None, None, None));
}

#[tokio::test(start_paused = true)]
async fn crashed_guest_restarts_with_growing_delay() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    for wait in [1, 2, 4, 8] {
        world.hypervisor.crash(vm);
        let died = Instant::now();
        world.seen(vm, VmState::Crashed, 1).await;
        assert!(matches!(world.reconciler().status(vm).unwrap().hold, Some(Hold::Restart(_))));
        world.seen(vm, VmState::Running, 1).await;
        assert_eq!(died.elapsed().as_secs(), wait);
    }
    assert_eq!(world.reconciler().status(vm).unwrap().restarts, 4);
    // After a long stable run the next crash counts as the first one.
    tokio::time::sleep(11 * MINUTE).await;
    world.hypervisor.crash(vm);
    let died = Instant::now();
    world.seen(vm, VmState::Crashed, 1).await;
    world.seen(vm, VmState::Running, 1).await;
    assert_eq!(died.elapsed().as_secs(), 1);
    assert_eq!(world.count(vm, EventKind::Crashed).await, 5);
}

/// cloud-init reports this only once per instance, and neither a restart of the VM nor one of waifud begins a new instance.
#[tokio::test(start_paused = true)]
async fn cloud_init_done_survives_restarts_until_the_instance_changes() {
    let mut world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    let done = |world: &World| world.observation(vm).is_some_and(|seen| seen.cloud_init_done);
    assert!(!done(&world));
    world.hypervisor.note_cloud_init(vm, 1).await.unwrap();
    world.until("cloud-init is shown as done", || done(&world)).await;
    world.set_power(vm, Desired::Stopped);
    world.seen(vm, VmState::Stopped, 2).await;
    assert!(done(&world));
    world.set_power(vm, Desired::Running);
    world.seen(vm, VmState::Running, 3).await;
    world.stop().await;
    world.begin();
    world.seen(vm, VmState::Running, 3).await;
    assert!(done(&world));
    world.change(vm, |vm| vm.instance += 1);
    world.seen(vm, VmState::Running, 4).await;
    assert!(!done(&world), "cloud-init has yet to run again");
}

#[tokio::test(start_paused = true)]
async fn restart_policy_never_leaves_a_crashed_guest_off() {
    let world = World::start();
    let vm = world.add_with(1, |vm| vm.spec.restart = RestartPolicy::Never);
    world.seen(vm, VmState::Running, 1).await;
    world.hypervisor.crash(vm);
    world.seen(vm, VmState::Crashed, 1).await;
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::Crashed)));
    assert_eq!(world.count(vm, EventKind::Crashed).await, 1);
}

#[tokio::test(start_paused = true)]
async fn shutdown_from_inside_becomes_the_desired_state() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.hypervisor.power_off_inside(vm);
    world.reported(vm, EventKind::Stopped, true).await;
    world.seen(vm, VmState::Stopped, 2).await;
    assert_eq!(world.record(vm).unwrap().desired, Desired::Stopped);
    // It still starts on request.
    world.set_power(vm, Desired::Running);
    world.seen(vm, VmState::Running, 3).await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_from_inside_while_waifud_was_off_is_respected() {
    let mut world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.stop().await;
    world.hypervisor.power_off_inside(vm);
    world.begin();
    world.seen(vm, VmState::Stopped, 2).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::ShutDown)));
}

#[tokio::test(start_paused = true)]
async fn crash_while_waifud_was_off_is_reported_once_and_restarted() {
    let mut world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.stop().await;
    world.hypervisor.crash(vm);
    world.begin();
    world.seen(vm, VmState::Running, 1).await;
    assert_eq!(world.count(vm, EventKind::Crashed).await, 1);
}

#[tokio::test(start_paused = true)]
async fn shutdown_from_inside_is_reported_once_quorum_returns() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.set_quorum(false);
    world.hypervisor.power_off_inside(vm);
    tokio::time::sleep(5 * MINUTE).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::ShutDown)));
    world.set_quorum(true);
    world.seen(vm, VmState::Stopped, 2).await;
}

#[tokio::test(start_paused = true)]
async fn host_reboot_starts_its_guests_again() {
    let mut world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.stop().await;
    world.hypervisor.reboot_host();
    world.begin();
    world.seen(vm, VmState::Running, 1).await;
}

#[tokio::test(start_paused = true)]
async fn guest_shuts_down_on_request() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.set_power(vm, Desired::Stopped);
    world.seen(vm, VmState::Stopping, 2).await;
    world.seen(vm, VmState::Stopped, 2).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::ShutDown)));
    world.reported(vm, EventKind::Stopped, false).await;
}

#[tokio::test(start_paused = true)]
async fn guest_started_during_its_shutdown_runs_again() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.set_power(vm, Desired::Stopped);
    world.seen(vm, VmState::Stopping, 2).await;
    world.set_power(vm, Desired::Running);
    tokio::time::sleep(MINUTE).await;
    world.seen(vm, VmState::Running, 3).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Running));
    assert_eq!(world.record(vm).unwrap().desired, Desired::Running, "our shutdown is not one from inside");
}

#[tokio::test(start_paused = true)]
async fn deleted_vm_is_removed_completely_and_confirmed() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.change(vm, |vm| vm.phase = Phase::Deleting);
    world.gone(vm).await;
    assert_eq!(world.hypervisor.state(vm), None);
    assert!(world.volumes.list().await.unwrap().is_empty());
    assert_eq!(world.reserved().await, 0);
    world.until("its status is removed", || world.reconciler().status(vm).is_none()).await;
    world.until("its observation is removed", || world.observation(vm).is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_does_not_wait_for_an_image_download() {
    let world = World::start();
    world.images.faults.hang(ImageOp::Fetch);
    let vm = world.add(1);
    world.seen(vm, VmState::Fetching, 1).await;
    assert_eq!(world.reconciler().status(vm).unwrap().doing, Some(Step::EnsureImage));
    world.change(vm, |vm| vm.phase = Phase::Deleting);
    world.gone(vm).await;
}

#[tokio::test(start_paused = true)]
async fn unknown_vm_is_removed_only_after_the_cluster_confirms_deletion() {
    let mut world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.stop().await;
    // The replica does not know the VM, and without quorum the cluster cannot be asked.
    world.forget(vm);
    world.set_quorum(false);
    world.begin();
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Running));
    // The cluster knows it on another node, so it must not be removed here.
    world.set_quorum(true);
    world.set_location(vm, VmLocation::Elsewhere);
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Running));
    world.set_location(vm, VmLocation::Gone);
    world.until("it is removed", || world.hypervisor.state(vm).is_none()).await;
    assert!(world.volumes.list().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn replica_without_a_cluster_removes_nothing() {
    let mut world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.stop().await;
    world.set_ready(false);
    world.set_location(vm, VmLocation::Gone);
    let _ = world.changes(vm);
    world.begin();
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.changes(vm), []);
    world.set_ready(true);
    world.seen(vm, VmState::Running, 1).await;
}

#[tokio::test(start_paused = true)]
async fn failed_step_is_shown_and_retried_until_it_succeeds() {
    let world = World::start();
    world.hypervisor.faults.fail(HypervisorOp::Start, 3);
    let began = Instant::now();
    let vm = world.add(1);
    world.seen(vm, VmState::Failed, 1).await;
    let failure = world.reconciler().status(vm).unwrap().failure.unwrap();
    assert_eq!((failure.step, failure.attempts), (Some(Step::Start), 1));
    assert_eq!(failure.error, format!("the hypervisor could not start VM {vm}: injected fault in Start"));
    assert_eq!(failure.next_try.since(failure.since), Duration::from_secs(1));
    world.seen(vm, VmState::Running, 1).await;
    assert_eq!(began.elapsed().as_secs(), 1 + 2 + 4);
    assert_eq!(world.reconciler().status(vm).unwrap().failure, None);
    assert_eq!(world.count(vm, EventKind::Failed).await, 1, "one problem is reported once");
}

#[tokio::test(start_paused = true)]
async fn step_without_effect_is_an_error_not_a_busy_loop() {
    let world = World::start();
    world.hypervisor.pretend_success(HypervisorOp::Start, true);
    let vm = world.add(1);
    world.seen(vm, VmState::Failed, 1).await;
    let failure = world.reconciler().status(vm).unwrap().failure.unwrap();
    assert_eq!(failure.error, "nothing changed although it was done");
    tokio::time::sleep(MINUTE).await;
    let starts = world.changes(vm).into_iter().filter(|op| *op == HypervisorOp::Start).count();
    assert!((5..20).contains(&starts), "{starts} starts in a minute");
    assert_eq!(world.count(vm, EventKind::Started).await, 0);
    world.hypervisor.pretend_success(HypervisorOp::Start, false);
    world.seen(vm, VmState::Running, 1).await;
}

#[tokio::test(start_paused = true)]
async fn silent_hypervisor_makes_states_unknown_never_gone() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.hypervisor.set_down(true);
    world.seen(vm, VmState::Unknown, 1).await;
    let _ = world.changes(vm);
    tokio::time::sleep(20 * MINUTE).await;
    assert_eq!(world.observation(vm).unwrap().state, VmState::Unknown);
    let back = Instant::now();
    world.hypervisor.set_down(false);
    world.seen(vm, VmState::Running, 1).await;
    assert!(back.elapsed() < Duration::from_secs(1), "its return triggers a new pass at once");
    assert_eq!(world.changes(vm), []);
}

#[tokio::test(start_paused = true)]
async fn hung_hypervisor_call_times_out_and_is_retried() {
    let world = World::start();
    world.hypervisor.faults.hang(HypervisorOp::Start);
    let vm = world.add(1);
    world.seen(vm, VmState::Unknown, 1).await;
    let failure = world.reconciler().status(vm).unwrap().failure.unwrap();
    assert_eq!(failure.error, "the hypervisor did not answer within 25 s when asked to start");
    world.hypervisor.faults.release(HypervisorOp::Start);
    world.seen(vm, VmState::Running, 1).await;
}

#[tokio::test(start_paused = true)]
async fn hung_listing_does_not_delay_new_vms() {
    let world = World::start();
    world.hypervisor.faults.hang(HypervisorOp::List);
    tokio::time::sleep(MINUTE).await;
    let began = Instant::now();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    assert!(began.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn restart_adopts_running_guests_without_touching_them() {
    let mut world = World::start();
    let vms = [world.add(1), world.add(2)];
    for vm in vms {
        world.seen(vm, VmState::Running, 1).await;
        world.reported(vm, EventKind::Started, false).await;
    }
    world.stop().await;
    let _ = world.hypervisor.take_changes();
    world.begin();
    for vm in vms {
        world.seen(vm, VmState::Running, 1).await;
    }
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.hypervisor.take_changes(), []);
    assert_eq!(world.count(vms[0], EventKind::Started).await, 1, "adopted guests are not reported as started");
}

#[tokio::test(start_paused = true)]
async fn foreign_domain_is_never_touched() {
    let world = World::start();
    let foreign = super::samples::vm(7).id;
    world.hypervisor.add_foreign(foreign);
    world.set_location(foreign, VmLocation::Gone);
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.hypervisor.take_changes(), []);
    // The same holds for one of our VMs with that id: it cannot be created and shows an error.
    let vm = world.add(7);
    assert_eq!(vm, foreign);
    world.seen(vm, VmState::Failed, 1).await;
    let failure = world.reconciler().status(vm).unwrap().failure.unwrap();
    assert!(failure.error.contains("does not belong to this cluster"), "{}", failure.error);
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Running));
}

#[tokio::test(start_paused = true)]
async fn next_listing_finds_what_lost_events_missed() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.hypervisor.lose_events(true);
    world.hypervisor.crash(vm);
    let died = Instant::now();
    world.seen(vm, VmState::Crashed, 1).await;
    assert!(died.elapsed() <= Duration::from_secs(30));
    world.seen(vm, VmState::Running, 1).await;
}

#[tokio::test(start_paused = true)]
async fn missing_root_disk_is_not_replaced_by_an_empty_one() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.set_power(vm, Desired::Stopped);
    world.seen(vm, VmState::Stopped, 2).await;
    world.volumes.remove(vm).await.unwrap();
    world.set_power(vm, Desired::Running);
    world.seen(vm, VmState::Failed, 3).await;
    let hold = world.reconciler().status(vm).unwrap().hold;
    let Some(Hold::RootMissing(Some(path))) = hold else { panic!("the missing disk is not shown: {hold:?}") };
    assert!(path.ends_with(format!("{vm}.qcow2")), "{path:?}");
    assert_eq!(world.volumes.find(vm, 1).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn vm_without_a_template_never_gets_an_empty_disk() {
    let world = World::start();
    let vm = world.add_with(1, |vm| vm.spec.image = waifud_model::vm::ImageRef::none());
    world.seen(vm, VmState::Failed, 1).await;
    assert_eq!(world.volumes.find(vm, 1).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn stale_record_changes_nothing() {
    let world = World::start();
    let vm = world.add_with(1, |vm| vm.generation = Generation(5));
    world.seen(vm, VmState::Running, 5).await;
    let _ = world.changes(vm);
    world.change(vm, |vm| {
        vm.generation = Generation(3);
        vm.desired = Desired::Stopped;
    });
    world
        .until("the domain is ahead of the record", || {
            matches!(world.reconciler().status(vm).unwrap().hold, Some(Hold::Behind { domain: Generation(5) }))
        })
        .await;
    assert_eq!(world.changes(vm), []);
}
