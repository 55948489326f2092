//! libvirt's XML for the devices that can be attached to a running guest. The domain's XML contains the same
//! elements.

use super::{NOT_ABSOLUTE, absolute};
use crate::{
    Card, Cause, Disk, DiskCache, DiskLimit, DomainSpec, Drive, ExtraDisk, HypervisorError, IoUring, Machine,
    disk_io::Virtio,
};
use askama::Template;
use std::path::Path;
use waifud_common::nfs::is_on_share;
use waifud_model::{
    digest::Blake3,
    hardware::{CardModel, DISKS_MAX, DiskBus, is_bridge_mac},
    ids::VmId,
    name::DiskName,
    template::ImageFormat,
};
use waifud_net::CARD_TAP;
use waifud_storage::volumes::{CephAccess, Remote};

/// libvirt's name for the CD drive if the disks' names begin with `sd` too.
const DRIVE_AFTER_DISKS: &str = "sdz";
/// The same for the drives of Windows' drivers and of its answer file. libvirt boots from the drive whose name comes first.
pub(crate) const DRIVERS_DRIVE: &str = "sdaa";
pub(crate) const ANSWERS_DRIVE: &str = "sdab";
const SATA_PORTS: u8 = 6;
/// libvirt's name for cloud-init's seed disk. It sorts after those of all data disks.
pub(crate) const SEED: &str = "vdz";
/// The SCSI bus. Its virtio controller has to be defined explicitly.
pub(super) const SCSI: &str = "scsi";
/// libvirt's predefined filter that lets a guest send only from its card's own MAC address. IP addresses are not
/// filtered, because waifud does not assign them in networks outside the cluster.
const LAN_FILTER: &str = "no-mac-spoofing";

fn is_device(path: &Path) -> bool {
    path.starts_with("/dev") && !path.starts_with("/dev/shm")
}

/// The name of libvirt's secret with the key for a login to Ceph.
pub(crate) fn ceph_secret(access: &CephAccess) -> String {
    format!("waifud-{}-{}", access.user, Blake3::of(access.keyring.as_os_str().as_encoded_bytes()).short())
}

/// The XML of a disk that a running guest copies another one to. libvirt reads only its source and format.
pub(crate) fn mirror_xml(vm: VmId, disk: &Disk) -> Result<String, HypervisorError> {
    render(vm, &DiskXml::new(vm, "the target of a move", disk, DiskBus::Virtio, 'a', None)?)
}

/// The last letter in libvirt's name for the data disk in a slot; none if there is no such slot. The root disk has `a`.
fn letter(slot: u8) -> Option<char> {
    (usize::from(slot) < DISKS_MAX).then(|| char::from(b'b' + slot))
}

const fn prefix(bus: DiskBus) -> &'static str {
    match bus {
        DiskBus::Virtio => "vd",
        DiskBus::Scsi | DiskBus::Sata => "sd",
        DiskBus::Ide => "hd",
    }
}

/// The slot of the disk with this libvirt name, which is none for the root disk. None if waifud gives no such name.
pub(crate) fn disk_place(bus: DiskBus, target: &str) -> Option<Option<u8>> {
    match target.strip_prefix(prefix(bus))?.as_bytes() {
        b"a" => Some(None),
        [last] => last.checked_sub(b'b').filter(|slot| letter(*slot).is_some()).map(Some),
        _ => None,
    }
}

/// The controller and the unit of a disk or drive. From the name alone, libvirt would add a controller for every few
/// letters, and SCSI controllers of another model.
fn address(target: &str, bus: &str) -> Option<(u8, u8)> {
    let number = target.strip_prefix("sd")?.bytes().next()?.checked_sub(b'a').filter(|number| *number > 0)?;
    // The CD drive comes directly after the root disk.
    let place = if target == DRIVE_AFTER_DISKS { 1 } else { number + 1 };
    Some(if bus == SCSI { (0, place) } else { (place / SATA_PORTS, place % SATA_PORTS) })
}

