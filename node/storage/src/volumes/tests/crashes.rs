//! Stops each operation before each of its changes, restarts the node, and checks that no data is lost or left over.

use super::fixture::{IMAGE, Node, id, planned, tested};
use crate::volumes::{VolumeError, Volumes as _, work::Result};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use waifud_model::{ids::VmId, name::PoolName, vm::Vm};

/// How many more changes succeed for a VM.
static LEFT: Mutex<BTreeMap<VmId, u32>> = Mutex::new(BTreeMap::new());
const CRASH: &str = "crash";

pub(in crate::volumes) fn crash_point(vm: VmId) -> Result<()> {
    if let Some(left) = LEFT.lock().get_mut(&vm) {
        *left = left.checked_sub(1).ok_or(VolumeError::NoDisk(CRASH.to_owned()))?;
    }
    Ok(())
}

/// Runs `operation` with so many changes, and restarts the node. Returns true if it needed more.
pub(super) async fn crashes(
    node: &mut Node,
    vm: &Vm,
    changes: u32,
    operation: impl AsyncFn(&Node) -> Result<()>,
) -> bool {
    LEFT.lock().insert(vm.id, changes);
    let result = operation(node).await;
    LEFT.lock().remove(&vm.id);
    node.restart();
    assert!(
        result.as_ref().map_or_else(|error| error.to_string().contains(CRASH), |()| changes > 0),
        "{changes}: {result:?}"
    );
    result.is_err()
}

/// A VM with a snapshot, and data that was written before and after it.
async fn with_snapshot(node: &Node) -> Vm {
    let vm = node.vm().await;
    node.write(&vm, 1, 1).await;
    node.snapshot(&vm, 1).await.unwrap();
    node.write(&vm, 2, 2).await;
    vm
}

/// Checks the snapshot, and that nothing is left without it and the disk.
async fn check_end(node: &Node, mut vm: Vm) {
    assert_eq!(node.restore(&mut vm, 1).await, [IMAGE, 1, 0, 0]);
    node.pools.remove_old_lives(vm.id, u32::MAX).await.unwrap();
    node.delete(&vm, 1).await.unwrap();
    assert_eq!(node.stored(), [""; 0]);
    assert_eq!(node.pools.inventory().await.unwrap(), []);
}

#[tokio::test]
async fn create_is_repeated() {
    for changes in 0.. {
        let mut node = Node::new();
        let vm = planned();
        if !crashes(&mut node, &vm, changes, async |node| node.ensure(&vm).await).await {
            break;
        }
        node.ensure(&vm).await.unwrap();
        node.pools.sweep().await.unwrap();
        assert_eq!((node.read(&vm).await, node.stored().len()), ([IMAGE, 0, 0, 0], 1));
    }
}

#[tokio::test]
async fn snapshot_exists_whole_or_not_at_all() {
    let mut node = Node::new();
    let mut vm = with_snapshot(&node).await;
    for changes in 0.. {
        let crashed = crashes(&mut node, &vm, changes, async |node| node.snapshot(&vm, 2).await.map(drop)).await;
        node.write(&vm, 3, 3).await;
        node.tidy(&vm).await.unwrap();
        assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 3]);
        node.write(&vm, 3, 0).await;
        if !crashed || node.pools.snapshot(vm.id, id(2)).await.is_ok() {
            node.write(&vm, 3, 4).await;
            assert_eq!(node.restore(&mut vm, 2).await, [IMAGE, 1, 2, 0]);
            node.delete(&vm, 2).await.unwrap();
        }
        if !crashed {
            return check_end(&node, vm).await;
        }
    }
}

#[tokio::test]
async fn merge_below_two_branches_loses_nothing() {
    let mut node = Node::new();
    for changes in 0.. {
        let mut vm = with_snapshot(&node).await;
        node.snapshot(&vm, 2).await.unwrap();
        node.write(&vm, 3, 3).await;
        node.snapshot(&vm, 3).await.unwrap();
        node.restore(&mut vm, 2).await;
        let crashed = crashes(&mut node, &vm, changes, async |node| node.delete(&vm, 1).await).await;
        assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 0]);
        node.delete(&vm, 2).await.unwrap();
        node.delete(&vm, 1).await.unwrap();
        assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 0]);
        assert_eq!(node.restore(&mut vm, 3).await, [IMAGE, 1, 2, 3]);
        if !crashed {
            break;
        }
    }
}

#[tokio::test]
async fn restore_is_continued() {
    let mut node = Node::new();
    let mut vm = with_snapshot(&node).await;
    for changes in 0.. {
        node.request_restore(&mut vm, 1).await;
        if !crashes(&mut node, &vm, changes, async |node| node.ensure(&vm).await).await {
            return check_end(&node, vm).await;
        }
        node.ensure(&vm).await.unwrap();
        node.tidy(&vm).await.unwrap();
        assert_eq!(node.read(&vm).await, [IMAGE, 1, 0, 0]);
        node.write(&vm, 2, 2).await;
    }
}

#[tokio::test]
async fn move_leaves_one_whole_disk() {
    let mut node = Node::new();
    let vm = with_snapshot(&node).await;
    for changes in 0..=u8::MAX {
        let mut crashed = false;
        for (byte, to) in [(changes + 1, PoolName::default()), (changes + 100, tested())] {
            crashed |= crashes(&mut node, &vm, changes.into(), async |node| node.move_root(&vm, &to).await).await;
            node.write(&vm, 3, byte).await;
            node.move_root(&vm, &to).await.unwrap();
            assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, byte]);
        }
        if !crashed {
            return check_end(&node, vm).await;
        }
    }
}

#[tokio::test]
async fn deletion_is_undone_with_the_snapshots() {
    let mut node = Node::new();
    let vm = with_snapshot(&node).await;
    let there_and_back = async |node: &Node| {
        node.pools.set_aside(vm.id, Some(&vm)).await?;
        assert_eq!(node.pools.list().await?, []);
        node.pools.take_back(vm.id).await
    };
    for changes in 0.. {
        let crashed = crashes(&mut node, &vm, changes, there_and_back).await;
        node.pools.take_back(vm.id).await.unwrap();
        node.ensure(&vm).await.unwrap();
        assert_eq!(node.read(&vm).await, [IMAGE, 1, 2, 0]);
        if !crashed {
            return check_end(&node, vm.clone()).await;
        }
    }
}
