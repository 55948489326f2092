//! Two or three nodes on one share: moves and failovers, also interrupted ones. [`server`] has the tests with a real one.

mod server;

use super::{
    crashes::crashes,
    fixture::{FAKE, IMAGE, Node, planned, tested},
};
use crate::volumes::{ImageOwnership, PoolSettings, VolumeError, Volumes as _, fake_files::FakeFiles, work::names_in};
use std::{collections::BTreeSet, path::Path};
use tempfile::TempDir;
use waifud_model::{
    ids::{NodeId, TaskId},
    size::ByteSize,
    storage::{NodePools, PoolKind, PoolSource, SourceKind},
    vm::Vm,
};

const MOVE: TaskId = TaskId::from_random(1);

fn node(number: u64, place: &Path) -> Node {
    let (place, reserve) = (place.display().to_string(), Some(ByteSize::ZERO));
    let settings = PoolSettings { name: tested(), kind: PoolKind::Nfs, place, reserve, ceph: None, source: None };
    Node::with(number, tempfile::tempdir().unwrap(), settings)
}

/// Three nodes that have proven the locks, and a VM of the first with a snapshot between two writes.
async fn cluster() -> (TempDir, [Node; 3], Vm) {
    FAKE.set(Some(FakeFiles::default()));
    let share = tempfile::tempdir().unwrap();
    let nodes = [1, 2, 3].map(|number| node(number, share.path()));
    let vm = nodes[0].vm().await;
    assert!(nodes[0].pools.status(&tested()).await.unwrap().is_unproven);
    assert!(!nodes[1].pools.status(&tested()).await.unwrap().is_unproven);
    nodes[0].write(&vm, 1, 1).await;
    nodes[0].snapshot(&vm, 1).await.unwrap();
    nodes[0].write(&vm, 2, 2).await;
    nodes[0].pools.share_state(&vm).await.unwrap();
    (share, nodes, vm)
}

fn failed_over(vm: &Vm) -> Vm {
    let mut next = vm.clone();
    next.moves.epoch += 1;
    next
}

/// By a fresh list.
async fn ownership(node: &Node, vm: &Vm) -> ImageOwnership {
    node.pools.fence_status(vm, false).await.unwrap();
    node.pools.image_ownership(vm).await.unwrap().unwrap()
}

/// Checks that a node has all of the VM without its own template, and that nothing stays when it deletes it.
async fn check_whole(node: &Node, mut vm: Vm) {
    assert_eq!(ownership(node, &vm).await, ImageOwnership::Held);
    node.pools.fence(&vm).await.unwrap();
    assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 0]);
    assert_eq!(node.restore(&mut vm, 1).await, [IMAGE, 1, 0, 0]);
    node.pools.remove(vm.id).await.unwrap();
    node.pools.sweep().await.unwrap();
    let left = names_in(node.settings.place.as_ref()).unwrap();
    assert!(left.iter().all(|name| !name.contains(&vm.id.to_string())), "{left:?}");
}

#[tokio::test]
async fn failover_waits_for_the_locks_and_shuts_the_old_node_out() {
    let (_share, [old, new, _], vm) = cluster().await;
    let disk = old.volumes(&vm).await.remove(0).path;
    let guest = FakeFiles::default().open_chain(&disk, true).unwrap();
    assert_eq!(new.pools.inventory().await.unwrap(), []);
    assert!(matches!(new.ensure(&vm).await, Err(VolumeError::HeldElsewhere(_))));
    let status = async |is_decided| new.pools.fence_status(&vm, is_decided).await.unwrap();
    assert!(status(false).await.is_whole && !status(false).await.is_locked && status(true).await.is_locked);

    let next = failed_over(&vm);
    assert_eq!(ownership(&new, &next).await, ImageOwnership::Takeable);
    assert!(matches!(new.pools.take_from_others(&next).await, Err(VolumeError::StillLocked)));
    assert_eq!(ownership(&old, &vm).await, ImageOwnership::Lost);
    assert!(matches!(old.pools.register(vm.id, &[disk.clone()].into()).await, Err(VolumeError::HeldElsewhere(_))));
    drop(guest);

    new.pools.take_from_others(&next).await.unwrap();
    // The old node still goes by its last list.
    assert!(!disk.exists() && old.snapshot(&vm, 2).await.is_err());
    old.pools.remove(vm.id).await.unwrap();
    assert!(old.ensure(&vm).await.is_err());
    check_whole(&new, next).await;
}