/// libvirt's name and bus for a CD drive.
pub(super) struct DrivePlace {
    target: &'static str,
    pub(super) bus: &'static str,
}

/// The Arm machine type has no traditional bus for a CD drive. A guest that needs SATA or IDE for its disks needs it for
/// the drive too.
pub(super) const fn drive(spec: &DomainSpec) -> DrivePlace {
    let name = if spec.disk_bus.is_virtio() { "sda" } else { DRIVE_AFTER_DISKS };
    let (target, bus) = match (spec.disk_bus, spec.drive, spec.machine) {
        (DiskBus::Ide, ..) => ("hdd", "ide"),
        (DiskBus::Sata, ..) | (_, Drive::Plain, Machine::Q35 | Machine::Q35Version(_)) => (name, "sata"),
        (_, Drive::Plain, Machine::Pc) => ("hda", "ide"),
        (_, Drive::Virtio, _) | (_, _, Machine::Virt) => (name, SCSI),
    };
    DrivePlace { target, bus }
}

/// A writable disk.
#[derive(Debug, Template)]
#[template(path = "disk.xml")]
pub(super) struct DiskXml<'a> {
    /// The type of the disk, and the attribute for its path.
    kind: (&'static str, &'static str),
    path: &'a str,
    remote: Option<&'a Remote>,
    is_on_share: bool,
    format: &'static str,
    cache: &'static str,
    target: String,
    bus: DiskBus,
    address: Option<(u8, u8)>,
    serial: Option<&'a DiskName>,
    limit: DiskLimit,
    has_io_uring: bool,
    virtio: Virtio,
}

impl<'a> DiskXml<'a> {
    pub(super) fn of_domain(self, spec: &DomainSpec) -> Self {
        Self { limit: spec.extras.disk_limit, ..self.served(&spec.extras.io_uring, super::virtio(spec)) }
    }

    /// On SCSI, the thread and the queues belong to the controller.
    fn served(self, io_uring: &IoUring, virtio: Virtio) -> Self {
        let virtio = if self.bus.is_virtio() { virtio } else { Virtio::default() };
        Self { has_io_uring: io_uring.serves(self.path.as_ref()), virtio, ..self }
    }

    pub(super) fn root(vm: VmId, disk: &'a Disk, bus: DiskBus) -> Result<Self, HypervisorError> {
        Self::new(vm, "the disk", disk, bus, 'a', None)
    }

    pub(super) fn data(vm: VmId, extra: &'a ExtraDisk, bus: DiskBus) -> Result<Self, HypervisorError> {
        let field = "the place of a data disk";
        let why = "is past the last";
        let letter = letter(extra.slot).ok_or(HypervisorError::BadSpec { vm, field, why })?;
        Self::new(vm, "a data disk", &extra.disk, bus, letter, Some(&extra.serial))
    }

    fn new(
        vm: VmId,
        field: &'static str,
        disk: &'a Disk,
        bus: DiskBus,
        letter: char,
        serial: Option<&'a DiskName>,
    ) -> Result<Self, HypervisorError> {
        let target = format!("{}{letter}", prefix(bus));
        Ok(Self {
            path: if disk.remote.is_some() { "" } else { path(vm, field, &disk.path)? },
            remote: disk.remote.as_deref(),
            is_on_share: is_on_share(&disk.path),
            kind: match disk.remote {
                Some(_) => ("network", ""),
                None if is_device(&disk.path) => ("block", "dev"),
                None => ("file", "file"),
            },
            format: match disk.format {
                ImageFormat::Qcow2 => "qcow2",
                ImageFormat::Raw | ImageFormat::Iso => "raw",
            },
            cache: match disk.cache {
                DiskCache::None => "none",
                DiskCache::Writeback => "writeback",
            },
            address: address(&target, bus.as_str()),
            target,
            bus,
            serial,
            limit: DiskLimit::default(),
            has_io_uring: false,
            virtio: Virtio::default(),
        })
    }
}

