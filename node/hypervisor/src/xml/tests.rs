//! Tests of the XML for libvirt, compared with golden files.

use super::*;
use crate::{Boot, Card, Cpus, Disk, DiskCache, Drive, ExtraDisk, fake::sample::spec};
use expect_test::expect_file;
use std::path::PathBuf;
use waifud_model::{ids::Generation, import::Inherited, template::ImageFormat, time::Timestamp, vm::Mac};
use waifud_storage::volumes::{CephAccess, Remote};

/// A spec with every optional device.
fn equipped() -> DomainSpec {
    let disk = |slot, name: &str| ExtraDisk {
        slot,
        serial: name.parse().unwrap(),
        disk: Disk { path: format!("/volumes/{name}.qcow2").into(), ..spec().disk },
    };
    let card = |last, bridge: &str| Card {
        mac: Mac([0x56, 0x54, 10, 77, 2, last]),
        bridge: bridge.parse().unwrap(),
        rate: Default::default(),
        vlans: Default::default(),
        any_mac: false,
    };
    DomainSpec {
        seed: Some(PathBuf::from("/volumes/a.seed")),
        firmware: Firmware::Uefi,
        cpu_model: "Skylake-Server".parse().unwrap(),
        disks: vec![disk(0, "db"), disk(15, "log")],
        cd: Some(PathBuf::from("/images/a & b.iso")),
        drive: Drive::Virtio,
        cards: vec![card(1, "br0"), card(2, "br-lan.7")],
        boot: Boot { reboots: 3, disk_life: 2 },
        extras: todays(),
        ..spec()
    }
}

fn todays() -> crate::Extras {
    crate::Extras {
        cpu_features: waifud_model::hardware::Baseline::V3.additions().map(str::to_owned).collect(),
        generation_id: Some(uuid::Uuid::from_u128(7)),
        queues: 2,
        io_uring: crate::IoUring::with_mounts(""),
        ..Default::default()
    }
}

fn xml(spec: &DomainSpec, before: Option<&Mark>) -> String {
    domain_xml(spec, ClusterId::from_random([1; 16]), spec.accel.into(), before).unwrap()
}

#[test]
fn kvm_domain() {
    let before = Mark {
        fixed: Default::default(),
        vlans: Default::default(),
        start_after: Default::default(),
        needs_key: false,
        on_ceph: false,
        boot_order: Default::default(),
        is_cd_first: false,
        cluster: ClusterId::from_random([1; 16]),
        vm: spec().vm,
        generation: Generation(2),
        boot: Boot { reboots: 7, disk_life: 7 },
        firmware: Firmware::Uefi,
        cpu_model: "Nehalem".parse().unwrap(),
        digest: None,
        started: Some(Generation(2)),
        since: Some(Timestamp(1_760_000_000_000)),
        booted: Boot { reboots: 6, disk_life: 1 },
        cloud_init_done: Some(2),
        ip: spec().nic.ip,
    };
    expect_file!["goldens/kvm.xml"].assert_eq(&xml(&spec(), Some(&before)));
}

/// A VM as new clusters of such machines create it, with UEFI and with the features of an imported Windows.
#[test]
fn kvm_domains_on_intel_and_amd() {
    let on = |cpu_model: &str| DomainSpec {
        cpu_model: cpu_model.parse().unwrap(),
        machine: Machine::Q35Version(waifud_model::hardware::Q35::parse("pc-q35-7.2").unwrap()),
        system_uuid: Some(spec().vm.neutral_uuid()),
        firmware: Firmware::Uefi,
        inherited: Inherited { hyperv: true, ..Inherited::default() },
        extras: todays(),
        ..spec()
    };
    expect_file!["goldens/kvm-intel.xml"].assert_eq(&xml(&on("x86-64-v3.pcid.spec-ctrl.stibp.ssbd.md-clear"), None));
    expect_file!["goldens/kvm-amd.xml"].assert_eq(&xml(&on("x86-64-v2-AES.ibpb.stibp.ssbd"), None));
}

