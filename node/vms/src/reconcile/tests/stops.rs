//! Tests stops that the guest cannot see or that the hypervisor refuses, and changes of VMs that are off.

use super::World;
use crate::reconcile::{Hold, Step};
use std::time::Duration;
use tokio::time::Instant;
use waifud_hypervisor::{DomainState, OffReason, PauseReason, fake::HypervisorOp};
use waifud_model::{
    ids::{Generation, VmId},
    observed::{VmObservation, VmState},
    vm::Desired,
};

async fn running() -> (World, VmId) {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    let _ = world.changes(vm);
    (world, vm)
}

#[tokio::test(start_paused = true)]
async fn paused_guest_is_resumed_before_it_is_asked_to_stop() {
    let (world, vm) = running().await;
    world.set_power(vm, Desired::Paused);
    world.seen(vm, VmState::Paused, 2).await;
    let _ = world.changes(vm);
    world.set_power(vm, Desired::Stopped);
    world.seen(vm, VmState::Stopped, 3).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::ShutDown)));
    assert_eq!(world.changes(vm)[..2], [HypervisorOp::Resume, HypervisorOp::Shutdown]);
}

#[tokio::test(start_paused = true)]
async fn stop_and_reboot_cut_the_power_only_after_a_named_grace() {
    for (desired, reboots, end) in [(Desired::Stopped, 0, VmState::Stopped), (Desired::Running, 1, VmState::Running)] {
        let (world, vm) = running().await;
        world.hypervisor.ignore_shutdown(vm);
        world.change(vm, |vm| (vm.desired, vm.reboots) = (desired, reboots));
        tokio::time::sleep(Duration::from_secs(605)).await;
        assert_eq!(world.changes(vm), [HypervisorOp::Shutdown; 61]);
        let status = world.reconciler().status(vm).unwrap();
        assert_eq!(status.observation.state, VmState::Stopping);
        assert!(status.held().unwrap().contains("still on"));

        let asked = Instant::now();
        world.change(vm, |vm| vm.grace = Some(30));
        world.seen(vm, end, 3).await;
        assert_eq!(asked.elapsed().as_secs(), 30);
        assert!(world.changes(vm).contains(&HypervisorOp::ForceStop));
    }
}

#[tokio::test(start_paused = true)]
async fn new_root_disk_forces_a_guest_off_after_a_minute() {
    let (world, vm) = running().await;
    world.hypervisor.ignore_shutdown(vm);
    let asked = Instant::now();
    world.change(vm, |vm| (vm.desired, vm.disk_life) = (Desired::Stopped, 2));
    world.seen(vm, VmState::Stopped, 2).await;
    assert_eq!(asked.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn refused_shutdown_request_does_not_extend_the_grace_period() {
    let (world, vm) = running().await;
    world.hypervisor.faults.fail(HypervisorOp::Shutdown, u32::MAX);
    let asked = Instant::now();
    world.change(vm, |vm| (vm.desired, vm.grace) = (Desired::Stopped, Some(20)));
    world.seen(vm, VmState::Stopped, 2).await;
    assert_eq!(asked.elapsed().as_secs(), 20);
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::Destroyed)));
}

#[tokio::test(start_paused = true)]
async fn guest_paused_for_a_job_is_stopped_after_it() {
    let (world, vm) = running().await;
    world.hypervisor.pause(vm, PauseReason::Busy);
    world.seen(vm, VmState::Paused, 1).await;
    world.set_power(vm, Desired::Stopped);
    let waits = || matches!(world.reconciler().status(vm).and_then(|status| status.hold), Some(Hold::Job(_)));
    world.until("the stop waits for the job", waits).await;
    assert_eq!(world.changes(vm), [], "the job is not disturbed");
    world.hypervisor.pause(vm, PauseReason::Asked);
    world.seen(vm, VmState::Stopped, 2).await;
    assert_eq!(world.hypervisor.state(vm), Some(DomainState::Off(OffReason::ShutDown)));
    assert!(!world.has_failed(vm));
}

#[tokio::test(start_paused = true)]
async fn quick_changes_of_a_stopped_vm_do_not_fail() {
    let world = World::start();
    let vm = world.add_with(1, |vm| vm.desired = Desired::Stopped);
    world.seen(vm, VmState::Stopped, 1).await;
    world.hypervisor.faults.hang(HypervisorOp::Define);
    world.change(vm, |vm| vm.spec.cpus = 2);
    let defines = || world.reconciler().status(vm).is_some_and(|status| status.doing == Some(Step::DefineDomain));
    world.until("the first change is applied", defines).await;
    world.change(vm, |vm| vm.spec.cpus = 3);
    // The second change arrives while the first one is still being applied.
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.hypervisor.faults.release(HypervisorOp::Define);
    world.seen(vm, VmState::Stopped, 3).await;
    assert!(!world.states(vm).contains(&VmState::Failed) && !world.has_failed(vm));
}

#[tokio::test(start_paused = true)]
async fn old_guest_never_satisfies_a_restore_after_a_restart() {
    let (mut world, vm) = running().await;
    world.stop().await;
    world.hypervisor.faults.hang(HypervisorOp::ForceStop);
    world.change(vm, |vm| vm.disk_life += 1);
    world.begin();
    let stops = || world.reconciler().status(vm).is_some_and(|status| status.doing == Some(Step::ForceStop));
    world.until("the old guest is being stopped", stops).await;
    let history = world.history();
    let is_done =
        |(_, seen): &(VmId, VmObservation)| seen.state == VmState::Running && seen.generation == Generation(2);
    assert!(!history.iter().any(is_done), "{history:?}");
}
