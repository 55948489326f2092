//! The optional hardware that a VM keeps of a foreign domain. Each part is taken out of the XML, so that no loss names it.

use super::Findings;
use crate::Element;
use waifud_common::shell::quote;
use waifud_model::hardware::{GuestOs, Hardware};

/// Those of Hyper-V's interfaces that a VM for Windows has.
const HYPERV: [&str; 7] = ["vpindex", "runtime", "synic", "stimer", "frequencies", "tlbflush", "ipi"];

/// The features of a CPU with which a guest runs VMs.
pub(super) const NESTING: [&str; 2] = ["vmx", "svm"];

/// `node` is the name of the domain's node.
pub(super) fn take(xml: &mut Element, node: &str, hardware: &mut Hardware, found: &mut Findings) {
    let is_named_windows = xml.find("metadata").is_some_and(|of| of.to_string().contains("microsoft.com/win"));
    if is_named_windows || xml.find("features/hyperv").is_some() {
        hardware.os = GuestOs::Windows;
        xml.find_mut("features/hyperv").into_iter().for_each(|hyperv| hyperv.remove(&HYPERV));
    }
    if let Some(zone) = xml.get("clock@timezone").and_then(|zone| zone.parse().ok()) {
        hardware.time_zone = zone;
        xml.find_mut("clock").into_iter().for_each(|clock| _ = clock.set("offset", "utc"));
    }
    if xml.get("cpu/topology@sockets") == Some("1") || hardware.os == GuestOs::Windows {
        hardware.one_socket = true;
        xml.find_mut("cpu").into_iter().for_each(|cpu| cpu.remove(&["topology"]));
    }
    if let Some(cpu) = xml.find_mut("cpu") {
        let nests = |feature: &mut Element| {
            feature.get("@name").is_some_and(|name| NESTING.contains(&name))
                && !matches!(feature.get("@policy"), Some("disable" | "forbid"))
        };
        hardware.nested = cpu.children.extract_if(.., nests).count() > 0;
    }
    let is_enrolled =
        |feature: &Element| (feature.get("@name"), feature.get("@enabled")) == (Some("enrolled-keys"), Some("yes"));
    let has_keys = xml.find("os/firmware").is_some_and(|firmware| firmware.children.iter().any(is_enrolled))
        || xml.get("os/nvram@template").is_some_and(|template| template.contains(".ms."));
    hardware.secure_boot = has_keys && (xml.get("os/loader@secure") == Some("yes") || xml.text("os/loader").is_none());
    hardware.boot_order = boot_order(xml).parse().unwrap_or_default();
    let video =
        if xml.get("devices/video/model@type") == Some("vga") { xml.get("devices/video/model@vram") } else { None };
    // libvirt writes its default of 16 MiB into every domain.
    let video = video.filter(|kib| ["32768", "65536", "131072", "262144"].contains(kib));
    hardware.video_memory = video.and_then(|kib| format!("{kib}K").parse().ok()).unwrap_or_default();
    let Some(devices) = xml.find_mut("devices") else { return };
    let mut number = 0;
    devices.children.retain(|device| {
        if let Some(choice) = host_device(device) {
            number += 1;
            found.losses.push(format!("a device of the host; name it, and give it with set --device: waifuctl device add dev{number} --node {node} {choice}"));
            return device.find("boot").is_some();
        }
        // Other TPMs keep their state elsewhere, encrypted, or in another format.
        let is_plain = |backend: &Element| backend.children.iter().all(|part| !matches!(&*part.name, "encryption" | "source"));
        let is_ours = device.name == "tpm"
            && (device.get("backend@type"), device.get("backend@version")) == (Some("emulator"), Some("2.0"))
            && device.find("backend").is_some_and(is_plain);
        hardware.tpm |= is_ours;
        !is_ours
    });
}

/// The kinds of devices that it tries. Its CDs are not imported, but one may be inserted later.
fn boot_order(xml: &Element) -> String {
    let devices = xml.find("devices").into_iter().flat_map(|devices| &devices.children);
    let numbered = devices.filter_map(|device| {
        Some((device.get("boot@order")?.parse::<u32>().ok()?, device.get("@device").unwrap_or(&device.name)))
    });
    let numbered: std::collections::BTreeMap<_, _> = numbered.collect();
    let listed = xml.find("os").into_iter().flat_map(|os| os.all("boot")).filter_map(|boot| boot.get("@dev"));
    let kinds = listed.chain(numbered.into_values()).filter_map(|kind| match kind {
        "hd" | "disk" => Some("disk"),
        "cdrom" => Some("cd"),
        "network" | "interface" => Some("network"),
        _ => None,
    });
    kinds.chain(["disk", "cd"]).collect::<Vec<_>>().join(",")
}

/// The option of `device add` for a device that is passed through.
fn host_device(device: &Element) -> Option<String> {
    let digits = |path| Some(device.get(path)?.trim_start_matches("0x"));
    match (device.name.as_str(), device.get("@type")?) {
        ("hostdev", "pci") => {
            let domain = digits("source/address@domain").unwrap_or("0000");
            let bus = digits("source/address@bus")?;
            Some(format!(
                "--pci {domain}:{bus}:{}.{}",
                digits("source/address@slot")?,
                digits("source/address@function")?
            ))
        }
        ("hostdev", "usb") => Some(format!("--usb {}:{}", digits("source/vendor@id")?, digits("source/product@id")?)),
        ("filesystem", "mount") => Some(format!("--dir {}", quote(device.get("source@dir")?))),
        _ => None,
    }
}
