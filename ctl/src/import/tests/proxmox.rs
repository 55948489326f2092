//! Configurations of Proxmox with their disks, and backups that are written from the specification.

use super::{Choices, DiskFormat, Files, GivenDisks, on_bridge};
use expect_test::expect;
use md5::{Digest as _, Md5};
use waifud_model::hardware::{CardModel, DiskBus, Firmware};

const CONFIG: &str = "#Mail%3A do not stop
agent: 1
bios: ovmf
boot: order=ide2;scsi1;net0
cores: 3
cpu: x86-64-v2-AES
efidisk0: local-lvm:vm-104-disk-9,efitype=4m,pre-enrolled-keys=1,size=4M
hostpci0: 0000:01:00,pcie=1
ide0: local-lvm:vm-104-cloudinit,media=cdrom
ide2: local:iso/debian.iso,media=cdrom,size=631M
memory: current=3072
meta: creation-qemu=9.0.2,ctime=1730000000
name: mail.example.org
net0: virtio=BC:24:11:0A:0B:0C,bridge=vmbr0,firewall=1
net1: e1000=BC:24:11:0A:0B:0D,bridge=vmbr0,tag=20
parent: before
scsi0: local-lvm:vm-104-disk-0,discard=on,iothread=1,size=4M
scsi1: local:104/vm-104-disk-1.qcow2,iothread=1,size=4M
scsi10: /dev/disk/by-id/ata-1,backup=0,size=4096K
scsihw: virtio-scsi-single
sockets: 2
#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:

[before]
memory: 512
scsi5: local-lvm:vm-104-disk-5,size=1G
snaptime: 1730000100
";
const CLUSTER: usize = 65536;

fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    bytes[at..][..value.len()].copy_from_slice(value);
}

fn sign(header: &mut [u8], at: usize) {
    put(header, 8, &[9; 16]);
    let sum = Md5::digest(&*header);
    put(header, at, &sum);
}

/// The header and the extents of a backup. The clusters of its devices take turns, from the last to the first.
fn backup(devices: &[(&str, &[u8])]) -> Vec<Vec<u8>> {
    let mut header = vec![0; 12289];
    let mut text = |pointer: usize, text: &str| {
        let at = header.len() as u32 - 12288;
        put(&mut header, pointer, &at.to_be_bytes());
        header.extend((text.len() as u16).to_le_bytes().iter().chain(text.as_bytes()));
    };
    for (number, (name, content)) in
        [("qemu-server.fw\0", "[OPTIONS]"), ("qemu-server.conf\0", CONFIG)].iter().enumerate()
    {
        text(2044 + 4 * number, name);
        text(3068 + 4 * number, content);
    }
    (1..).zip(devices).for_each(|(id, (name, _))| text(4096 + 32 * id, &format!("{name}\0")));
    header.resize(header.len().next_multiple_of(512), 0);
    let size = header.len() as u32;
    put(&mut header, 0, b"VMA\0\0\0\0\x01");
    put(&mut header, 48, [12288, size - 12288, size].map(u32::to_be_bytes).as_flattened());
    let mut clusters = Vec::new();
    for (id, (_, data)) in (1_u8..).zip(devices) {
        put(&mut header, 4104 + 32 * usize::from(id), &(data.len() as u64).to_be_bytes());
        clusters.extend((0_u32..).zip(data.chunks(CLUSTER)).map(|(number, cluster)| (number, id, cluster)));
    }
    sign(&mut header, 32);
    clusters.sort_by_key(|(number, ..)| u32::MAX - number);
    let extents = clusters.chunks(59).map(|clusters| {
        let mut extent = vec![0; 512];
        for (place, (number, id, cluster)) in clusters.iter().enumerate() {
            let mut mask = 0_u16;
            for (bit, block) in cluster.chunks(4096).enumerate().filter(|(_, block)| **block != [0; 4096]) {
                mask |= 1 << bit;
                extent.extend(block.iter().chain(&vec![0; 4096 - block.len()]));
            }
            put(&mut extent, 40 + 8 * place, &[&mask.to_be_bytes()[..], &[0, *id], &number.to_be_bytes()].concat());
        }
        let count = (extent.len() / 4096) as u16;
        put(&mut extent, 0, &[&b"VMAE\0\0"[..], &count.to_be_bytes()].concat());
        sign(&mut extent[..512], 24);
        extent
    });
    std::iter::once(header).chain(extents).collect()
}