#[derive(Debug, Template)]
#[template(path = "cd.xml")]
pub(super) struct CdXml<'a> {
    path: Option<&'a str>,
    target: &'a str,
    bus: &'a str,
    address: Option<(u8, u8)>,
}

impl<'a> CdXml<'a> {
    pub(super) fn all(spec: &'a DomainSpec) -> Result<Vec<Self>, HypervisorError> {
        let DrivePlace { target, bus } = drive(spec);
        let mut drives = vec![Self::new(spec.vm, spec.cd.as_deref(), target, bus)?];
        let answers = if spec.extras.has_answers { spec.seed.as_deref() } else { None };
        // Their places follow those of the root disk, the first drive, and the data disks on SATA.
        let last =
            if spec.disk_bus == DiskBus::Sata { spec.disks.iter().map(|extra| extra.slot + 1).max() } else { None };
        let others = [(spec.extras.drivers_cd.as_deref(), DRIVERS_DRIVE), (answers, ANSWERS_DRIVE)];
        for (place, (image, target)) in (2 + last.unwrap_or(0)..).zip(others).filter(|(_, (image, _))| image.is_some())
        {
            let address = Some((place / SATA_PORTS, place % SATA_PORTS));
            drives.push(Self { address, ..Self::new(spec.vm, image, target, "sata")? });
        }
        Ok(drives)
    }

    fn new(vm: VmId, cd: Option<&'a Path>, target: &'a str, bus: &'a str) -> Result<Self, HypervisorError> {
        Ok(Self { path: cd.map(|cd| path(vm, "the CD", cd)).transpose()?, target, bus, address: address(target, bus) })
    }
}

/// A network card on a bridge of the host.
#[derive(Debug, Template)]
#[template(path = "card.xml")]
pub(super) struct CardXml<'a> {
    card: &'a Card,
    model: CardModel,
    queues: u32,
    filter: &'static str,
    /// The name of the host's end, if the firewall cannot recognise the card by its address.
    tap: Option<String>,
    is_up: bool,
}

impl<'a> CardXml<'a> {
    pub(super) fn new(card: &'a Card, model: CardModel, queues: u32, is_up: bool) -> Self {
        let tap = (card.any_mac || !is_bridge_mac(card.mac))
            .then(|| format!("{CARD_TAP}{}", card.mac.to_string().replace(':', "")));
        Self { card, model, queues, filter: LAN_FILTER, tap, is_up }
    }
}

pub(crate) fn data_disk_xml(
    vm: VmId,
    extra: &ExtraDisk,
    bus: DiskBus,
    io_uring: &IoUring,
    virtio: Virtio,
) -> Result<String, HypervisorError> {
    render(vm, &DiskXml::data(vm, extra, bus)?.served(io_uring, virtio))
}

pub(crate) fn card_xml(
    vm: VmId,
    card: &Card,
    model: CardModel,
    queues: u32,
    is_up: bool,
) -> Result<String, HypervisorError> {
    render(vm, &CardXml::new(card, model, queues, is_up))
}

/// The XML to change the image in the CD drive with this name and bus.
pub(crate) fn cd_xml(vm: VmId, cd: Option<&Path>, target: &str, bus: &str) -> Result<String, HypervisorError> {
    render(vm, &CdXml::new(vm, cd, target, bus)?)
}

pub(super) fn render(vm: VmId, template: &impl Template) -> Result<String, HypervisorError> {
    let unrendered =
        |e: askama::Error| HypervisorError::Refused { what: "describe", vm, source: Cause::new(e.to_string()) };
    template.render().map_err(unrendered)
}

/// Checks that a path is absolute and can be represented in XML.
pub(super) fn path<'a>(vm: VmId, field: &'static str, path: &'a Path) -> Result<&'a str, HypervisorError> {
    let text = absolute(path).ok_or(HypervisorError::BadSpec { vm, field, why: NOT_ABSOLUTE })?;
    super::plain(vm, field, text)
}