#[test]
fn domain_for_windows_with_devices_of_the_host() {
    let devices = serde_json::json!({
        "gpu": { "Pci": { "0000:01:00.0": "10de:2504", "0000:01:00.1": "10de:228e" } },
        "media": { "Dir": "/srv/a & b" },
        "stick": { "Usb": { "id": "1a86:55d4", "serial": "1", "port": null } },
        "tank": { "Disk": "/dev/disk/by-id/ata-1" },
    });
    let mut spec = DomainSpec { drive: Drive::Plain, cpu_model: "x86-64-v3".parse().unwrap(), ..equipped() };
    spec.cards[0].vlans = "20+30-39".parse().ok();
    spec.cards[0].rate = 1 << 20;
    spec.extras = crate::Extras {
        windows: true,
        secure_boot: true,
        tpm: true,
        time_zone: "Europe/Berlin".parse().unwrap(),
        one_socket: true,
        nested: true,
        video_memory: "32M".parse().unwrap(),
        disk_limit: crate::DiskLimit { bytes: 1 << 20, operations: 500 },
        net_rate: 1 << 20,
        devices: serde_json::from_value(devices).unwrap(),
        drivers_cd: Some("/images/drivers.iso".into()),
        has_answers: true,
        lacks_cluster_card: false,
        start_after: "dns,nas".parse().unwrap(),
        fixed: [("os".to_owned(), "windows".to_owned())].into(),
        ..todays()
    };
    expect_file!["goldens/kvm-windows.xml"].assert_eq(&xml(&spec, None));
}

#[test]
fn headroom_is_a_device_and_further_addresses_pass() {
    let mut spec = DomainSpec { extras: todays(), ..equipped() };
    spec.memory = Memory { current: ByteSize::mib(512), most: ByteSize::mib(1000) };
    spec.extras.virtio_mem = true;
    spec.extras.further_addresses = "10.77.2.200".parse().unwrap();
    spec.cards[0].any_mac = true;
    expect_file!["goldens/kvm-growing.xml"].assert_eq(&xml(&spec, None));
}

#[test]
fn domain_without_cluster_card_keeps_its_other_cards() {
    let mut spec = equipped();
    spec.extras.lacks_cluster_card = true;
    let xml = xml(&spec, None);
    assert_eq!(xml.matches("<interface ").count(), spec.cards.len());
    assert!(!xml.contains("<interface type=\"network\""), "{xml}");
}

#[test]
fn domain_with_all_devices() {
    expect_file!["goldens/equipped.xml"].assert_eq(&xml(&equipped(), None));
}

#[test]
fn hotplug_xml_matches_domain_xml() {
    let spec = equipped();
    let whole = xml(&spec, None);
    let cd = cd_xml(spec.vm, spec.cd.as_deref(), "sda", "scsi").unwrap();
    let disks = spec
        .disks
        .iter()
        .map(|extra| data_disk_xml(spec.vm, extra, spec.disk_bus, &spec.extras.io_uring, virtio(&spec)).unwrap());
    let cards = spec.cards.iter().map(|card| card_xml(spec.vm, card, spec.card_model, 2, true).unwrap());
    for device in disks.chain(cards).chain([cd]) {
        assert!(whole.contains(&device), "{device}");
    }
}

#[test]
fn disk_slots_map_to_device_names_and_back() {
    let places = ["vda", "vdb", "vdq", "vdr", SEED, "vdaa", "sda"].map(|name| disk_place(DiskBus::Virtio, name));
    assert_eq!(places, [Some(None), Some(Some(0)), Some(Some(15)), None, None, None, None]);
    assert_eq!((disk_place(DiskBus::Sata, "sdc"), disk_place(DiskBus::Ide, "hda")), (Some(Some(1)), Some(None)));
}