#[test]
fn configuration_finds_its_disks_beside_it() {
    let files = Files::new();
    files.write("104.conf", CONFIG);
    // The guest has written an image to its raw disk.
    files.run(
        "qemu-img convert -f raw -O qcow2 disk.raw vm-104-disk-1.qcow2
         cp vm-104-disk-1.qcow2 vm-104-disk-0; truncate -s 4M vm-104-disk-0",
    );
    files.refuses("104.conf", "no file ata-1 beside it, for disk scsi10");
    let given = GivenDisks::from([("scsi10".parse().unwrap(), files.dir.join("disk.raw"))]);
    let sent = files.send("104.conf", &given, on_bridge()).unwrap();
    expect![[r#"
        name         mail-example-org
        node         n1
        cpus         6
        memory       3 GiB
        firmware     uefi
        disk bus     scsi
        card model   virtio
        root disk    scsi1, 4 MiB, from vm-104-disk-1.qcow2
        other disks  scsi0, 4 MiB, from vm-104-disk-0
                     scsi10, 4 MiB, from disk.raw
        networks     the cluster's, on a new card
                     br0, with the address bc:24:11:0a:0b:0c
        notes        PCI devices of the host are not kept
                     Secure Boot is not kept
                     snapshots are not imported
                     the cloud-init drive is not kept; the guest gets its data from the cluster
                     the VLAN tag 20 of net1 is not kept: use a bridge in that VLAN
                     network card 2 (bc:24:11:0a:0b:0d) is not kept: each --bridge keeps one
                     UEFI's boot entries are not kept: the disk needs a boot loader in EFI/BOOT
    "#]]
    .assert_eq(&files.shown(&sent));
    assert!(sent.file(0) == (DiskFormat::Qcow2, files.bytes("vm-104-disk-1.qcow2")));
    assert!(sent.file(1) == (DiskFormat::Raw, files.bytes("vm-104-disk-0")));
    files.run("truncate -s 3M vm-104-disk-0");
    files.refuses("104.conf", "disk scsi0 should have 4194304 bytes");
}

#[test]
fn old_configuration_gets_the_defaults_of_proxmox() {
    let files = Files::new();
    let config = "boot: cdn\r\nbootdisk: scsi0\r\nnet0: model=rtl8139,macaddr=02:00:00:00:00:01\r\n\
                  virtio0: file=x:1/disk.raw\r\nscsi0: x:base-1/disk\r\n";
    files.write("100.conf", config);
    let vm = files.send("100.conf", &GivenDisks::new(), on_bridge()).unwrap().plan.vm;
    assert_eq!((vm.name.as_str(), vm.cpus, vm.memory.to_string()), ("100", 1, "512 MiB".to_owned()));
    assert_eq!((vm.firmware, vm.disk_bus, vm.card_model), (Firmware::Bios, DiskBus::Sata, CardModel::Rtl8139));
    assert_eq!((vm.macs.to_string().as_str(), vm.disks[0].name.as_str()), ("02:00:00:00:00:01", "virtio0"));
    files.run("cp disk.raw ../secret");
    for (config, words) in
        [("scsi0: x:../secret", "no file secret"), ("rootfs: x:1", "container"), ("cores: two", "not a number")]
    {
        files.write("100.conf", config);
        files.refuses("100.conf", words);
    }
}

#[test]
fn backup_gives_its_disks_with_any_compression() {
    let files = Files::new();
    let root = files.bytes("disk.raw");
    let data = [&root[1 << 20..2 << 20], &[5; 512]].concat();
    let devices = [("drive-efidisk0", &[1; 8192][..]), ("drive-scsi0", &data), ("drive-scsi1", &root)];
    files.write("a.vma", backup(&devices).concat());
    files.run("gzip -k a.vma; zstd -q a.vma");
    for name in ["a.vma", "a.vma.gz", "a.vma.zst"] {
        let sent = files.import(name);
        assert!([sent.file(0), sent.file(1)] == [root.clone(), data.clone()].map(|disk| (DiskFormat::Raw, disk)));
        assert!(sent.bytes() < 1 << 19, "{name}");
        assert!(files.shown(&sent).contains("disk scsi10 is not in the backup"));
    }
    let given = GivenDisks::from([("scsi10".parse().unwrap(), files.dir.join("disk.raw"))]);
    assert!(files.send("a.vma", &given, Choices::default()).unwrap().file(2).1 == root);
}

#[test]
fn damaged_backup_is_never_completed() {
    let files = Files::new();
    let parts = backup(&[("drive-scsi1", &files.bytes("disk.raw"))]);
    let whole = parts.concat();
    let flipped = |mut bytes: Vec<u8>, at: usize| {
        bytes[at] ^= 1;
        bytes
    };
    files.write("a.vma", &whole);
    files.run("gzip -k a.vma; zstd -q a.vma");
    let [gzip, zstd] = ["a.vma.gz", "a.vma.zst"].map(|name| files.bytes(name));
    for (bytes, words) in [
        (whole[..5000].to_vec(), "cut off"),
        (whole[..whole.len() - 1].to_vec(), "cut off"),
        (parts[..2].concat(), "a part of drive-scsi1 is missing"),
        ([&whole[..], &parts[1]].concat(), "is there twice"),
        (flipped(whole.clone(), 12_400), "wrong checksum"),
        (flipped(whole.clone(), parts[0].len() + 47), "extent is damaged"),
        (flipped(gzip.clone(), gzip.len() - 6), "could not read the backup"),
        (flipped(zstd.clone(), zstd.len() - 1), "could not"),
        (gzip[..gzip.len() - 2].to_vec(), "cut off"),
    ] {
        files.write("bad.vma", bytes);
        files.refuses("bad.vma", words);
    }
}
