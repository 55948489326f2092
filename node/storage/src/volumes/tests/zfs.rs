//! What holds only for ZFS. `tests/lab/pools.sh` runs these in a guest with the zpools `tank` and `wide`.

use super::fixture::{IMAGE, Node, planned, run, tested};
use crate::volumes::{VolumeError, Volumes as _, Which};
use std::{fs, process::Stdio, time::Duration};
use tokio::process::Command;
use waifud_model::{name::PoolName, size::ByteSize, storage::PoolHealth};

#[tokio::test]
#[ignore = "needs ZFS"]
async fn volumes_are_thin_clones_that_outlive_their_image() {
    let node = Node::new();
    let vm = node.vm().await;
    let root = format!("{}/waifud", node.settings.place);
    let columns = "volblocksize,refreservation,snapdev,origin,waifud:vm";
    let found = run("zfs", &["list", "-H", "-o", columns, &format!("{root}/vms/{}/root.1", vm.id)]);
    assert_eq!(found, format!("16K\tnone\thidden\t{root}/images/base.raw@base\t{}\n", vm.id));
    assert_eq!(run("zfs", &["list", "-H", "-o", "compression", &format!("{root}/vms/{}/root.1", vm.id)]), "zle\n");
    fs::remove_file(&node.image).unwrap();
    node.pools.sweep().await.unwrap();
    assert_eq!(node.read(&vm).await, [IMAGE, 0, 0, 0]);

    // The volume is busy for a while.
    let open = fs::File::open(&node.volumes(&vm).await[0].path).unwrap();
    let close = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        drop(open);
    };
    tokio::join!(node.pools.remove(vm.id), close).0.unwrap();
    assert_eq!(run("zfs", &["list", "-Hr", "-t", "volume", &root]), "");
}

#[tokio::test]
#[ignore = "needs ZFS"]
async fn datasets_of_other_programs_are_never_destroyed() {
    let node = Node::new();
    let vm = node.vm().await;
    let home = format!("{}/waifud/vms/{}", node.settings.place, vm.id);
    run("zfs", &["snapshot", &format!("{home}/root.1@nightly")]);
    run("zfs", &["create", "-s", "-V", "1M", &format!("{home}/root.2")]);
    let recreated = waifud_model::vm::Vm { disk_life: 2, ..vm.clone() };
    assert!(matches!(node.ensure(&recreated).await, Err(VolumeError::Zfs { .. })));
    node.pools.remove(vm.id).await.unwrap();
    let kept = node.pools.sweep().await.unwrap();
    assert!(kept.len() == 2 && kept[0].ends_with("@nightly") && kept[1].ends_with("root.2"), "{kept:?}");
}

#[tokio::test]
#[ignore = "needs ZFS"]
async fn open_volume_needs_its_whole_size_in_a_directory() {
    let node = Node::new();
    let mut vm = planned();
    vm.spec.disk = ByteSize::gib(100);
    node.ensure(&vm).await.unwrap();
    let device = fs::File::open(&node.volumes(&vm).await[0].path).unwrap();
    let mut guest = Command::new("qemu-io")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(device)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let begin = async || node.pools.begin_move(vm.id, &Which::Root(1), &PoolName::default()).await;
    assert!(matches!(begin().await, Err(VolumeError::Reserve { .. })));
    guest.kill().await.unwrap();
    begin().await.unwrap();
}

#[tokio::test]
#[ignore = "needs ZFS"]
async fn lost_device_link_is_restored_by_udev() {
    let node = Node::new();
    let vm = node.vm().await;
    run("udevadm", &["settle"]);
    fs::remove_file(&node.volumes(&vm).await[0].path).unwrap();
    node.ensure(&vm).await.unwrap();
    assert_eq!(node.read(&vm).await, [IMAGE, 0, 0, 0]);
}

#[tokio::test]
#[ignore = "needs ZFS"]
async fn raidz_shows_its_true_capacity_and_its_health() {
    let mut node = Node::below(Some("wide".to_owned()));
    let free = node.pools.status(&tested()).await.unwrap().room.free.as_bytes();
    let reported: u64 = run("zfs", &["list", "-Hp", "-o", "available", "wide"]).trim().parse().unwrap();
    // On five disks, 16 KiB take six sectors of 4 KiB, where ZFS counts on five.
    assert!((78..=84).contains(&(free * 100 / reported)), "{free} of {reported}");
    for (command, health) in [
        (&["offline", "wide", "/tmp/raidz1"][..], PoolHealth::Degraded),
        (&["export", "wide"], PoolHealth::Unavailable),
    ] {
        run("zpool", command);
        node.restart();
        assert_eq!(node.pools.statuses().await[1].health, health);
    }
}
