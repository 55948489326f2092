//! Disks as single files, from every kind of pool; and files that other programs have written to.

use super::{
    fixture::{IMAGE, Node, cells, planned, run, tested},
    mib,
};
use crate::volumes::{Export, Leftover, OpenDisk, UnusedDisk, VolumeError, nbd::NbdDisk};
use std::{io::Write as _, path::Path};
use tempfile::NamedTempFile;
use waifud_model::{ids::TaskId, storage::DiskSet, template::ImageFormat};

async fn save(disk: Box<dyn OpenDisk>, format: ImageFormat) -> NamedTempFile {
    let mut export = Export::new(disk, format).await.unwrap();
    let mut file = NamedTempFile::new().unwrap();
    while let Some(bytes) = export.next().await.unwrap() {
        file.write_all(&bytes).unwrap();
    }
    assert_eq!(file.as_file().metadata().unwrap().len(), export.length);
    export.close().await.unwrap();
    file
}

async fn exported(node: &Node, disk: Result<UnusedDisk, VolumeError>, format: ImageFormat) -> [u8; 4] {
    cells(save(node.pools.open_unused(disk.unwrap()).await.unwrap(), format).await.path(), format)
}

/// Writes to the last cell of one file.
pub(super) fn tamper(file: &Path, byte: u8) {
    run("qemu-io", &["-c", &format!("write -P {byte} 192k 512"), file.to_str().unwrap()]);
}

#[tokio::test]
async fn any_snapshot_unclaimed_disk_and_copy_of_a_move_is_exported() {
    let node = Node::new();
    let pools = &node.pools;
    let mut vm = node.vm().await;
    node.add_disk(&mut vm, tested()).await;
    node.write(&vm, 1, 1).await;
    let snapshot = node.snapshot(&vm, 1).await.unwrap();
    node.write(&vm, 3, 3).await;
    assert_eq!(
        exported(&node, pools.in_snapshot(vm.id, &snapshot, None).await, ImageFormat::Raw).await,
        [IMAGE, 1, 0, 0]
    );

    let root = pools.inventory().await.unwrap().into_iter().find(|disk| disk.name() == format!("{}.qcow2", vm.id));
    let root = pools.in_leftover(Leftover::File(root.unwrap()), None, None).await.unwrap();
    let copy = planned();
    pools.copy_unused(&root, mib(1), copy.id, (&tested(), copy.spec.disk)).await.unwrap();
    assert_eq!(node.read(&copy).await, [IMAGE, 1, 0, 3]);

    pools.depart(TaskId::from_random(1), (vm.id, vm.name.clone()), &DiskSet::of(&vm), true).await.unwrap();
    let left = async |snapshot: &str, disk: &str| {
        let departure = Leftover::Departure(pools.departures().await.unwrap().remove(0));
        pools.in_leftover(departure, snapshot.parse().ok().as_ref(), disk.parse().ok().as_ref()).await
    };
    assert_eq!(exported(&node, left("", "").await, ImageFormat::Qcow2).await, [IMAGE, 1, 0, 3]);
    assert_eq!(exported(&node, left("s1", "db").await, ImageFormat::Qcow2).await, [0, 1, 0, 0]);
    assert_eq!(left("s2", "").await.unwrap_err().to_string(), "name one of its snapshots: @s1");
    assert_eq!(left("", "logs").await.unwrap_err().to_string(), "name one of its disks: root, db");
    pools.purge_departed(&pools.departures().await.unwrap()[0]).await.unwrap();
    assert_eq!(node.stored().iter().filter(|name| !name.ends_with("moved")).count(), 1, "{:?}", node.stored());
}

#[tokio::test]
async fn copy_of_a_move_is_listed_again_without_its_record() {
    let node = Node::new();
    let pools = &node.pools;
    let mut vm = node.vm().await;
    node.add_disk(&mut vm, Default::default()).await;
    node.write(&vm, 1, 1).await;
    pools.depart(TaskId::from_random(1), (vm.id, vm.name.clone()), &DiskSet::of(&vm), false).await.unwrap();
    let intact = pools.departures().await.unwrap();
    pools.mend_departures().await.unwrap();
    assert_eq!(pools.departures().await.unwrap(), intact);

    let record = node.dir.path().join(format!("volumes/moved/{}.json", intact[0].id));
    for is_gone in [false, true] {
        if is_gone { std::fs::remove_file(&record) } else { std::fs::write(&record, "{") }.unwrap();
        assert_eq!(pools.departures().await.unwrap(), []);
        pools.mend_departures().await.unwrap();
        let copy = pools.departures().await.unwrap().remove(0);
        assert!(copy.has_snapshots, "it must not expire");
        let root = pools.in_leftover(Leftover::Departure(copy), None, None).await;
        assert_eq!(exported(&node, root, ImageFormat::Raw).await, [IMAGE, 1, 0, 0]);
    }
}

#[tokio::test]
async fn qemu_accepts_exports_of_empty_odd_and_huge_disks() {
    let huge = ["write -P 1 0 1k", "write -P 2 511M 2M", "write -P 3 4500G 4k"];
    for (size, writes) in [("1M", &[][..]), ("66048", &["write -P 1 64k 512"]), ("5T", &huge)] {
        let original = NamedTempFile::new().unwrap();
        let path = original.path().to_str().unwrap();
        run("qemu-img", &["create", "-f", "qcow2", path, size]);
        for write in writes {
            run("qemu-io", &["-c", write, path]);
        }
        let copy =
            save(Box::new(NbdDisk::open_files("qcow2", &[path.into()], false).await.unwrap()), ImageFormat::Qcow2)
                .await;
        assert!(copy.as_file().metadata().unwrap().len() < 3 << 20);
        run("qemu-img", &["check", copy.path().to_str().unwrap()]);
        run("qemu-img", &["compare", path, copy.path().to_str().unwrap()]);
    }
}

#[tokio::test]
async fn write_below_a_checkpoint_is_noticed_even_after_a_merge() {
    let node = Node::below(None);
    let vm = node.vm().await;
    let first = node.volumes(&vm).await.remove(0).path;
    node.snapshot(&vm, 1).await.unwrap();
    let checkpoint = node.snapshot(&vm, 2).await.unwrap();
    assert_eq!(node.changed_cells(&vm, &checkpoint, 3).await, Some(Vec::new()));
    tamper(&first, 7);
    node.delete(&vm, 1).await.unwrap();
    assert!(node.changed_cells(&vm, &checkpoint, 4).await.is_none_or(|cells| cells == [(3, 7)]));
    let next = node.snapshot(&vm, 5).await.unwrap();
    node.delete(&vm, 2).await.unwrap();
    assert_eq!(node.changed_cells(&vm, &next, 6).await, Some(Vec::new()));
}

#[tokio::test]
async fn merge_keeps_a_write_that_follows_its_copy() {
    let node = Node::below(None);
    let vm = node.vm().await;
    node.pools.prepare_snapshot(vm.id, DiskSet::of(&vm)).await.unwrap();
    let merge = node.pools.tidy(vm.id, &[]).await.unwrap().unwrap();
    node.pools.merge_closed(vm.id, &merge).await.unwrap();
    tamper(&merge.top, 7);
    node.pools.settle(vm.id, &[merge.base].into()).await.unwrap();
    node.tidy(&vm).await.unwrap();
    assert_eq!((node.read(&vm).await, node.stored().len()), ([IMAGE, 0, 0, 7], 1));
}
