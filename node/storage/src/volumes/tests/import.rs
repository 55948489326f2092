//! Disks from files that users send, in the pool under test.

use super::{
    fixture::{Node, cells, for_qemu, run, tested},
    mib, open, vm,
};
use crate::{
    images::FileFormat,
    small_disk::on_small_disk,
    volumes::{DataVolume, DiskImportError, IncomingBlock, IncomingDisk, VolumeError, Volumes as _, Which},
};
use futures::stream;
use std::{fs, io, path::Path};
use waifud_model::{ids::Generation, name::PoolName, size::ByteSize};

fn disk(which: Which, format: FileFormat, length: usize) -> IncomingDisk {
    IncomingDisk { which, pool: tested(), size: mib(1), format, length: length as u64 }
}

fn data(slot: u8) -> Which {
    Which::Data(DataVolume { slot, name: format!("d{slot}").parse().unwrap(), born: Generation::FIRST })
}

fn block(disk: usize, offset: u64, bytes: &[u8]) -> io::Result<IncomingBlock> {
    Ok(IncomingBlock { disk, offset, bytes: bytes.to_vec() })
}

/// The file `out` that a script makes from `raw`, a disk with a 7 in its second cell.
fn made(dir: &Path, script: &str) -> Vec<u8> {
    fs::write(dir.join("raw"), [vec![0; 64 << 10], vec![7; 512], vec![0; 512 << 10]].concat()).unwrap();
    run("sh", &["-ec", &format!("cd \"$0\"; rm -f out; {script}"), dir.to_str().unwrap()]);
    fs::read(dir.join("out")).unwrap()
}

#[tokio::test]
async fn all_formats_become_thin_disks() {
    let node = Node::new();
    let qcow2 = made(node.dir.path(), "qemu-img convert -c -O qcow2 raw out");
    let vmdk = made(node.dir.path(), "qemu-img convert -O vmdk -o subformat=streamOptimized raw out");
    let disks = [
        disk(Which::Root(1), FileFormat::Qcow2, qcow2.len()),
        disk(data(0), FileFormat::Vmdk, vmdk.len()),
        IncomingDisk { size: ByteSize::gib(100), ..disk(data(1), FileFormat::Raw, 100 << 30) },
        disk(data(2), FileFormat::Raw, 0),
    ];
    // The raw disk begins like a qcow2 file.
    let blocks = [block(2, 64 << 10, &[7]), block(0, 0, &qcow2), block(1, 0, &vmdk), block(2, 0, &qcow2[..512])];
    node.pools.import_disks(vm(1), &disks, stream::iter(blocks)).await.unwrap();
    for (disk, wanted) in disks.iter().zip([[0, 7, 0, 0], [0, 7, 0, 0], [b'Q', 7, 0, 0], [0; 4]]) {
        let volume = match &disk.which {
            Which::Root(life) => node.pools.find(vm(1), *life).await,
            Which::Data(data) => node.pools.find_data(vm(1), data).await,
        };
        let volume = volume.unwrap().unwrap();
        assert_eq!(cells(&for_qemu(&volume), volume.format), wanted, "{disk:?}");
    }
    assert_eq!(node.stored().len(), 4);
    // Ceph counts whole objects of 4 MiB.
    let most = mib(if node.settings.ceph.is_some() { 5 } else { 2 });
    assert!(node.pools.inventory().await.unwrap().iter().all(|disk| disk.size < most));
}

#[tokio::test]
async fn refused_file_leaves_no_disk() {
    let node = Node::new();
    let stream = "qemu-img convert -O vmdk -o subformat=streamOptimized raw out";
    for (format, script, words) in [
        (FileFormat::Qcow2, "qemu-img create -q -f qcow2 -F raw -b $PWD/raw out", "backing file"),
        (FileFormat::Qcow2, "qemu-img create -q -f qcow2 -o data_file=$PWD/data out 1M", "another file"),
        (FileFormat::Qcow2, "qemu-img convert -O qcow2 raw out; truncate -s 280K out", "cut off"),
        (FileFormat::Qcow2, "qemu-img create -q -f qcow2 out 2M", "does not fit"),
        (FileFormat::Vmdk, "qemu-img create -q -f vmdk -o subformat=monolithicFlat $PWD/out 1M", "another file"),
        (
            FileFormat::Vmdk,
            "qemu-img create -q -f vmdk base 1M; qemu-img create -q -f vmdk -F vmdk -b $PWD/base out",
            "backing",
        ),
        (FileFormat::Vmdk, "cp raw out", "like a vmdk"),
        (
            FileFormat::Vmdk,
            &format!("{stream}; printf damage | dd of=out bs=1 seek=65560 conv=notrunc"),
            "cannot convert",
        ),
    ] {
        let file = made(node.dir.path(), script);
        let disks = [disk(Which::Root(1), FileFormat::Raw, 512), disk(data(0), format, file.len())];
        let error = node.pools.import_disks(vm(1), &disks, stream::iter([block(1, 0, &file)])).await.unwrap_err();
        assert!(error.to_string().starts_with("disk d0: ") && error.to_string().contains(words), "{script}: {error}");
        assert!(node.stored().is_empty() && node.pools.places(vm(1)).await.unwrap().is_empty(), "{script}");
    }
}

#[tokio::test]
async fn broken_upload_leaves_no_file() {
    let node = Node::new();
    let disks = [disk(Which::Root(1), FileFormat::Raw, 512)];
    for last in
        [Err(io::ErrorKind::UnexpectedEof.into()), block(0, 512, b"x"), block(0, u64::MAX, b"x"), block(1, 0, b"")]
    {
        let error = node.pools.import_disks(vm(1), &disks, stream::iter([block(0, 0, b"x"), last])).await.unwrap_err();
        assert!(matches!(error, DiskImportError::Upload(_)), "{error}");
        assert_eq!(node.stored(), [""; 0]);
    }
}

#[test]
fn full_pool_is_named_and_left_clean() {
    on_small_disk("volumes::tests::import::full_pool_is_named_and_left_clean", "4m", |dir| {
        let pools = open(dir);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        // The first file fits but its copy does not, and the second file does not fit.
        for mebibytes in [3, 5] {
            let raw = disk(Which::Root(1), FileFormat::Raw, 8 << 20);
            let disks = [IncomingDisk { pool: PoolName::default(), size: mib(8), ..raw }];
            let blocks = (0..mebibytes).map(|at| block(0, at << 20, &vec![1; 1 << 20]));
            let error = runtime.block_on(pools.import_disks(vm(1), &disks, stream::iter(blocks))).unwrap_err();
            let is_full =
                matches!(error, DiskImportError::Volume(VolumeError::Reserve { .. } | VolumeError::NoSpace { .. }));
            assert!(is_full, "{error}");
            assert_eq!(super::files(dir), [""; 0]);
        }
    });
}
