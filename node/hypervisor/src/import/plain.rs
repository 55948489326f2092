//! The XML of the plain libvirt domain that a released VM becomes.

use super::{disks::writable, extras::NESTING, read::has_uefi};
use crate::Element;
use std::path::PathBuf;
use uuid::Uuid;
use waifud_model::vm::VmSpec;

/// Where libvirt keeps UEFI variables.
const VARIABLES: &str = "/var/lib/libvirt/qemu/nvram";

/// Where a disk is after the release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub path: String,
    /// Whether it comes from a pool, and so is a qcow2 file now. Otherwise it has not moved.
    pub is_from_pool: bool,
}

#[derive(Debug)]
pub struct PlainDomain(pub Element);

impl PlainDomain {
    /// The libvirt network that takes the place of the cluster's.
    pub const NETWORK: &str = "default";

    /// waifud's own definition without everything that needs waifud. `unique` distinguishes its files from those of other
    /// domains that have had this name. Its card in the cluster's network moves to [`Self::NETWORK`] or is removed.
    pub fn of_own(mut xml: Element, name: &str, uuid: Uuid, unique: &str, keeps_card: bool) -> Self {
        xml.remove(&["title", "metadata", "sysinfo", "qemu:commandline"]);
        xml.set_text("name", name);
        xml.set_text("uuid", &uuid.to_string());
        xml.set_text("os/nvram", &format!("{VARIABLES}/{unique}_VARS.fd"));
        xml.find_mut("os").into_iter().for_each(|os| os.remove(&["smbios"]));
        let Some(devices) = xml.find_mut("devices") else { return Self(xml) };
        devices.children.retain_mut(|device| {
            match (device.name.as_str(), device.get("@device").or(device.get("@type"))) {
                // The image belongs to a template, and the only read-only disk is cloud-init's seed.
                ("disk", Some("cdrom")) => device.remove(&["source", "backingStore"]),
                ("disk", _) => return device.find("readonly").is_none(),
                ("interface", Some("network")) => {
                    device.remove(&["source", "mtu", "filterref"]);
                    device.children.push(element("source", "network", Self::NETWORK));
                    return keeps_card;
                }
                ("interface", _) => device.remove(&["target", "filterref"]),
                ("serial" | "console", _) => device.remove(&["log"]),
                _ => {}
            }
            true
        });
        Self(xml)
    }

    /// Shows that the guest can run VMs, which a CPU like the host's leaves unsaid.
    pub fn with_nesting(mut self, is_nested: bool) -> Self {
        if let Some(cpu) = self.0.find_mut("cpu").filter(|cpu| is_nested && cpu.find("feature").is_none()) {
            for name in NESTING {
                let mut feature = element("feature", "policy", "optional");
                feature.set("name", name);
                cpu.children.push(feature);
            }
        }
        self
    }

    /// Gives its disks these places, the root disk first. None if it has another number of disks.
    pub fn with_disks(mut self, places: &[Place]) -> Option<Self> {
        let disks = Some(writable(&self.0)).filter(|disks| disks.len() == places.len())?;
        for (at, place) in disks.into_iter().zip(places).filter(|(_, place)| place.is_from_pool) {
            let disk = self.0.find_mut("devices")?.children.get_mut(at)?;
            disk.set("type", "file").remove(&["source", "backingStore"]);
            disk.children.push(element("source", "file", &place.path));
            match disk.find_mut("driver") {
                Some(driver) => _ = driver.set("type", "qcow2"),
                None => disk.children.push(element("driver", "type", "qcow2")),
            }
        }
        Some(self)
    }
}

fn element(name: &str, attribute: &str, value: &str) -> Element {
    let mut element = Element::new(name);
    element.set(attribute, value);
    element
}

/// The file with the UEFI variables of a domain; none if it has a BIOS.
pub fn variables_file(xml: &Element) -> Option<PathBuf> {
    // Before version 9.2, libvirt names the file only while the guest runs.
    let usual = || Some(format!("{VARIABLES}/{}_VARS.fd", xml.text("name")?));
    if has_uefi(xml) { xml.text("os/nvram").or_else(usual).map(PathBuf::from) } else { None }
}

/// The settings that a domain's definition has too. While this text stays the same, the definition from before the import
/// still describes the VM.
pub fn hardware_summary(spec: &VmSpec) -> String {
    let hardware = &spec.hardware;
    let disks = hardware.disks.iter().map(|disk| format!("{}.{}", disk.name, disk.slot));
    let plain = [
        spec.cpus.to_string(),
        spec.memory.as_bytes().to_string(),
        spec.memory_promised().as_bytes().to_string(),
        hardware.firmware.to_string(),
        hardware.cpu_model.to_string(),
        hardware.machine.to_string(),
        hardware.disk_bus.to_string(),
        hardware.card_model.to_string(),
        hardware.macs.to_string(),
    ];
    // These add nothing unless they are used: the text of a VM that is already imported must stay the same.
    let flags = [
        ("tpm", hardware.tpm),
        ("secure_boot", hardware.secure_boot),
        ("windows", !hardware.os.is_other()),
        ("nested", hardware.nested),
        ("multiqueue", hardware.multiqueue),
        ("generation_id", hardware.generation_id),
        ("virtio_mem", hardware.virtio_mem),
    ];
    let flags = flags.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name);
    let later = [
        flags.collect(),
        hardware.vlans.to_string(),
        hardware.time_zone.to_string(),
        hardware.devices.to_string(),
        hardware.cpu_features.to_string(),
    ];
    plain
        .into_iter()
        .chain(hardware.bridges.iter().map(ToString::to_string))
        .chain(disks)
        .chain(later.into_iter().filter(|text| !text.is_empty()))
        .collect::<Vec<_>>()
        .join("\n")
}
