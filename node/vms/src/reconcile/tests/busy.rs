//! Tests for a busy host: slow starts, many VMs and slow reads.

use super::{
    World,
    interceptor::{Boundary, Fault, Interceptor},
};
use std::time::Duration;
use tokio::time::Instant;
use waifud_hypervisor::{DomainState, Hypervisor as _, fake::HypervisorOp};
use waifud_model::{
    hardware::DataDisk,
    ids::{Generation, VmId},
    observed::VmState,
    size::ByteSize,
    vm::{Desired, Phase},
};

#[tokio::test(start_paused = true)]
async fn stops_and_deletions_overtake_starts() {
    let world = World::start();
    world.hypervisor.faults.delay(HypervisorOp::Start, Duration::from_secs(20));
    let vms: Vec<VmId> = (1..=9).map(|seed| world.add(seed)).collect();
    let running = || -> Vec<VmId> {
        vms.iter().copied().filter(|vm| world.hypervisor.state(*vm) == Some(DomainState::Running)).collect()
    };
    world.until("one guest runs", || !running().is_empty()).await;
    let first = running()[0];
    let begun: Vec<VmId> = started(&world);
    let waiting: Vec<VmId> = vms.iter().copied().filter(|vm| !begun.contains(vm)).collect();
    assert!(waiting.len() >= 4, "{} of {} have begun to start", begun.len(), vms.len());

    world.set_power(waiting[0], Desired::Stopped);
    world.change(waiting[1], |vm| vm.phase = Phase::Deleting);
    world.change(first, |vm| vm.phase = Phase::Deleting);
    world.seen(waiting[0], VmState::Stopped, 2).await;
    world.gone(waiting[1]).await;
    world.gone(first).await;
    let more = running().len();
    assert!(more <= 1, "they waited until {more} more guests ran");
    assert!(started(&world).iter().all(|vm| !waiting[..2].contains(vm)), "starts that have not begun are abandoned");
    for vm in &waiting[2..] {
        world.seen(*vm, VmState::Running, 1).await;
    }
}

/// The VMs that the hypervisor was asked to start since the last call.
fn started(world: &World) -> Vec<VmId> {
    let changes = world.hypervisor.take_changes().into_iter();
    changes.filter(|(op, _)| *op == HypervisorOp::Start).map(|(_, vm)| vm).collect()
}

#[tokio::test(start_paused = true)]
async fn same_script_with_many_vms_gives_the_same_run() {
    let run = async || {
        let world = World::start();
        world.hypervisor.faults.delay(HypervisorOp::Start, Duration::from_millis(305));
        let vms: Vec<_> = (1..=50).map(|seed| world.add(seed)).collect();
        world.hypervisor.faults.fail(HypervisorOp::Define, 7);
        for vm in vms {
            world.seen(vm, VmState::Running, 1).await;
        }
        (world.hypervisor.take_changes(), world.history())
    };
    assert_eq!(run().await, run().await);
}

/// A read is slow after a start without quorum, for example, when a node waits for the updates that it may have missed.
#[tokio::test(start_paused = true)]
async fn slow_read_does_not_delay_the_next_change() {
    let world = World::start();
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    world.set_reading(Duration::from_secs(10));
    world.set_power(vm, Desired::Stopped);
    world.seen(vm, VmState::Stopped, 2).await;
    world.set_reading(Duration::ZERO);
    world.set_power(vm, Desired::Running);
    let asked = Instant::now();
    world.seen(vm, VmState::Running, 3).await;
    assert!(asked.elapsed() < Duration::from_secs(2), "{:?}", asked.elapsed());
}

#[tokio::test(start_paused = true)]
async fn half_done_change_is_not_shown_as_done() {
    let interceptor = Interceptor::new();
    let world = World::start_intercepted(&interceptor);
    let vm = world.add(1);
    world.seen(vm, VmState::Running, 1).await;
    let disk = DataDisk { name: "data".parse().unwrap(), slot: 0, size: ByteSize::mib(1), born: Generation(2) };
    tokio::time::sleep(Duration::from_secs(5)).await;
    // The disks cannot be examined once a pass has marked the guest with the second generation.
    interceptor.arm(Some(((Boundary { call: "look at the claims", done: false }, 1), Fault::Error)));
    world.change(vm, |vm| vm.spec.hardware.disks.push(disk));
    world.until("the hold", || world.reconciler().status(vm).is_some_and(|status| status.hold.is_some())).await;
    assert_eq!(world.hypervisor.find(vm).await.unwrap().unwrap().started, Some(Generation(2)));
    assert_eq!(world.observation(vm).unwrap().generation, Generation(1));
}