#[test]
fn every_bus_gives_disks_and_drive_their_own_places() {
    let places = |spec: DomainSpec| {
        let xml = xml(&DomainSpec { card_model: "e1000e".parse().unwrap(), seed: None, ..spec }, None);
        assert_eq!(xml.matches(r#"<model type="e1000e"/>"#).count(), 3);
        let lines = xml.lines().map(str::trim).filter(|line| line.starts_with("<target dev") && line.contains("bus"));
        let units = xml.lines().filter_map(|line| line.trim().strip_prefix(r#"<address type="drive" "#));
        lines.chain(units).map(|line| format!("{line}\n")).collect::<String>()
    };
    let mut ide = DomainSpec { disk_bus: DiskBus::Ide, machine: Machine::Pc, ..equipped() };
    ide.disks.truncate(1);
    let on = |disk_bus| DomainSpec { disk_bus, ..equipped() };
    expect_test::expect![[r#"
        <target dev="sda" bus="scsi"/>
        <target dev="sdb" bus="scsi"/>
        <target dev="sdq" bus="scsi"/>
        <target dev="sdz" bus="scsi"/>
        controller="0" bus="0" target="0" unit="2"/>
        controller="0" bus="0" target="0" unit="17"/>
        controller="0" bus="0" target="0" unit="1"/>

        <target dev="sda" bus="sata"/>
        <target dev="sdb" bus="sata"/>
        <target dev="sdq" bus="sata"/>
        <target dev="sdz" bus="sata"/>
        controller="0" bus="0" target="0" unit="2"/>
        controller="2" bus="0" target="0" unit="5"/>
        controller="0" bus="0" target="0" unit="1"/>

        <target dev="hda" bus="ide"/>
        <target dev="hdb" bus="ide"/>
        <target dev="hdd" bus="ide"/>
    "#]]
    .assert_eq(&[on(DiskBus::Scsi), on(DiskBus::Sata), ide].map(places).join("\n"));
}

#[test]
fn emulated_domain_on_pc_chipset() {
    let mut spec = spec();
    spec.accel = Accel::Tcg;
    spec.machine = Machine::Pc;
    spec.disk.format = ImageFormat::Raw;
    spec.disk.cache = DiskCache::Writeback;
    spec.agent = false;
    spec.smbios.serial = String::new();
    spec.seed = Some(PathBuf::from("/var/lib/waifud/volumes/a.seed"));
    expect_file!["goldens/tcg-pc.xml"].assert_eq(&xml(&spec, None));
}

#[test]
fn disk_on_ceph_stops_its_guest_on_errors() {
    let access = CephAccess { user: "waifud".to_owned(), config: "/etc/ceph/ceph.conf".into(), keyring: "/a".into() };
    let mut spec = spec();
    spec.disk.remote = Some(Remote { image: "vms/a".to_owned(), access }.into());
    let xml = xml(&spec, None);
    assert!(
        xml.contains(r#"<source protocol="rbd" name="vms/a">"#) && xml.contains(r#" error_policy="stop""#),
        "{xml}"
    );
}

#[test]
fn arm_domains() {
    let cpus = Cpus { current: 2, most: 2 };
    let arm = DomainSpec { arch: Arch::Aarch64, machine: Machine::usual(Arch::Aarch64), cpus, ..spec() };
    expect_file!["goldens/kvm-arm.xml"].assert_eq(&xml(&arm, None));
    expect_file!["goldens/aarch64.xml"].assert_eq(&xml(&DomainSpec { accel: Accel::Tcg, ..arm }, None));
}

#[test]
fn values_that_xml_cannot_represent_are_rejected() {
    let refused = |change: fn(&mut DomainSpec)| {
        let mut spec = equipped();
        change(&mut spec);
        domain_xml(&spec, ClusterId::default(), DomainType::Kvm, None).unwrap_err().to_string()
    };
    for (change, field) in [
        ((|s| s.smbios.serial.push('\0')) as fn(&mut DomainSpec), "SMBIOS serial"),
        (|s| s.nic.network.push('\u{ffff}'), "network"),
        (|s| s.nic.filter.push('\n'), "filter"),
        (|s| s.disk.path = PathBuf::from("relative.qcow2"), "disk"),
        (|s| s.seed = Some(PathBuf::from("seed")), "seed"),
        (|s| s.cd = Some(PathBuf::from("cd.iso")), "the CD"),
        (|s| s.disks[0].disk.path = PathBuf::from("/a\0b"), "a data disk"),
        (|s| s.disks[1].slot = 16, "the place of a data disk"),
        (|s| s.serial_log = PathBuf::from("/a\nb"), "console log"),
    ] {
        let error = refused(change);
        assert!(error.contains(field), "{error}");
    }
}
