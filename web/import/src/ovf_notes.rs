//! What an OVF descriptor says that the VM will not have. It knows what is harmless, and names all else.

use super::{has, ovf::subtype, xml::Element};

/// The parts of the envelope and of the VM that are read, or that only describe it.
const SECTIONS: &str = "Info Name References Strings VirtualSystem DiskSection NetworkSection DeploymentOptionSection \
    OperatingSystemSection VirtualHardwareSection ProductSection AnnotationSection EulaSection BootOrderSection Machine \
    StorageGroupSection StorageSection IpAssignmentSection";
/// The beginnings of VMware's settings that are read, or that matter only to VMware.
const SETTINGS: &str = "firmware bootOptions. tools. powerOpInfo. cpuHot memoryHot nvram svga. uefi.secureBoot pciBridge uuid. sched. \
    migrate. vmotion. softPowerOff cleanShutdown hpet0. flags. virtualICH7M virtualSMC vmware.tools. ethernet scsi sata";
/// The parts of VirtualBox's hardware that are read, or that every VM has in some form.
const VIRTUALBOX: &str = "CPU Memory HID Boot Display BIOS Firmware Network RTC Chipset Paravirt Platform HPET IO Clipboard \
    DragAndDrop GuestProperties StorageControllers Controllers VideoCapture Recording AudioAdapter TrustedPlatformModule";

pub(super) fn of(document: &Element, system: &Element, items: &[&Element]) -> Vec<String> {
    let settings: Vec<_> =
        items.iter().filter_map(|item| Some((item.attribute("key")?, item.attribute("value")?))).collect();
    let properties = (!system.all("Property").is_empty())
        .then(|| "the guest does not get the appliance's OVF properties".to_owned());

    let parts = document.children.iter().chain([system]).flat_map(|parent| &parent.children);
    let sections = parts.map(|part| part.name.as_str()).filter(|name| !has(SECTIONS, name));
    let is_off = |value: &str| ["", "0", "false"].iter().any(|off| value.eq_ignore_ascii_case(off));
    let is_harmless = |key: &str| SETTINGS.split(' ').any(|start| key.starts_with(start));
    let settings = settings.iter().filter(|(key, value)| !is_off(value) && !is_harmless(key)).map(|(key, _)| *key);
    let hardware = system.all("Hardware").into_iter().flat_map(|hardware| &hardware.children);
    let hardware = hardware.filter(|part| says_something(part)).map(|part| part.name.as_str());
    let unknown: Vec<_> = sections.chain(settings).chain(hardware).collect();
    let unknown = (!unknown.is_empty()).then(|| format!("these settings are not kept: {}", unknown.join(", ")));

    let mut seen = std::collections::BTreeSet::new();
    let notes = properties.into_iter().chain(items.iter().filter_map(|item| device(item))).chain(unknown);
    notes.filter(|note| seen.insert(note.clone())).collect()
}

/// The numbers are those of `CIM_ResourceAllocationSettingData`.
fn device(item: &Element) -> Option<String> {
    let subtype = subtype(item);
    match (item.text_of("ResourceType")?, subtype.as_str()) {
        (_, "vmware.vtpm") => None,
        ("14" | "15" | "16", _) => {
            item.text_of("HostResource").map(|_| "images of CDs and floppy disks are not imported".to_owned())
        }
        // CPUs and memory; controllers for IDE, SCSI and USB, cards, disks and the video card; the line to VMware's tools.
        ("3" | "4", "") | ("5" | "6" | "23" | "10" | "17" | "31" | "24", _) | (_, "vmware.vmci") => None,
        ("20", other) if !other.contains("dimm") => None,
        (kind, other) => {
            let name = ["ElementName", "Caption", "Description"].iter().find_map(|name| item.text_of(name));
            let kind = if other.is_empty() { format!("of the type {kind}") } else { other.to_owned() };
            Some(format!("the device {} is not kept", name.map_or(kind.clone(), |name| format!("{name} ({kind})"))))
        }
    }
}

fn says_something(part: &Element) -> bool {
    !has(VIRTUALBOX, &part.name)
        && part.attribute("enabled") != Some("false")
        && (!part.attributes.is_empty() || part.children.iter().any(says_something))
}
