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
    files.refuses("104.conf", "scsi10 is a disk of the host");
    let given = GivenDisks::from([("scsi10".parse().unwrap(), Some(files.dir.join("disk.raw")))]);
    let sent = files.send("104.conf", &given, on_bridge()).unwrap();
    expect![[r#"
        name         mail-example-org
        description  Mail: do not stop
        node         n1
        cpus         6
        memory       3 GiB
        firmware     uefi
        disk bus     scsi
        card model   virtio
        security     Secure Boot
        boot order   cd,disk,network
        root disk    scsi1, 4 MiB, from vm-104-disk-1.qcow2
        other disks  scsi0, 4 MiB, from vm-104-disk-0
                     scsi10, 4 MiB, from disk.raw
        networks     the cluster's, on a new card
                     br0, with the address bc:24:11:0a:0b:0c
        notes        the chipset changes from i440FX to q35, so the guest may give its cards other names
                     snapshots are not imported
                     hostpci0 is a device of the host; name it, and give it with set --device: waifuctl device add hostpci0 --node NODE --pci 0000:01:00
                     the cloud-init drive is not kept; the guest gets its data from the cluster
                     CDs are not imported
                     firewall=1 of net0 is not kept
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
                  virtio0: file=x:1/disk.raw\r\nscsi0: x:base-1/other\r\n";
    files.run("cp disk.raw other.raw");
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
    let given = GivenDisks::from([("scsi10".parse().unwrap(), Some(files.dir.join("disk.raw")))]);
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

#[test]
fn volumes_with_one_name_must_be_named() {
    let files = Files::new();
    files.run("cp disk.raw vm-1-disk-0; cp disk.raw vm-1-disk-1");
    for other in ["scsi1: b:vm-1-disk-0", "efidisk0: b:1/vm-1-disk-0.qcow2,efitype=4m", "unused0: b:vm-1-disk-0"] {
        files.write("1.conf", format!("scsi0: a:vm-1-disk-0\n{other}"));
        files.refuses("1.conf", "are both called vm-1-disk-0");
    }
    files.write("1.conf", "scsi0: a:vm-1-disk-0\nscsi1: b:vm-1-disk-0,size=9T\nscsi2: a:vm-1-disk-1");
    let given = [("scsi0", Some(files.dir.join("disk.raw"))), ("scsi1", None)];
    let given = given.map(|(name, path)| (name.parse().unwrap(), path)).into();
    let sent = files.send("1.conf", &given, Choices::default()).unwrap();
    assert!(sent.files.len() == 2 && files.shown(&sent).contains("disk scsi1 is left out"));
}

#[test]
fn configuration_decides_the_format_of_a_device() {
    let files = Files::new();
    // Like a device, a file with this extension is raw whatever it has.
    files.run("qemu-img convert -f raw -O qcow2 disk.raw volume.raw");
    let given = GivenDisks::from([("scsi0".parse().unwrap(), Some(files.dir.join("volume.raw")))]);
    let format = |volume: &str| {
        files.write("1.conf", format!("scsi0: {volume}"));
        files.send("1.conf", &given, Choices::default()).unwrap().file(0).0
    };
    let volumes = ["san:vm-1-disk-0.qcow2", "san:vm-1-disk-0,format=qcow2", "san:vm-1-disk-0"];
    assert_eq!(volumes.map(format), [DiskFormat::Qcow2, DiskFormat::Qcow2, DiskFormat::Raw]);
}

#[test]
fn plan_names_all_that_is_not_understood() {
    let files = Files::new();
    let config = "name: Büro PC\nostype: win11\ncores: 4\nmachine: pc-q35-9.0\nboot: order=hostpci0;sata0\nhostpci0: 02:00\n\
                  sata0: x:disk.raw,serial=A,ro=1,ssd=1\nnet0: e1000=02:00:00:00:00:01,link_down=1,firewall=0\nbios: OVMF\n\
                  serial0: /dev/ttyUSB0\nserial1: socket\nnuma: 0\ncipassword: secret\nfuture: 7\nnonsense\n[PENDING]\ncores: 2";
    files.write("1.conf", config);
    let sent = files.import("1.conf");
    assert!(sent.plan.vm.local_clock && !sent.plan.vm.os.is_other());
    expect![[r#"
        name         buro-pc
        node         n1
        cpus         4
        memory       512 MiB
        firmware     bios
        disk bus     sata
        card model   e1000
        clock        the node's local time
        system       Windows, with Hyper-V's interfaces
        root disk    sata0, 4 MiB, from disk.raw
        networks     the cluster's, on a new card
        notes        it boots from hostpci0, a device of the host; the root disk is guessed, and may have no system
                     pending changes are not imported
                     the setting "bios: OVMF" is not kept
                     the setting "future: 7" is not kept
                     hostpci0 is a device of the host; name it, and give it with set --device: waifuctl device add hostpci0 --node NODE --pci 02:00
                     link_down=1 of net0 is not kept
                     the line "nonsense" is not understood
                     serial=A of sata0 is not kept
                     ro=1 of sata0 is not kept
                     the setting "serial0: /dev/ttyUSB0" is not kept
                     network card 1 (02:00:00:00:00:01) is not kept: each --bridge keeps one
    "#]]
    .assert_eq(&files.shown(&sent));
    files.write("1.conf", format!("lock: suspended\n{config}"));
    files.refuses("1.conf", "hibernated");
    files.write("1.txt", config);
    files.refuses("1.txt", "looks like a configuration of Proxmox");
}

#[test]
fn tags_and_description_are_kept() {
    let files = Files::new();
    files.write(
        "a.conf",
        "#DNS f%C3%BCr alle\n#see%3A wiki\ntags: prod;c++\nvirtio0: a:disk.raw\n#qmdump#map:virtio0\n[old]\n#older\n",
    );
    let plan = files.import("a.conf").plan;
    assert_eq!(
        (plan.vm.description.as_str(), Vec::from_iter(plan.vm.labels.iter())),
        ("DNS für alle\nsee: wiki", vec![("prod", "true")])
    );
    assert!(format!("{plan:?}").contains("cannot be a label"));
}

#[test]
fn protection_is_kept() {
    let files = Files::new();
    for (value, protected) in [("1", true), ("0", false)] {
        files.write("a.conf", format!("protection: {value}\nvirtio0: a:disk.raw\n"));
        let sent = files.import("a.conf");
        assert_eq!(sent.plan.vm.protected, protected);
        assert!(!files.shown(&sent).contains("protection:"));
    }
}