#[tokio::test]
async fn closed_pool_holds_no_lock() {
    FAKE.set(Some(FakeFiles::default()));
    let share = tempfile::tempdir().unwrap();
    let other = node(2, share.path());
    // With a share as its source, it would mount that.
    let source = PoolSource::new(SourceKind::Dir, &other.settings.place).ok();
    let first = Node::with(1, tempfile::tempdir().unwrap(), PoolSettings { source, ..other.settings.clone() });
    assert!(first.pools.status(&tested()).await.unwrap().is_unproven);
    assert_eq!(first.pools.follow(&[], &NodePools::default(), false).await.unwrap(), []);
    assert!(other.pools.status(&tested()).await.unwrap().is_unproven);
}

#[tokio::test]
async fn interrupted_failover_is_finished_by_any_node() {
    for (changes, is_another) in (0..).flat_map(|changes| [(changes, false), (changes, true)]) {
        let (_share, [_, mut new, third], vm) = cluster().await;
        let next = failed_over(&vm);
        ownership(&new, &next).await;
        let has_crashed = crashes(&mut new, &vm, changes, async |node| node.pools.take_from_others(&next).await).await;
        let (heir, next) = if is_another { (third, failed_over(&next)) } else { (new, next) };
        ownership(&heir, &next).await;
        heir.pools.take_from_others(&next).await.unwrap();
        check_whole(&heir, next).await;
        if !has_crashed && is_another {
            break;
        }
    }
}

#[tokio::test]
async fn interrupted_move_is_undone_or_ended_by_a_failover() {
    let (pools, to) = (BTreeSet::from([tested()]), NodeId::from_random(2));
    for (changes, heir) in (0..).flat_map(|changes| [0, 1, 2].map(|heir| (changes, heir))) {
        let (_share, mut nodes, mut vm) = cluster().await;
        let lend = async |node: &Node| node.pools.lend(&vm, &pools, to, MOVE).await;
        let has_crashed = crashes(&mut nodes[0], &vm, changes, lend).await;
        if heir > 0 {
            vm = failed_over(&vm);
            assert_eq!(ownership(&nodes[heir], &vm).await, ImageOwnership::Takeable);
            nodes[heir].pools.take_from_others(&vm).await.unwrap();
        }
        nodes[0].pools.reclaim(vm.id, &pools, MOVE).await.unwrap();
        check_whole(&nodes[heir], vm).await;
        if !has_crashed && heir == 2 {
            break;
        }
    }
}

#[tokio::test]
async fn source_of_a_move_deletes_only_its_links() {
    let (_share, [source, target, _], vm) = cluster().await;
    source.pools.lend(&vm, &[tested()].into(), NodeId::from_random(2), MOVE).await.unwrap();
    assert_eq!(ownership(&source, &vm).await, ImageOwnership::Lent);
    assert_eq!(source.read(&vm).await, [IMAGE, 1, 2, 0]);
    let disks = waifud_model::storage::DiskSet::of(&vm);
    source.pools.depart(MOVE, (vm.id, vm.name.clone()), &disks, false).await.unwrap();
    assert_eq!(source.pools.departures().await.unwrap(), []);
    ownership(&target, &vm).await;
    target.ensure(&vm).await.unwrap();
    check_whole(&target, vm).await;
}

#[tokio::test]
async fn deleted_vm_keeps_its_template_and_comes_back() {
    let (share, [node, ..], vm) = cluster().await;
    node.pools.set_aside(vm.id, Some(&vm)).await.unwrap();
    std::fs::remove_dir_all(share.path().join("templates")).unwrap();
    std::fs::remove_file(&node.image).unwrap();
    node.pools.take_back(vm.id).await.unwrap();
    assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 0]);
    assert!(!node.pools.has_dropped_locks(planned().id).await && node.pools.has_dropped_locks(vm.id).await);
}
