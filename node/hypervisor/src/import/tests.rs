//! Tests of the translation between domains and VMs.

use super::{samples::*, *};
use crate::Element;
use expect_test::{expect, expect_file};
use std::fmt::Write as _;
use waifud_model::{
    change,
    settings::{SETTINGS, Value},
    vm::VmSpec,
};

/// The VM's name, the settings that are not the default, its disks, and the findings.
fn shown(xml: &str) -> String {
    let Reading { name, spec, findings } = reading(&domain(xml));
    change::check(&spec).unwrap();
    let plain = VmSpec::new(0, Default::default(), Default::default(), spec.image.clone());
    let mut text = format!("{}\n", name.unwrap());
    for setting in SETTINGS {
        if let Value::One(read) = setting.value
            && read(&spec) != read(&plain)
        {
            writeln!(text, "{}: {}", setting.name, read(&spec)).unwrap();
        }
    }
    let imported = spec.hardware.imported.unwrap();
    let names = std::iter::once("root").chain(imported.data.iter().map(|(disk, _)| disk.name.as_str()));
    for (name, disk) in names.zip(imported.disks()) {
        writeln!(text, "{name}: {} {:?} cached={}", disk.path, disk.format, disk.cached).unwrap();
    }
    writeln!(text, "{:?}", spec.hardware.inherited).unwrap();
    for (kind, lines) in [("change", findings.changes), ("loss", findings.losses), ("obstacle", findings.obstacles)] {
        lines.iter().for_each(|line| writeln!(text, "{kind}: {line}").unwrap());
    }
    text
}

#[test]
fn usual_domains_become_vms() {
    expect_file!["samples/readings.txt"].assert_eq(&[DEBIAN, WINDOWS, DESKTOP].map(shown).join("\n"));
}

#[test]
fn card_of_a_released_vm_gets_another_address() {
    let chosen = spec(DEBIAN).hardware.macs.of(0).unwrap().to_string();
    let Reading { spec, findings, .. } = reading(&domain(&DEBIAN.replace(&chosen, "52:54:0a:4d:00:03")));
    assert!(spec.hardware.macs.is_empty() && spec.hardware.bridges.len() == 1);
    assert!(findings.changes.iter().any(|change| change.contains("52:54:0a:4d:00:03 gets another")));
}

#[test]
fn unknown_elements_are_named_as_losses() {
    let more = [
        ("<apic/>", "<kvm><hidden state='on'/></kvm><vmport state='off'/><hyperv><vapic/><synic/></hyperv>"),
        ("<boot dev='hd'/>", "<smbios mode='host'/><acpi><table>/slic</table></acpi>"),
        ("<target dev='vda' bus='virtio'/>", "<wwn>5</wwn><iotune/>"),
        (
            "<devices>",
            "<input type='evdev'/><video><model type='qxl'/></video><hostdev type='pci'><boot order='1'/></hostdev>",
        ),
    ];
    let xml = more.iter().fold(DEBIAN.to_owned(), |xml, (after, new)| xml.replace(after, &format!("{after}{new}")));
    expect![[r#"
        the host's input devices that are passed to it (evdev)
        its qxl video card; it gets the one that all VMs have
        the host's pci device that it boots from; its disks may have no system
        <smbios>, <acpi> in its <os>
        <kvm> in its <features>
        <wwn>, <iotune> of its disk vda"#]]
    .assert_eq(&reading(&domain(&xml)).findings.losses.join("\n"));
}

#[test]
fn disks_that_cannot_be_kept_prevent_the_import() {
    let source = "<source file='/var/lib/libvirt/images/debian11.qcow2'/>";
    let cases = [
        (source, "<source protocol='rbd' name='pool/a'/>"),
        (source, "<source file='/a'/><shareable/>"),
        (source, "<source file='/a'><encryption format='luks'/></source>"),
        ("type='qcow2'", "type='vmdk'"),
        ("device='disk'", "device='cdrom'"),
        ("<boot dev='hd'/>", "<kernel>/boot/vmlinuz</kernel>"),
        ("arch='x86_64'", "arch='riscv64'"),
    ];
    let obstacles = cases.map(|(old, new)| reading(&domain(&DEBIAN.replace(old, new))).findings.obstacles.join("; "));
    expect![[r#"
        its disk vda is not a file or a device of the host, or its storage pool is not active
        its disk vda is shared with other domains
        its disk vda is encrypted by QEMU
        its disk vda has the format vmdk; convert it with qemu-img convert -O qcow2
        it has 0 disks, and a VM has 1 to 17
        it boots a kernel from the host; install a boot loader on its disk
        its architecture is riscv64, and the node's is x86_64"#]]
    .assert_eq(&obstacles.join("\n"));
    let mut saved = domain(DEBIAN);
    saved.saved = true;
    assert_eq!(reading(&saved).findings.obstacles, ["its memory is saved, and would be lost; start it first"]);
}

#[test]
fn original_definition_returns_with_only_moved_disks_changed() {
    let original = Element::parse(DESKTOP).unwrap();
    let place = |is_from_pool| Place { path: "/new/a&b.qcow2".to_owned(), is_from_pool };
    let with = |places: &[Place]| PlainDomain(original.clone()).with_disks(places).map(|plain| plain.0);
    assert_eq!(with(&[place(false), place(false)]).as_ref(), Some(&original));
    assert_eq!(with(&[place(false)]), None);
    let moved = domain(&with(&[place(false), place(true)]).unwrap().to_string());
    assert_eq!(disk_paths(&moved), ["/pool/office.qcow2", "/new/a&b.qcow2"]);
    let disk = moved.xml.find("devices/disk").unwrap();
    assert_eq!((disk.get("@type"), disk.get("driver@type")), (Some("file"), Some("qcow2")));
}

#[test]
fn own_definition_loses_everything_of_waifud() {
    let own = Element::parse(include_str!("../xml/goldens/equipped.xml")).unwrap();
    let places = ["a", "b", "c"].map(|name| Place { path: format!("/{name}"), is_from_pool: true });
    let plain = PlainDomain::of_own(own, "web", uuid::Uuid::max(), "web-1", true).with_disks(&places).unwrap().0;
    let text = plain.to_string();
    for remnant in ["waifud", "ec22", "/volumes", "/images", "filterref", "smbios"] {
        assert!(!text.contains(remnant), "{remnant}: {text}");
    }
    assert_eq!(disk_paths(&domain(&text)), ["/a", "/b", "/c"]);
    assert_eq!(variables_file(&plain).unwrap().to_str(), Some("/var/lib/libvirt/qemu/nvram/web_VARS.fd"));
    assert_eq!(variables_file(&Element::parse(DEBIAN).unwrap()), None);
}

#[test]
fn nesting_survives_a_release_and_an_import() {
    for is_nested in [false, true] {
        let own = Element::parse("<domain><cpu mode='host-model'/></domain>").unwrap();
        let mut hardware = waifud_model::hardware::Hardware::default();
        extras::take(&mut PlainDomain(own).with_nesting(is_nested).0, "n1", &mut hardware, &mut Findings::default());
        assert_eq!(hardware.nested, is_nested);
    }
}
