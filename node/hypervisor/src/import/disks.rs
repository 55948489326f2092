//! The disks of a foreign domain, as those of a VM.

use super::Findings;
use crate::{DomainDetails, Element, ForeignDomain};
use waifud_model::{
    hardware::{DISKS_MAX, DataDisk, DiskBus},
    ids::Generation,
    import::{Imported, UserDisk},
    name::{DiskName, PoolName},
    size::ByteSize,
    template::ImageFormat,
    vm::VmSpec,
};

const SECTOR: u64 = 512;

/// The places among the domain's devices of the disks that a guest writes to. The one that it boots from comes first.
pub(super) fn writable(xml: &Element) -> Vec<usize> {
    let devices = xml.find("devices").map_or(&[][..], |devices| &devices.children);
    let is_writable = |device: &Element| {
        device.name == "disk"
            && !matches!(device.get("@device"), Some("cdrom" | "floppy"))
            && device.find("readonly").is_none()
    };
    let mut places: Vec<_> = (0..devices.len()).filter(|at| is_writable(&devices[*at])).collect();
    let order = |at: &usize| devices[*at].get("boot@order").and_then(|order| order.parse().ok()).unwrap_or(u32::MAX);
    if let Some(root) = (0..places.len()).min_by_key(|n| order(&places[*n])) {
        places[..=root].rotate_right(1);
    }
    places
}

fn elements(xml: &Element) -> Vec<&Element> {
    writable(xml).into_iter().filter_map(|at| xml.find("devices")?.children.get(at)).collect()
}

fn target(disk: &Element) -> &str {
    disk.get("target@dev").unwrap_or_default()
}

/// The paths of the disks that a guest writes to, the root disk first. That of a disk on the network is empty.
pub fn disk_paths(domain: &ForeignDomain) -> Vec<&str> {
    elements(&domain.xml).into_iter().map(|disk| domain.paths.get(target(disk)).map_or("", String::as_str)).collect()
}

pub(super) fn read(domain: &ForeignDomain, details: &DomainDetails, spec: &mut VmSpec, found: &mut Findings) {
    let all = domain.xml.find("devices").into_iter().flat_map(|devices| devices.all("disk"));
    let disks = elements(&domain.xml);
    for other in
        all.filter(|disk| !disks.iter().any(|kept| std::ptr::eq(*kept, *disk)) && disk.find("source").is_some())
    {
        let what = other.get("@device").filter(|device| *device != "disk").unwrap_or("read-only disk");
        let path = domain.paths.get(target(other)).map_or(target(other), String::as_str);
        found.losses.push(format!("the {what} {path}"));
    }
    if !(1..=DISKS_MAX + 1).contains(&disks.len()) {
        found.obstacles.push(format!("it has {} disks, and a VM has 1 to {}", disks.len(), DISKS_MAX + 1));
        return;
    }
    let hardware = &mut spec.hardware;
    hardware.disk_bus = bus(&domain.xml, &disks, found);
    let mut kept = Vec::new();
    for disk in &disks {
        match user_disk(disk, domain, details) {
            Ok(disk) => kept.push(disk),
            Err(why) => found.obstacles.push(format!("its disk {} {why}", target(disk))),
        }
    }
    if kept.len() != disks.len() {
        return;
    }
    let mut kept = kept.into_iter();
    let Some(root) = kept.next() else { return };
    if let Some(serial) = disks[0].text("serial") {
        found.losses.push(format!("the serial number {serial} of its root disk"));
    }
    let mut data = Vec::new();
    for ((slot, disk), element) in (0..).zip(kept).zip(&disks[1..]) {
        // A disk's name is its serial number, by which a guest may find it.
        let serial = element.text("serial");
        let names = [serial.clone(), Some(target(element).to_owned()), Some(format!("disk-{slot}"))];
        let mut names = names.into_iter().flatten().filter_map(|name| DiskName::new(name).ok());
        let Some(name) = names.find(|name| hardware.disk(name).is_none() && name.as_str() != "root") else {
            found.obstacles.push(format!("no name is left for its disk {}", target(element)));
            return;
        };
        if let Some(serial) = serial.filter(|serial| serial != name.as_str()) {
            found
                .changes
                .push(format!("its disk {} has the serial number {name} instead of {serial}", target(element)));
        }
        hardware.disk_pools.insert(name.clone(), PoolName::outside());
        let record = DataDisk { name, slot, size: disk.size, born: Generation::FIRST };
        hardware.disks.push(record.clone());
        data.push((record, disk));
    }
    spec.disk = root.size;
    hardware.pool = PoolName::outside();
    hardware.imported = Some(Box::new(Imported { domain: domain.name.clone(), uuid: domain.uuid, root, data }));
}

