//! Tests what happens to disks and guests when something that they need is missing: no disk is deleted or replaced unless a user gave it
//! up, and no guest is stopped that could not be started again.

use super::*;
use crate::reconcile::{Step, VmLocation};
use std::net::Ipv4Addr;
use waifud_hypervisor::Hypervisor as _;
use waifud_storage::images::fake::ImageOp;

/// Simulates a host reboot after which libvirt has lost its definitions and the disks' file system is not mounted.
async fn reinstalled(world: &mut World, vm: VmId) -> waifud_storage::volumes::fake::LostDisks {
    world.stop().await;
    world.hypervisor.reboot_host();
    world.hypervisor.undefine(vm).await.unwrap();
    let lost = world.volumes.lose(vm);
    world.begin();
    lost
}

#[tokio::test(start_paused = true)]
async fn missing_disks_are_never_replaced_by_empty_ones() {
    for has_records in [true, false] {
        let (mut world, vm) = running().await;
        world.change(vm, |vm| vm.spec.hardware.disks = vec![data("a", 0, 1)]);
        world.seen(vm, VmState::Running, 2).await;
        let lost = reinstalled(&mut world, vm).await;
        if !has_records {
            // Now only the cluster knows that the guest has run.
            world.volumes.forget_records();
        }
        world.seen(vm, VmState::Failed, 2).await;
        tokio::time::sleep(10 * MINUTE).await;
        assert_eq!(world.disks(vm).await, waifud_storage::volumes::Disks::default());
        let status = world.reconciler().status(vm).unwrap();
        let shown = status.hold.map(|hold| hold.to_string()).or(status.failure.map(|failure| failure.error)).unwrap();
        let mount = shown.find("mount");
        let reinit = shown.find("reinit");
        assert!(mount.is_some() && mount < reinit, "the likely cause comes first: {shown}");
        world.volumes.put_back(lost);
        world.seen(vm, VmState::Running, 2).await;
        assert_eq!(world.live(vm).await.disks.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn recreating_a_vm_never_deletes_its_missing_disk() {
    let (mut world, vm) = running().await;
    world.stop().await;
    world.hypervisor.reboot_host();
    let first = world.volumes.lose(vm);
    world.begin();
    world.seen(vm, VmState::Failed, 1).await;
    world.change(vm, |vm| vm.disk_life = 2);
    world.seen(vm, VmState::Running, 2).await;
    // The old file system is mounted over the new disk, and the user recreates the VM once more.
    world.stop().await;
    world.hypervisor.reboot_host();
    let second = world.volumes.lose(vm);
    world.volumes.put_back(first);
    world.begin();
    world.seen(vm, VmState::Failed, 2).await;
    world.change(vm, |vm| vm.disk_life = 3);
    world.seen(vm, VmState::Running, 3).await;
    world.volumes.put_back(second);
    tokio::time::sleep(10 * MINUTE).await;
    for disk_life in 1..=3 {
        assert!(world.volumes.find(vm, disk_life).await.unwrap().is_some(), "the disk of life {disk_life}");
    }
    assert!(world.disks(vm).await.roots.into_keys().eq([3]));
}

#[tokio::test(start_paused = true)]
async fn reboot_waits_until_the_image_for_the_next_start_exists() {
    type Change = fn(&mut Vm);
    let changes: [(Change, u32); 2] = [(|vm| vm.reboots = 1, 1), (|vm| vm.disk_life = 2, 2)];
    for (change, disk_life) in changes {
        let (world, vm) = running().await;
        world.images.remove(samples::image().version);
        world.images.faults.fail(ImageOp::Fetch, 3);
        world.change(vm, change);
        let fetching = || world.reconciler().status(vm).and_then(|status| status.failure);
        world.until("the failure is shown", || fetching().is_some_and(|t| t.step == Some(Step::EnsureImage))).await;
        assert_eq!(world.hypervisor.state(vm), Some(DomainState::Running));
        assert_eq!(power(&world, vm), []);
        world.until("the guest is restarted", || power(&world, vm).contains(&HypervisorOp::Start)).await;
        world.seen(vm, VmState::Running, 2).await;
        world
            .until_async("one root disk is left", async || world.disks(vm).await.roots.into_keys().eq([disk_life]))
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn disks_and_guests_newer_than_a_restored_state_are_kept() {
    let (mut world, vm) = running().await;
    world.change(vm, |vm| vm.spec.hardware.disks = vec![data("a", 0, 1)]);
    world.seen(vm, VmState::Running, 2).await;
    world.stop().await;
    world.keep_disk("a");
    // The state was restored from a backup older than the disk, and the VM's record has changed since.
    world.change(vm, |vm| vm.spec.hardware.disks.clear());
    world.begin();
    world.seen(vm, VmState::Running, 3).await;
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(world.live(vm).await.disks.len(), 2, "the guest keeps the disk");
    assert!(world.pending(vm)[0].contains("nobody removed this disk"), "{:?}", world.pending(vm));
    world.change(vm, |vm| vm.reboots = 1);
    world.seen(vm, VmState::Running, 4).await;
    tokio::time::sleep(10 * MINUTE).await;
    let a = DataVolume::from(&data("a", 0, 1));
    assert_eq!(world.live(vm).await.disks.len(), 1);
    assert!(world.volumes.find_data(vm, &a).await.unwrap().is_some(), "the disk is not deleted");
    assert_eq!(world.reconciler().status(vm).unwrap().failure, None);
    // The restored state does not know the VM at all.
    world.set_location(vm, VmLocation::Elsewhere);
    world.forget(vm);
    let _ = world.changes(vm);
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!((world.changes(vm), world.hypervisor.state(vm)), (vec![], Some(DomainState::Running)));
    assert!(world.volumes.find(vm, 1).await.unwrap().is_some());
    // The restored state does not know that the guest's address is in use, and assigns it to the next VM.
    let next = world.add_with(2, |next| next.ip = Ipv4Addr::new(10, 77, 1, 1));
    let failure = || world.reconciler().status(next).and_then(|status| status.failure).map(|failure| failure.error);
    world
        .until("the address conflict is shown", || failure().is_some_and(|error| error.contains("10.77.1.1 is in use")))
        .await;
    assert_ne!(world.hypervisor.state(next), Some(DomainState::Running));
    world.hypervisor.force_stop(vm).await.unwrap();
    world.seen(next, VmState::Running, 1).await;
}
