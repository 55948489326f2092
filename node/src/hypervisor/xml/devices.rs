//! libvirt's XML for the devices that can be attached to a running guest. The domain's XML contains the same
//! elements.

use super::{NOT_ABSOLUTE, absolute};
use crate::hypervisor::{Card, Cause, Disk, DiskCache, DomainSpec, Drive, ExtraDisk, HypervisorError, Machine};
use askama::Template;
use std::path::Path;
use waifud_model::{
    hardware::{DISKS_MAX, is_bridge_mac},
    ids::VmId,
    name::DiskName,
    template::ImageFormat,
};

/// libvirt's name for the root disk.
pub(crate) const ROOT: &str = "vda";
/// libvirt's name for cloud-init's seed disk. It sorts after those of all data disks.
pub(crate) const SEED: &str = "vdz";
/// The SCSI bus. Its virtio controller has to be defined explicitly.
pub(super) const SCSI: &str = "scsi";
/// libvirt's predefined filter that lets a guest send only from its card's own MAC address. IP addresses are not
/// filtered, because waifud does not assign them in networks outside the cluster.
const LAN_FILTER: &str = "no-mac-spoofing";

/// How the host's name for a card with a chosen MAC address begins.
pub(crate) const CARD_TAP: &str = "wfc";

fn is_device(path: &Path, format: ImageFormat) -> bool {
    format == ImageFormat::Raw && path.starts_with("/dev")
}

/// The XML of a disk that a running guest copies another one to.
pub(crate) fn mirror_xml(vm: VmId, disk: &Disk, target: &str) -> Result<String, HypervisorError> {
    render(vm, &DiskXml::new(vm, "the target of a move", disk, target.to_owned(), None)?)
}

/// libvirt's name for the data disk in a slot; none if there is no such slot.
#[must_use]
pub(crate) fn data_target(slot: u8) -> Option<String> {
    let letter = char::from(b'b'.checked_add(slot).filter(|_| usize::from(slot) < DISKS_MAX)?);
    Some(format!("vd{letter}"))
}

/// The slot of the data disk with this libvirt name.
#[must_use]
pub(crate) fn data_slot(target: &str) -> Option<u8> {
    (0..).take(DISKS_MAX).find(|slot| data_target(*slot).as_deref() == Some(target))
}

/// libvirt's name and bus for the CD drive. The Arm machine type has no traditional bus for one.
pub(super) const fn drive(spec: &DomainSpec) -> (&'static str, &'static str) {
    match (spec.drive, spec.machine) {
        (Drive::Plain, Machine::Q35 | Machine::Q35Version(_)) => ("sda", "sata"),
        (Drive::Plain, Machine::Pc) => ("hda", "ide"),
        (Drive::Virtio, _) | (_, Machine::Virt) => ("sda", SCSI),
    }
}

/// A writable disk.
#[derive(Debug, Template)]
#[template(path = "disk.xml")]
pub(super) struct DiskXml<'a> {
    /// The type of the disk, and the attribute for its path.
    kind: (&'static str, &'static str),
    path: &'a str,
    format: &'static str,
    cache: &'static str,
    target: String,
    serial: Option<&'a DiskName>,
}

impl<'a> DiskXml<'a> {
    /// The root disk.
    pub(super) fn root(vm: VmId, disk: &'a Disk) -> Result<Self, HypervisorError> {
        Self::new(vm, "the disk", disk, ROOT.to_owned(), None)
    }

    /// A data disk.
    pub(super) fn data(vm: VmId, extra: &'a ExtraDisk) -> Result<Self, HypervisorError> {
        let field = "the place of a data disk";
        let why = "is past the last";
        let target = data_target(extra.slot).ok_or(HypervisorError::BadSpec { vm, field, why })?;
        Self::new(vm, "a data disk", &extra.disk, target, Some(&extra.serial))
    }

    fn new(
        vm: VmId,
        field: &'static str,
        disk: &'a Disk,
        target: String,
        serial: Option<&'a DiskName>,
    ) -> Result<Self, HypervisorError> {
        Ok(Self {
            path: path(vm, field, &disk.path)?,
            kind: if is_device(&disk.path, disk.format) { ("block", "dev") } else { ("file", "file") },
            format: match disk.format {
                ImageFormat::Qcow2 => "qcow2",
                ImageFormat::Raw | ImageFormat::Iso => "raw",
            },
            cache: match disk.cache {
                DiskCache::None => "none",
                DiskCache::Writeback => "writeback",
            },
            target,
            serial,
        })
    }
}

/// The CD drive and the image in it.
#[derive(Debug, Template)]
#[template(path = "cd.xml")]
pub(super) struct CdXml<'a> {
    path: Option<&'a str>,
    target: &'a str,
    bus: &'a str,
}

impl<'a> CdXml<'a> {
    pub(super) fn of(spec: &'a DomainSpec) -> Result<Self, HypervisorError> {
        let (target, bus) = drive(spec);
        Self::new(spec.vm, spec.cd.as_deref(), target, bus)
    }

    fn new(vm: VmId, cd: Option<&'a Path>, target: &'a str, bus: &'a str) -> Result<Self, HypervisorError> {
        Ok(Self { path: cd.map(|cd| path(vm, "the CD", cd)).transpose()?, target, bus })
    }
}

/// A network card on a bridge of the host.
#[derive(Debug, Template)]
#[template(path = "card.xml")]
pub(super) struct CardXml<'a> {
    card: &'a Card,
    filter: &'static str,
    /// The name of the host's end, if the firewall cannot recognise the card by its address.
    tap: Option<String>,
}

impl<'a> CardXml<'a> {
    pub(super) fn new(card: &'a Card) -> Self {
        let tap = (!is_bridge_mac(card.mac)).then(|| format!("{CARD_TAP}{}", card.mac.to_string().replace(':', "")));
        Self { card, filter: LAN_FILTER, tap }
    }
}

/// The XML to attach a data disk.
pub(crate) fn data_disk_xml(vm: VmId, extra: &ExtraDisk) -> Result<String, HypervisorError> {
    render(vm, &DiskXml::data(vm, extra)?)
}

/// The XML to attach a network card.
pub(crate) fn card_xml(vm: VmId, card: &Card) -> Result<String, HypervisorError> {
    render(vm, &CardXml::new(card))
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
