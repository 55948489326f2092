//! What every kind of pool must do.

use super::{
    fixture::{IMAGE, Node, cells, for_qemu, id, planned, run, tested},
    mib,
};
use crate::volumes::{DataVolume, SnapshotDisk, VolumeError, Volumes as _, Which};
use futures::future::join_all;
use std::fs;
use waifud_model::{
    ids::Generation,
    name::PoolName,
    size::ByteSize,
    storage::{PoolHealth, PoolKind},
    template::ImageFormat,
};

#[tokio::test]
async fn any_snapshot_is_restored_with_its_disks_and_sizes() {
    let node = Node::new();
    let mut vm = node.vm().await;
    node.add_disk(&mut vm, tested()).await;
    for number in 1..=3 {
        node.write(&vm, number, 1).await;
        node.snapshot(&vm, number).await.unwrap();
        vm.spec.disk = mib(number + 1);
        node.ensure(&vm).await.unwrap();
    }
    let sizes = node.pools.snapshot_sizes(vm.id, &node.pools.snapshots(vm.id).await.unwrap()).await.unwrap();
    assert!(sizes.len() == 3 && sizes.values().all(|size| size.as_bytes() > 0), "{sizes:?}");
    assert_eq!(node.restore(&mut vm, 1).await, [IMAGE, 1, 0, 0]);
    assert_eq!(vm.spec.disk, mib(1));
    assert_eq!(node.pools.waiting_variables(vm.id, vm.disk_life).await.unwrap().unwrap(), b"1");
    node.write(&vm, 1, 7).await;
    assert_eq!(node.restore(&mut vm, 3).await, [IMAGE, 1, 1, 1]);
    assert_eq!(vm.spec.disk, mib(3));
    vm.spec.disk = mib(1);
    assert!(matches!(node.ensure(&vm).await, Err(VolumeError::Shrink { .. })));
    node.pools.remove(vm.id).await.unwrap();
    assert_eq!(node.stored(), [""; 0]);
}

#[tokio::test]
async fn snapshots_are_deleted_in_any_order() {
    let node = Node::new();
    // The second and the third one are both based on the first.
    let contents = [[IMAGE, 1, 0, 0], [IMAGE, 1, 2, 0], [IMAGE, 1, 0, 3]];
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let mut vm = node.vm().await;
        for number in 1..=3_u8 {
            if number == 3 {
                node.restore(&mut vm, 1).await;
            }
            node.write(&vm, number.into(), number).await;
            node.snapshot(&vm, number.into()).await.unwrap();
        }
        let mut now = contents[2];
        for (at, number) in order.into_iter().enumerate() {
            node.delete(&vm, number).await.unwrap();
            assert_eq!(node.read(&vm).await, now, "{order:?} after {number}");
            if let Some(&next) = order.get(at + 1) {
                now = contents[usize::try_from(next).unwrap() - 1];
                assert_eq!(node.restore(&mut vm, next).await, now, "{order:?}: {next}");
            }
        }
        assert_eq!(node.pools.snapshots(vm.id).await.unwrap(), []);
        node.pools.remove_old_lives(vm.id, u32::MAX).await.unwrap();
        assert_eq!(node.stored(), [""; 0], "{order:?}");
    }
}

#[tokio::test]
async fn moved_disk_leaves_its_snapshots_restorable() {
    let node = Node::new();
    let mut vm = node.vm().await;
    node.add_disk(&mut vm, PoolName::default()).await;
    node.write(&vm, 1, 1).await;
    node.snapshot(&vm, 1).await.unwrap();
    for (cell, pool) in [(2, PoolName::default()), (3, tested())] {
        node.move_root(&vm, &pool).await.unwrap();
        node.ensure(&vm).await.unwrap();
        node.write(&vm, cell, 2).await;
    }
    assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 2]);
    assert_eq!(node.restore(&mut vm, 1).await, [IMAGE, 1, 0, 0]);
}

#[tokio::test]
async fn disk_that_is_detached_during_a_move_is_kept_once() {
    let node = Node::new();
    let mut vm = node.vm().await;
    node.add_disk(&mut vm, tested()).await;
    let data = DataVolume::from(&vm.spec.hardware.disks[0]);
    node.pools.begin_move(vm.id, &Which::Data(data.clone()), &PoolName::default()).await.unwrap();
    node.pools.keep_data(vm.id, &data).await.unwrap();
    let kept = node.pools.inventory().await.unwrap().into_iter().filter(|disk| disk.is_kept);
    assert_eq!(kept.map(|disk| disk.pool).collect::<Vec<_>>(), [tested()]);
}