/// The bus of the root disk, because the guest must find that one to boot.
fn bus(xml: &Element, disks: &[&Element], found: &mut Findings) -> DiskBus {
    let had = |disk: &Element| disk.get("target@bus").unwrap_or_default().to_owned();
    let controllers = xml.find("devices").into_iter().flat_map(|devices| devices.all("controller"));
    let mut scsi = controllers.filter(|controller| controller.get("@type") == Some("scsi"));
    let is_virtio = scsi.all(|controller| controller.get("@model").is_some_and(|model| model.starts_with("virtio")));
    let bus = match had(disks[0]).parse() {
        Ok(DiskBus::Ide) if disks.len() > usize::from(DiskBus::IDE_SLOTS) + 1 => DiskBus::Sata,
        Ok(DiskBus::Scsi) if !is_virtio => DiskBus::Sata,
        bus => bus.unwrap_or(DiskBus::Sata),
    };
    for disk in disks.iter().filter(|disk| had(disk) != bus.as_str()) {
        found.changes.push(format!("its disk {} is on {bus} instead of {}", target(disk), had(disk)));
    }
    if ('a'..).zip(disks).any(|(letter, disk)| !target(disk).ends_with(letter)) {
        found.changes.push("its disks may get other letters in the guest; file systems keep their UUIDs".to_owned());
    }
    bus
}

/// The error continues "its disk vda".
fn user_disk(disk: &Element, domain: &ForeignDomain, details: &DomainDetails) -> Result<UserDisk, String> {
    let has = |path| disk.find(path).is_some();
    let refusals = [
        (disk.get("@device") == Some("lun"), "passes SCSI commands to the host"),
        (has("encryption") || has("source/encryption"), "is encrypted by QEMU"),
        (has("shareable"), "is shared with other domains"),
        (has("transient"), "forgets its changes when the guest stops"),
        (has("source/dataStore") || has("source/slices"), "has its data in another file, or in a part of one"),
        (
            disk.get("blockio@logical_block_size").is_some_and(|size| size != "512"),
            "has sectors of another size than 512",
        ),
    ];
    if let Some((_, why)) = refusals.into_iter().find(|(is, _)| *is) {
        return Err(why.to_owned());
    }
    let path = domain.paths.get(target(disk)).filter(|path| path.starts_with('/'));
    let path = path.ok_or("is not a file or a device of the host, or its storage pool is not active")?;
    if disk.get("@type") == Some("block") && !path.starts_with("/dev/") {
        return Err(format!("is a device outside /dev: {path}"));
    }
    let format = match disk.get("driver@type").unwrap_or("raw") {
        "raw" => ImageFormat::Raw,
        "qcow2" => ImageFormat::Qcow2,
        other => return Err(format!("has the format {other}; convert it with qemu-img convert -O qcow2")),
    };
    let size = details.sizes.get(target(disk)).ok_or("has no size")?;
    let size = size.as_ref().map_err(|why| format!("cannot be read: {why}"))?;
    Ok(UserDisk {
        path: path.clone(),
        format,
        backing: Vec::new(),
        size: ByteSize::bytes(size.as_bytes().next_multiple_of(SECTOR)),
        cached: !matches!(disk.get("driver@cache"), Some("none" | "directsync")),
    })
}
