//! Renders a [`DomainSpec`] as libvirt's XML. The same spec always gives the same text, which golden files pin. The
//! template engine escapes every value; characters that XML cannot represent are rejected here.

mod devices;
mod host_devices;

pub(super) use devices::{
    ANSWERS_DRIVE, DRIVERS_DRIVE, SEED, card_xml, cd_xml, ceph_secret, data_disk_xml, disk_place, mirror_xml,
};
pub(super) use host_devices::usb_xml;

use super::{
    disk_io::Virtio,
    domain::{Accel, DomainSpec, Drive, Machine, Memory},
    error::HypervisorError,
    extras::MEMORY_BLOCK,
    mark::Mark,
};
use askama::Template;
use devices::{CardXml, CdXml, DiskXml, SCSI, drive, path, render};
use host_devices::HostDevicesXml;
use std::path::Path;
use waifud_model::{
    hardware::{BootDevice, DiskBus, Firmware},
    ids::{ClusterId, VmId},
    import::Loader,
    node::Arch,
    size::ByteSize,
};

/// How many disks and cards can be attached to a guest between two starts. Each needs a PCI Express port of its own,
/// and every port costs the firmware and the kernel some time at each start.
const SPARE_PORTS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DomainType {
    Kvm,
    Qemu,
    /// libvirt's mock driver, which runs nothing.
    Test,
}

impl DomainType {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Qemu => "qemu",
            Self::Test => "test",
        }
    }
}

impl From<Accel> for DomainType {
    fn from(accel: Accel) -> Self {
        match accel {
            Accel::Kvm => Self::Kvm,
            Accel::Tcg => Self::Qemu,
        }
    }
}

#[derive(Template)]
#[template(path = "domain.xml")]
struct DomainXml<'a> {
    spec: &'a DomainSpec,
    mark: String,
    /// Whether to leave out the mark and all network cards.
    trial: bool,
    kind: &'static str,
    /// The mode of `<cpu>`, if the domain type has one. On x86 with KVM, libvirt picks the closest named model, so that the
    /// guest can migrate to another host; host-passthrough would tie it to this one, and aborts on some nested hosts.
    cpu_mode: Option<&'static str>,
    /// A named CPU model, used instead of `cpu_mode`.
    cpu_model: Option<&'a str>,
    /// The features that distinguish the guest's CPU from that model.
    cpu_features: Vec<CpuFeature>,
    machine: String,
    x86: bool,
    uefi: bool,
    /// The build of the UEFI firmware, if libvirt must not choose one.
    loader: Option<&'a Loader>,
    hyperv: bool,
    /// libvirt's names for the devices to boot from.
    boot: Vec<&'static str>,
    /// Whether the cards on bridges come before the cluster's. Guests name cards by their places, so the first card of an
    /// imported guest usually keeps its name.
    bridges_first: bool,
    /// The size of its virtio-mem device in KiB, if it has one.
    room: Option<u64>,
    ports: usize,
    root: DiskXml<'a>,
    disks: Vec<DiskXml<'a>>,
    /// The first one is that to boot from.
    cds: Vec<CdXml<'a>>,
    host_devices: HostDevicesXml<'a>,
    /// Whether the disks or the CD drive are on a virtio SCSI controller.
    scsi: bool,
    cards: Vec<CardXml<'a>>,
    card_queues: u32,
    generation_id: Option<uuid::Uuid>,
    seed_target: &'static str,
    seed: Option<&'a str>,
    serial_log: &'a str,
}

/// A feature that a guest's CPU has or lacks, unlike its model.
struct CpuFeature {
    policy: &'static str,
    name: &'static str,
}

/// libvirt's name for a CPU model, and the features to add. libvirt knows no baselines, so they are made from a model
/// that every x86-64 CPU has.
fn cpu(spec: &DomainSpec) -> (Option<&str>, Vec<CpuFeature>) {
    let model = &spec.cpu_model;
    let is_nested = spec.extras.nested;
    let all = |policy| move |name| CpuFeature { policy, name };
    let baseline = match model.baseline() {
        // QEMU takes the parts of Intel's virtualisation, such as EPT, from the model, and that of a baseline has none.
        Some(_) if is_nested => return (None, Vec::new()),
        Some(baseline) => baseline,
        None if is_nested => return (model.named(), ["vmx", "svm"].map(all("optional")).into()),
        None => return (model.named(), Vec::new()),
    };
    // libvirt's model has AMD's virtualisation, which Intel's CPUs lack.
    let mut features = vec![CpuFeature { policy: "disable", name: "svm" }];
    features.extend(baseline.features().map(all("require")));
    // Without this, QEMU's emulator does not let a guest enable xsave, and Linux hangs (target/i386, cr4_reserved_bits).
    features.extend(baseline.features().any(|name| name == "xsave").then_some("xsaveopt").map(all("optional")));
    // A node that lacks one of these can still start the guest.
    features.extend(model.mitigations().map(all("optional")));
    let added = baseline.additions().filter(|name| spec.extras.cpu_features.contains(*name));
    // libvirt spells this one in its own way.
    features.extend(added.map(|name| if name == "pclmulqdq" { "pclmuldq" } else { name }).map(all("optional")));
    (Some("qemu64"), features)
}