#[tokio::test]
async fn copy_and_export_outlive_their_original() {
    let node = Node::new();
    let vm = node.vm().await;
    node.write(&vm, 1, 1).await;
    let snapshot = node.snapshot(&vm, 1).await.unwrap();
    node.write(&vm, 2, 2).await;
    let copy = planned();
    node.pools.copy_snapshot(vm.id, &snapshot, copy.id).await.unwrap();
    let exported = node.pools.export(vm.id, &snapshot).await.unwrap();
    node.pools.remove(vm.id).await.unwrap();
    assert_eq!(node.read(&copy).await, [IMAGE, 1, 0, 0]);
    node.pools.remove(copy.id).await.unwrap();
    fs::remove_file(&node.image).unwrap();
    assert_eq!(cells(exported.path(), ImageFormat::Qcow2), [IMAGE, 1, 0, 0]);
    assert_eq!(node.stored(), [""; 0]);
}

#[tokio::test]
async fn snapshot_is_read_for_a_backup_and_written_to_any_pool() {
    let node = Node::new();
    let mut vm = node.vm().await;
    node.write(&vm, 1, 1).await;
    let snapshot = node.snapshot(&vm, 1).await.unwrap();
    let SnapshotDisk { which, content: mut disk, .. } =
        node.pools.open_snapshot(vm.id, &snapshot, None).await.unwrap().remove(0);
    // Neither later writes nor a restore disturb the reader, and it does not hold them up.
    node.write(&vm, 2, 2).await;
    assert_eq!(node.restore(&mut vm, 1).await, [IMAGE, 1, 0, 0]);
    let mut content = vec![0; usize::try_from(disk.size()).unwrap()];
    for range in disk.data_ranges().unwrap() {
        disk.read_exact_at(&mut content[range.start as usize..range.end as usize], range.start).unwrap();
    }
    assert!(disk.read_exact_at(&mut [0; 512], disk.size()).is_err());
    disk.close().await.unwrap();
    node.tidy(&vm).await.unwrap();
    for pool in [tested(), PoolName::default()] {
        let restored = planned();
        let mut disk = node.pools.create_open(restored.id, &which, &pool, mib(1)).await.unwrap();
        disk.write_all_at(&content, 0).and_then(|()| disk.flush()).unwrap();
        disk.close().await.unwrap();
        assert_eq!(node.read(&restored).await, [IMAGE, 1, 0, 0]);
    }
}

#[tokio::test]
async fn changes_since_a_snapshot_are_found() {
    let node = Node::new();
    let mut vm = node.vm().await;
    node.write(&vm, 1, 1).await;
    node.write(&vm, 2, 1).await;
    let old = node.snapshot(&vm, 1).await.unwrap();
    assert_eq!(node.changed_cells(&vm, &old, 2).await, Some(vec![]));
    // One write replaces data, the other is new, and another snapshot lies between them.
    node.write(&vm, 1, 2).await;
    node.snapshot(&vm, 3).await.unwrap();
    node.write(&vm, 3, 2).await;
    assert_eq!(node.changed_cells(&vm, &old, 4).await, Some(vec![(1, 2), (3, 2)]));
    node.delete(&vm, 3).await.unwrap();
    node.discard(&vm, 2).await;
    assert_eq!(node.changed_cells(&vm, &old, 5).await, Some(vec![(1, 2), (2, 0), (3, 2)]));
    node.restore(&mut vm, 1).await;
    assert_eq!(node.changed_cells(&vm, &old, 6).await, None);
}

#[tokio::test]
async fn unclaimed_disk_is_found_at_start_and_can_be_attached() {
    let mut node = Node::new();
    let lost = node.vm().await;
    node.snapshot(&lost, 1).await.unwrap();
    node.write(&lost, 1, 1).await;
    fs::remove_dir_all(node.dir.path().join("volumes.made")).unwrap();
    node.restart();
    assert_eq!(node.pools.list().await.unwrap(), [lost.id]);
    let inventory = async |node: &Node| -> (Vec<_>, Vec<_>) {
        node.pools.inventory().await.unwrap().into_iter().partition(|item| item.which.is_some())
    };
    let (disks, snapshots) = inventory(&node).await;
    assert_eq!(node.pools.unused_size(&disks[0]).await.unwrap(), mib(1));
    // On Ceph, they are no item of their own while their disk exists.
    if node.settings.kind != PoolKind::Rbd {
        node.pools.delete_unused(&snapshots[0]).await.unwrap_err();
    }

    let mut vm = planned();
    let data = DataVolume { slot: 0, name: "db".parse().unwrap(), born: Generation::FIRST };
    node.pools.rename(&disks[0], &Which::Data(data).file(vm.id)).await.unwrap();
    node.pools.snapshot(lost.id, id(1)).await.unwrap();
    node.pools.delete_unused(&inventory(&node).await.1[0]).await.unwrap();
    node.add_disk(&mut vm, tested()).await;
    let attached = &node.volumes(&vm).await[1];
    assert_eq!(cells(&for_qemu(attached), attached.format), [IMAGE, 1, 0, 0]);
}

