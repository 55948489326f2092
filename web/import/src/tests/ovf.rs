//! OVF packages of VMware and VirtualBox, as directories and as archives.

use super::{DiskFormat, Files, GivenDisks, on_bridge};
use expect_test::expect;
use waifud_model::hardware::Firmware;

const VIRTUALBOX: &str = include_str!("virtualbox.ovf");
const PACK: &str = "tar -cf wiki.ova wiki.ovf wiki-disk001.vmdk wiki.mf";

/// An export of VirtualBox, with its manifest.
fn wiki() -> Files {
    let files = Files::new();
    files.write("wiki.ovf", VIRTUALBOX);
    files.vmdk("wiki-disk001.vmdk", "streamOptimized");
    files.run(&format!("sha1sum --tag wiki.ovf > wiki.mf; sha512sum --tag wiki-disk001.vmdk >> wiki.mf; {PACK}"));
    files
}

#[test]
fn appliance_of_vmware_keeps_its_default_hardware() {
    let files = Files::new();
    files.write("shop.ovf", format!("\u{feff}{}", include_str!("vmware.ovf").replace('\n', "\r\n")));
    files.vmdk("shop disk1.vmdk", "streamOptimized");
    files.vmdk("disk2.vmdk", "streamOptimized");
    files.run(
        r"gzip -c disk2.vmdk | split -d -a 9 -b 500 - disk2.vmdk.gz.
          sha256sum shop* *.gz.* | sed -E 's/(.{64})  (.*)/SHA256(\2)= \1/' > sums; mv sums shop.mf
          mkdir export; cp shop* *.gz.* export; touch export/._shop.ovf; tar --format=pax -cf shop.ova ./export",
    );
    for name in ["shop.ova", "shop.ovf"] {
        let sent = files.send(name, &GivenDisks::new(), on_bridge()).unwrap();
        assert!(sent.file(0) == (DiskFormat::Vmdk, files.bytes("shop disk1.vmdk")));
        assert!(sent.file(1) == (DiskFormat::Vmdk, files.bytes("disk2.vmdk")));
        assert_eq!(sent.file(2), (DiskFormat::Raw, Vec::new()));
    }
    expect![[r#"
        name         shop-stock
        node         n1
        cpus         4
        memory       6 GiB
        firmware     uefi
        disk bus     sata (guessed: the controller virtualscsi is not available here)
        card model   vmxnet3
        security     Secure Boot
                     a TPM 2.0
        root disk    disk1, 4 MiB, from export/shop disk1.vmdk in shop.ova
        other disks  disk2, 2 GiB, from disk2.vmdk.gz
                     disk3, 10 GiB, empty
        networks     the cluster's, on a new card
                     br0, with the address 00:50:56:8a:01:02
        notes        the guest does not get the appliance's OVF properties
                     network card 2 is not kept: each --bridge keeps one
                     the files lack the state of its TPM, so it gets an empty one: a guest with BitLocker asks for its recovery key
                     UEFI's boot entries are not kept: the disk needs a boot loader in EFI/BOOT
    "#]]
    .assert_eq(&files.shown(&files.send("shop.ova", &GivenDisks::new(), on_bridge()).unwrap()));
}

#[test]
fn export_of_virtualbox_keeps_its_card_and_firmware() {
    let files = wiki();
    expect![[r#"
        name         wiki
        node         n1
        cpus         1
        memory       768 MiB
        firmware     bios
        disk bus     sata
        card model   virtio
        root disk    disk1, 4 MiB, from wiki-disk001.vmdk in wiki.ova
        networks     the cluster's, on a new card
                     br0, with the address 08:00:27:a1:b2:c3
    "#]]
    .assert_eq(&files.shown(&files.send("wiki.ova", &GivenDisks::new(), on_bridge()).unwrap()));
    files.write("efi.ovf", VIRTUALBOX.replace("<Network>", "<Firmware type=\"EFI\"/><Network>"));
    let sent = files.import("efi.ovf");
    assert_eq!(sent.plan.vm.firmware, Firmware::Uefi);
    assert!(files.shown(&sent).contains("there is no manifest"));
}

#[test]
fn changed_file_fails_its_digest() {
    for (name, algorithm) in [("wiki.ovf", "sha1"), ("wiki-disk001.vmdk", "sha512")] {
        let files = wiki();
        files.run(&format!("echo >> {name}; {PACK}"));
        files.refuses("wiki.ovf", &format!("{name}: its {algorithm} is"));
        files.refuses("wiki.ova", &format!("wiki.ova: its {algorithm} is"));
    }
}

#[test]
fn archive_that_is_cut_off_is_refused() {
    let files = wiki();
    let whole = files.bytes("wiki.ova");
    for (len, words) in [(100, "not a complete tar"), (1000, "cut off"), (20_000, "cut off")] {
        files.write("wiki.ova", &whole[..len]);
        files.refuses("wiki.ova", words);
    }
}

#[test]
fn package_cannot_name_files_elsewhere() {
    let files = wiki();
    files.run("cp wiki-disk001.vmdk ../secret; ln -s ../secret link; tar -cPf up.ova wiki.ovf ../secret");
    files.refuses("up.ova", "../secret: this file is not directly in");
    for name in ["../secret", "%2e%2e/secret", files.dir.with_file_name("secret").to_str().unwrap(), "link"] {
        files.write("bad.ovf", VIRTUALBOX.replace("wiki-disk001.vmdk", name));
        files.run("tar -cf bad.ova bad.ovf link");
        files.refuses("bad.ovf", "is not directly in");
        files.refuses("bad.ova", if name == "link" { "no such regular file" } else { "is not directly in" });
    }
}

#[test]
fn wrong_descriptors_name_the_cause() {
    let files = wiki();
    let entity = "<!DOCTYPE a [<!ENTITY x SYSTEM \"file:///etc/hostname\">]><a>&x;</a>";
    for (text, words) in [
        (VIRTUALBOX.replace("</Envelope>", ""), "ends inside <Envelope>"),
        (VIRTUALBOX.replace("</DiskSection>", "</Disks>"), "line 10"),
        (VIRTUALBOX.replace("</Envelope>", "<VirtualSystem/></Envelope>"), "describes 2 VMs"),
        (VIRTUALBOX.replace("/disk/vmdisk1", "/disk/other"), "does not describe"),
        (VIRTUALBOX.replace("wiki-disk001.vmdk", "wiki.mf"), "neither a vmdk"),
        (VIRTUALBOX.replace(">17<", ">15<"), "has no disk"),
        (entity.to_owned(), "entity"),
        ("<a>".repeat(100_000), "nested too deeply"),
    ] {
        files.write("bad.ovf", text);
        files.refuses("bad.ovf", words);
    }
}

#[test]
fn plan_has_the_boot_disk_and_all_that_is_not_understood() {
    let files = Files::new();
    let item = |id: u8, kind: u8, more: &str| {
        format!("<Item><InstanceID>{id}</InstanceID><ResourceType>{kind}</ResourceType>{more}</Item>")
    };
    let disk = |id, address| {
        item(id, 17, &format!("<HostResource>/disk/{id}</HostResource><AddressOnParent>{address}</AddressOnParent>"))
    };
    let hardware =
        [disk(1, 1), disk(2, 0), disk(3, 2), item(4, 1, "<ResourceSubType>vmware.pcipassthrough</ResourceSubType>")]
            .concat();
    let plan = |more: &str| {
        let disks = [1, 2, 3].map(|id| format!("<Disk diskId='{id}' fileRef='' capacity='{}'/>", id << 20)).concat();
        let settings = "<Config key='nestedHVEnabled' value='true'/><Config key='vvtdEnabled' value='false'/>";
        let system = format!("<VirtualHardwareSection>{hardware}{settings}</VirtualHardwareSection>{more}");
        files.write(
            "a.ovf",
            format!("<Envelope><DiskSection>{disks}</DiskSection><VirtualSystem>{system}</VirtualSystem></Envelope>"),
        );
        files.shown(&files.import("a.ovf"))
    };
    assert!(plan("").contains("root disk    disk2"));
    let more = "<BootOrderSection instanceId='3'/><OperatingSystemSection osType='windows9_64Guest'/><StartupSection/>\
                <Hardware><TrustedPlatformModule type='v2_0'/><UART><Port enabled='false'/></UART>\
                <SharedFolders><SharedFolder name='a'/></SharedFolders></Hardware>";
    expect![[r#"
        name         a
        node         n1
        cpus         2 (guessed: not in the files)
        memory       2 GiB (guessed: not in the files)
        firmware     bios (guessed: no partition table was found)
        disk bus     sata (guessed: not in the files)
        card model   e1000 (guessed: not in the files)
        clock        the node's local time
        system       Windows, with Hyper-V's interfaces
        security     a TPM 2.0
        root disk    disk3, 3 MiB, empty
        other disks  disk1, 1 MiB, empty
                     disk2, 2 MiB, empty
        networks     the cluster's, on a new card
        notes        the device vmware.pcipassthrough is not kept
                     these settings are not kept: StartupSection, Hardware, nestedHVEnabled, SharedFolders
                     there is no manifest, so the files are not checked against digests
                     the files lack the state of its TPM, so it gets an empty one: a guest with BitLocker asks for its recovery key
    "#]]
    .assert_eq(&plan(more));
}