/// All disks share one thread, so that they do not wait for QEMU's main loop. QEMU would choose a single queue, because it
/// starts with one CPU and libvirt plugs in the others.
const fn virtio(spec: &DomainSpec) -> Virtio {
    Virtio { thread: 1, queues: spec.extras.queues }
}

/// Renders the XML of a domain. `before` is the domain's current mark: its record of the last start is kept in the
/// new definition. Fails with [`HypervisorError::BadSpec`] if a value cannot be represented in XML.
pub fn domain_xml(
    spec: &DomainSpec,
    cluster: ClusterId,
    kind: DomainType,
    before: Option<&Mark>,
) -> Result<String, HypervisorError> {
    render(spec.vm, &template(spec, cluster, kind, before)?)
}

/// Renders the XML of a guest that only has to boot. It has no network, and no mark, so reconcile leaves it alone.
pub(super) fn trial_xml(spec: &DomainSpec, cluster: ClusterId) -> Result<String, HypervisorError> {
    render(spec.vm, &DomainXml { trial: true, ..template(spec, cluster, spec.accel.into(), None)? })
}

fn template<'a>(
    spec: &'a DomainSpec,
    cluster: ClusterId,
    kind: DomainType,
    before: Option<&Mark>,
) -> Result<DomainXml<'a>, HypervisorError> {
    let vm = spec.vm;
    let serial_log = path(vm, "the console log", &spec.serial_log)?;
    let seed = spec.seed.as_deref().map(|seed| path(vm, "the seed", seed)).transpose()?;
    for (field, text) in [
        ("the network", &spec.nic.network),
        ("the network filter", &spec.nic.filter),
        ("the SMBIOS manufacturer", &spec.smbios.manufacturer),
        ("the SMBIOS product", &spec.smbios.product),
        ("the SMBIOS serial", &spec.smbios.serial),
    ] {
        plain(vm, field, text)?;
    }
    if spec.disk_bus == DiskBus::Ide && spec.machine != Machine::Pc {
        return Err(HypervisorError::BadSpec {
            vm,
            field: "the disk bus",
            why: "is ide, which only x86 has; use sata",
        });
    }
    let from_cd = spec.boots_from_cd && before.is_none_or(|mark| mark.booted.reboots < spec.boot.reboots);
    let order = if from_cd { spec.boot_order.with_cd_first() } else { spec.boot_order.clone() };
    let vlans = spec.cards.iter().filter_map(|card| Some((card.mac.to_string(), card.vlans.as_ref()?.to_string())));
    let mark = Mark {
        fixed: spec.extras.fixed.clone(),
        vlans: vlans.collect(),
        start_after: spec.extras.start_after.clone(),
        needs_key: spec.extras.windows && spec.cd.is_some() && (spec.drive == Drive::Plain || from_cd),
        boot_order: spec.boot_order.clone(),
        is_cd_first: order != spec.boot_order,
        cluster,
        vm,
        generation: spec.generation,
        boot: spec.boot,
        firmware: spec.firmware,
        cpu_model: spec.cpu_model.clone(),
        digest: None,
        started: before.and_then(|mark| mark.started),
        since: before.and_then(|mark| mark.since),
        booted: before.map(|mark| mark.booted).unwrap_or_default(),
        cloud_init_done: before.and_then(|mark| mark.cloud_init_done),
        ip: spec.nic.ip,
        on_ceph: spec.disks.iter().map(|extra| &extra.disk).chain([&spec.disk]).any(|disk| disk.remote.is_some()),
    };
    let (cpu_model, cpu_features) = if kind == DomainType::Test { (None, Vec::new()) } else { cpu(spec) };
    let uefi = spec.firmware == Firmware::Uefi || spec.arch == Arch::Aarch64;
    let host_devices = HostDevicesXml::of(spec)?;
    let room = room(spec).filter(|_| host_devices.count() == 0 && kind != DomainType::Test);
    let card_queues = if spec.card_model.is_virtio() { spec.extras.queues } else { 0 };
    let disks = spec.disks.iter().map(|extra| Ok(DiskXml::data(vm, extra, spec.disk_bus)?.of_domain(spec)));
    Ok(DomainXml {
        spec,
        trial: false,
        mark: mark.to_xml(),
        kind: kind.as_str(),
        cpu_mode: match kind {
            // libvirt has no host model for Arm (`virQEMUCapsInitCPUModel`).
            DomainType::Kvm if spec.arch == Arch::Aarch64 => Some("host-passthrough"),
            DomainType::Kvm => Some("host-model"),
            DomainType::Qemu => Some("maximum"),
            DomainType::Test => None,
        },
        cpu_model,
        cpu_features,
        machine: match spec.machine {
            // The mock driver knows no versions.
            Machine::Q35Version(version) if kind != DomainType::Test => version.to_string(),
            Machine::Q35 | Machine::Q35Version(_) => "q35".to_owned(),
            Machine::Pc => "pc".to_owned(),
            Machine::Virt => "virt".to_owned(),
        },
        x86: spec.arch == Arch::X86_64,
        uefi,
        loader: if uefi { spec.inherited.loader.as_ref() } else { None },
        hyperv: (spec.inherited.hyperv || spec.extras.windows) && kind == DomainType::Kvm,
        boot: order.devices().map(boot_device).collect(),
        bridges_first: !spec.inherited.bridges.is_empty(),
        room,
        ports: ports(spec, host_devices.count() + usize::from(room.is_some())),
        host_devices,
        root: DiskXml::root(vm, &spec.disk, spec.disk_bus)?.of_domain(spec),
        disks: disks.collect::<Result<_, HypervisorError>>()?,
        cds: CdXml::all(spec)?,
        scsi: scsi(spec),
        cards: spec
            .cards
            .iter()
            .map(|card| CardXml::new(card, spec.card_model, card_queues, card.vlans.is_none()))
            .collect(),
        card_queues,
        generation_id: spec.extras.generation_id.filter(|_| spec.arch == Arch::X86_64),
        seed_target: SEED,
        seed: if !spec.extras.has_answers { seed } else { None },
        serial_log,
    })
}