#[tokio::test]
async fn usage_is_thin_and_the_reserve_is_kept() {
    let mut node = Node::new();
    let mut vm = planned();
    vm.spec.disk = ByteSize::gib(100);
    node.ensure(&vm).await.unwrap();
    let path = for_qemu(&node.volumes(&vm).await[0]);
    run("qemu-io", &["-c", "write -s /dev/urandom 1M 4M", "-c", "flush", path.to_str().unwrap()]);
    node.snapshot(&vm, 1).await.unwrap();
    node.pools.sweep().await.unwrap();
    let used = node.pools.inventory().await.unwrap().into_iter().find(|item| item.which.is_some()).unwrap().size;
    assert!((mib(4)..mib(16)).contains(&used), "{used}");

    let free = node.pools.status(&tested()).await.unwrap().room.free.as_bytes();
    for (reserve, health) in [(free / 2 * 3, PoolHealth::Low), (free * 4, PoolHealth::Full)] {
        node.settings.reserve = Some(ByteSize::bytes(reserve));
        node.restart();
        assert_eq!(node.pools.status(&tested()).await.unwrap().health, health);
        assert!(matches!(node.ensure(&planned()).await, Err(VolumeError::Reserve { .. })));
    }
    node.delete(&vm, 1).await.unwrap();
}

#[tokio::test]
async fn pool_without_its_id_is_left_alone() {
    let mut node = Node::new();
    let vm = node.vm().await;
    node.write(&vm, 1, 1).await;
    node.snapshot(&vm, 1).await.unwrap();
    let place = node.settings.place.clone();
    let own = node.pools.status(&tested()).await.unwrap().id;
    let set_id = |node: &mut Node, id: &str| {
        match node.settings.kind {
            PoolKind::Dir | PoolKind::Nfs => fs::write(format!("{place}/pool-id"), id).unwrap(),
            PoolKind::Zfs => drop(run("zfs", &["set", &format!("waifud:pool={id}"), &format!("{place}/waifud")])),
            PoolKind::Rbd => drop(run("sh", &["-c", &format!("echo {id} tested | rados -p {place} put waifud-id -")])),
        }
        node.restart();
    };
    set_id(&mut node, "other");
    let advice = if node.settings.kind.is_shareable() { "tested.pool" } else { &own };
    let before = node.stored();
    for result in
        [node.ensure(&vm).await, node.ensure(&planned()).await, node.pools.remove_disk(vm.id, &Which::Root(1)).await]
    {
        assert!(matches!(&result, Err(VolumeError::Unavailable { why, .. }) if why.contains(advice)), "{result:?}");
    }
    node.pools.check_all_listed(vm.id, &[]).await.unwrap_err();
    node.pools.check_all_listed(planned().id, &[]).await.unwrap();
    assert_eq!(node.pools.missing(vm.id).await.unwrap().roots.len(), 1);
    node.pools.remove(vm.id).await.unwrap();
    assert_eq!(node.stored(), before);
    set_id(&mut node, &own);
    assert_eq!(node.read(&vm).await, [IMAGE, 1, 0, 0]);
}

#[tokio::test]
async fn missing_disk_is_not_created_again() {
    let node = Node::new();
    let vm = node.vm().await;
    match node.settings.kind {
        PoolKind::Rbd => drop(run(
            "rbd",
            &[
                "rename",
                "--pool",
                &node.settings.place,
                "--dest-pool",
                &node.settings.place,
                &node.stored()[0],
                "elsewhere",
            ],
        )),
        PoolKind::Dir | PoolKind::Nfs => fs::remove_file(&node.volumes(&vm).await[0].path).unwrap(),
        PoolKind::Zfs => {
            drop(run("zfs", &["rename", &node.stored()[0], &format!("{}/elsewhere", node.settings.place)]))
        }
    }
    assert!(matches!(node.ensure(&vm).await, Err(VolumeError::NoDisk(_))));
}

#[tokio::test]
async fn two_hundred_clones_are_created_at_once() {
    let node = Node::new();
    let vms = join_all((0..200).map(|_| node.vm())).await;
    assert_eq!(node.stored().len(), 200);
    node.write(&vms[0], 0, 1).await;
    assert_eq!([node.read(&vms[0]).await, node.read(&vms[199]).await], [[1, 0, 0, 0], [IMAGE, 0, 0, 0]]);
}

#[test]
fn pools_on_a_share_pass_this_suite() {
    super::fixture::IS_SHARE.set(true);
    pools_of_the_simulation_pass_this_suite();
    super::fixture::IS_SHARE.set(false);
}

/// All but the test of the space that real files take.
#[test]
fn pools_of_the_simulation_pass_this_suite() {
    super::fixture::FAKE.set(Some(Default::default()));
    any_snapshot_is_restored_with_its_disks_and_sizes();
    snapshots_are_deleted_in_any_order();
    moved_disk_leaves_its_snapshots_restorable();
    disk_that_is_detached_during_a_move_is_kept_once();
    copy_and_export_outlive_their_original();
    snapshot_is_read_for_a_backup_and_written_to_any_pool();
    changes_since_a_snapshot_are_found();
    unclaimed_disk_is_found_at_start_and_can_be_attached();
    pool_without_its_id_is_left_alone();
    missing_disk_is_not_created_again();
    two_hundred_clones_are_created_at_once();
    super::fixture::FAKE.set(None);
}
