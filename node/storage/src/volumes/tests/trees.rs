//! What holds only for pools of files.

use super::fixture::{IMAGE, Node, id, run, tested};
use crate::volumes::{VolumeError, Volumes as _};
use std::fs;
use waifud_model::{digest::Blake3, storage::DiskSet};

#[tokio::test]
async fn chain_ends_at_twenty_files_unless_there_are_reflinks() {
    let node = Node::new();
    let vm = node.vm().await;
    for number in 1..=18 {
        node.snapshot(&vm, number).await.unwrap();
    }
    let another = node.snapshot(&vm, 19).await;
    let length = node.pools.longest_chain(vm.id).await.unwrap();
    let file_system = run("stat", &["--file-system", "--format=%T", &node.settings.place]);
    if ["xfs", "btrfs"].contains(&file_system.trim()) {
        assert_eq!((another.unwrap().number, length), (19, 2));
    } else {
        assert!(matches!((&another, length), (Err(VolumeError::LongChain(20)), 20)), "{another:?} {length}");
    }
    assert!(file_system.trim() != "btrfs" || node.volumes(&vm).await[0].cached);
}

#[tokio::test]
async fn failed_merge_holds_back_only_its_neighbours() {
    let node = Node::new();
    let vm = node.vm().await;
    for number in 1..=5 {
        node.write(&vm, 1 + number % 3, number as u8).await;
        node.snapshot(&vm, number).await.unwrap();
    }
    // With reflinks, a snapshot is a copy and leaves nothing to merge. A snapshot that is given up leaves a layer everywhere.
    for _ in 0..3 {
        node.pools.prepare_snapshot(vm.id, DiskSet::of(&vm)).await.unwrap();
    }
    for number in 1..=5 {
        node.pools.delete_snapshot(vm.id, id(number)).await.unwrap();
    }
    let failed = [node.pools.tidy(vm.id, &[]).await.unwrap().unwrap()];
    while let Some(merge) = node.pools.tidy(vm.id, &failed).await.unwrap() {
        assert!([&merge.top, &merge.base].iter().all(|file| ![&failed[0].top, &failed[0].base].contains(file)));
        node.pools.merge_closed(vm.id, &merge).await.unwrap();
        node.pools.settle(vm.id, &[merge.base].into()).await.unwrap();
    }
    // Its two files, and one for all that was above and all that was below them.
    assert!(node.stored().len() <= 4, "{:?}", node.stored());
    assert_eq!(node.read(&vm).await, [IMAGE, 3, 4, 5]);
    node.tidy(&vm).await.unwrap();
    assert_eq!((node.stored().len(), node.read(&vm).await), (1, [IMAGE, 3, 4, 5]));
}

#[tokio::test]
async fn guest_that_did_not_switch_keeps_its_file() {
    let node = Node::new();
    let vm = node.vm().await;
    let before = node.volumes(&vm).await;
    node.pools.prepare_snapshot(vm.id, DiskSet::of(&vm)).await.unwrap();
    assert!(node.pools.is_unsettled(vm.id).await.unwrap());
    node.pools.settle(vm.id, &[before[0].path.clone()].into()).await.unwrap();
    assert_eq!(node.pools.tidy(vm.id, &[]).await.unwrap(), None);
    assert_eq!((node.volumes(&vm).await, node.stored().len()), (before, 1));
}

#[tokio::test]
async fn files_without_their_tree_are_neither_used_nor_deleted() {
    let node = Node::new();
    let vm = node.vm().await;
    node.snapshot(&vm, 1).await.unwrap();
    fs::remove_file(format!("{}/{}.tree.json", node.settings.place, vm.id)).unwrap();
    for result in [node.ensure(&vm).await, node.tidy(&vm).await, node.pools.check(vm.id, &[tested()].into()).await] {
        assert!(matches!(result, Err(VolumeError::Tree { .. })), "{result:?}");
    }
    assert_eq!((node.pools.find(vm.id, 1).await.unwrap(), node.stored().len()), (None, 2));
}

#[tokio::test]
async fn chains_follow_their_pool_to_another_directory() {
    let mut node = Node::new();
    let mut vm = node.vm().await;
    for number in 1..=2 {
        node.write(&vm, number, 1).await;
        node.snapshot(&vm, number).await.unwrap();
    }
    let moved = format!("{}-moved", node.settings.place);
    fs::rename(std::mem::replace(&mut node.settings.place, moved.clone()), moved).unwrap();
    node.restart();
    assert_eq!(node.pools.dependents([].into()).await.unwrap().unread, [].into());
    assert_eq!(node.restore(&mut vm, 2).await, [IMAGE, 1, 1, 0]);
}

#[tokio::test]
async fn scans_beside_deletions_and_undeletions_find_the_image() {
    let mut node = Node::below(None);
    let version = Blake3::of(b"base");
    let image = node.image.with_file_name(format!("{version}.raw"));
    fs::rename(std::mem::replace(&mut node.image, image), &node.image).unwrap();
    let vm = node.vm().await;
    (0..3000).for_each(|other| fs::write(format!("{}/{other}", node.settings.place), "").unwrap());
    for is_deleted in [false, true].repeat(10) {
        let change = if is_deleted { node.pools.take_back(vm.id) } else { node.pools.set_aside(vm.id, None) };
        let (found, changed) = tokio::join!(node.pools.dependents([].into()), change);
        assert!(changed.and(found).unwrap().disks.contains_key(&version));
    }
}