/// The size of a guest's virtio-mem device in KiB. Its addresses are above 4 GiB, for which Linux sets 64 MiB aside: too much
/// for a small guest.
fn room(spec: &DomainSpec) -> Option<u64> {
    let Memory { current, most } = spec.memory;
    let fits = spec.extras.virtio_mem && spec.arch == Arch::X86_64 && current >= ByteSize::mib(512) && most > current;
    fits.then(|| most.saturating_sub(current).as_kib().next_multiple_of(MEMORY_BLOCK.as_kib()))
}

/// The number of PCI Express ports that a domain needs: libvirt adds ports for the devices that are defined, but none
/// for later hotplug.
fn ports(spec: &DomainSpec, host_devices: usize) -> usize {
    let chipset = match spec.machine {
        // Plain PCI has slots and needs no ports.
        Machine::Pc => return 0,
        // The USB controller, the balloon and the random number generator.
        Machine::Q35 | Machine::Q35Version(_) => 3,
        // The same, and the screen.
        Machine::Virt => 4,
    };
    let cards = 1 + spec.cards.len();
    let disks = 1 + spec.disks.len() + usize::from(spec.seed.is_some());
    chipset + usize::from(scsi(spec)) + usize::from(spec.agent) + cards + disks + host_devices + SPARE_PORTS
}

const fn boot_device(device: BootDevice) -> &'static str {
    match device {
        BootDevice::Disk => "hd",
        BootDevice::Cd => "cdrom",
        BootDevice::Network => "network",
    }
}

fn scsi(spec: &DomainSpec) -> bool {
    drive(spec).bus == SCSI || spec.disk_bus == DiskBus::Scsi
}

/// Checks that XML can represent the text.
fn plain<'a>(vm: VmId, field: &'static str, text: &'a str) -> Result<&'a str, HypervisorError> {
    if text.chars().any(|c| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}')) {
        return Err(HypervisorError::BadSpec { vm, field, why: "has a character that XML cannot hold" });
    }
    Ok(text)
}

const NOT_ABSOLUTE: &str = "is not an absolute UTF-8 path";

/// Paths must be absolute, because libvirt resolves relative ones against its own working directory.
fn absolute(path: &Path) -> Option<&str> {
    if path.is_absolute() { path.to_str() } else { None }
}

#[cfg(test)]
mod tests;
