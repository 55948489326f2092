//! A domain for tests.

use crate::{Accel, Boot, Cpus, Disk, DiskCache, DomainSpec, Drive, Machine, Memory, Nic, Smbios};
use std::{net::Ipv4Addr, path::PathBuf};
use waifud_model::{
    hardware::{CpuModel, Firmware},
    ids::{Generation, VmId},
    node::Arch,
    size::ByteSize,
    template::ImageFormat,
    vm::Mac,
};

#[expect(clippy::unwrap_used, reason = "the name is valid")]
pub fn spec() -> DomainSpec {
    let ip = Ipv4Addr::new(10, 77, 2, 14);
    DomainSpec {
        vm: VmId::from_random([2; 16]),
        generation: Generation(3),
        title: "web-1".parse().unwrap(),
        cpus: Cpus { current: 2, most: 4 },
        memory: Memory { current: ByteSize::gib(2), most: ByteSize::gib(4) },
        disk: Disk {
            remote: None,
            path: PathBuf::from("/var/lib/waifud/volumes/a & \"b\".qcow2"),
            format: ImageFormat::Qcow2,
            cache: DiskCache::None,
        },
        nic: Nic { mac: Mac::of(ip), ip, network: "waifud".to_owned(), filter: "waifud-guest".to_owned(), mtu: 1420 },
        serial_log: PathBuf::from("/var/log/waifud/console.log"),
        accel: Accel::Kvm,
        arch: Arch::X86_64,
        machine: Machine::Q35,
        agent: true,
        system_uuid: None,
        smbios: Smbios {
            manufacturer: "waifud".to_owned(),
            product: "waifud VM".to_owned(),
            serial: "ds=nocloud;s=http://169.254.169.254/<\">&/".to_owned(),
        },
        seed: None,
        firmware: Firmware::Bios,
        cpu_model: CpuModel::default(),
        disk_bus: Default::default(),
        card_model: Default::default(),
        boot_order: Default::default(),
        boots_from_cd: false,
        inherited: Default::default(),
        disks: Vec::new(),
        cd: None,
        drive: Drive::Plain,
        cards: Vec::new(),
        boot: Boot::default(),
        extras: Default::default(),
    }
}
