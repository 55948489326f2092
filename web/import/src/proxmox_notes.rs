//! What a configuration of Proxmox says that the VM will not have. It knows what is harmless, and names all else.

use super::{
    has,
    proxmox::{Config, DRIVES, kind, main_option, option, volume},
};
use std::collections::BTreeSet;

/// The settings that are read, that matter only to Proxmox, or that every VM has in some form.
const HARMLESS: &str = "name description tags cores sockets vcpus memory arch boot bootdisk scsihw ostype localtime machine meta \
    digest parent vmgenid agent hotplug tablet rng keyboard template shares vmstatestorage tpmstate protection";
/// The same for the options of drives and of cards.
const OF_DRIVES: &str =
    "file volume size format media discard iothread ssd cache aio backup replicate shared detect_zeroes queues";
const OF_CARDS: &str = "model macaddr bridge queues tag trunks";
/// The data of the cloud-init drive, which has a note of its own. Some are secrets.
const CLOUD_INIT: &str = "citype ciuser cipassword cicustom ciupgrade sshkeys ipconfig nameserver searchdomain";

pub(super) fn is_off(value: &str) -> bool {
    has("0 no off false", value)
}

pub(super) fn of(config: &Config<'_>) -> Vec<String> {
    let is_disk = |key: &str| {
        DRIVES.contains(&kind(key)) && config.get(key).is_some_and(|drive| option(drive, "media") != Some("cdrom"))
    };
    let boots_from = config.boot_order().find(|key| is_disk(key) || has("hostpci usb", kind(key)));
    let boot = boots_from.filter(|key| !is_disk(key)).map(|key| {
        format!("it boots from {key}, a device of the host; the root disk is guessed, and may have no system")
    });
    let is_x86 = config.get("arch") != Some("aarch64");
    let general = [
        (
            is_x86 && !config.get("machine").is_some_and(|machine| machine.contains("q35")),
            "the chipset changes from i440FX to q35, so the guest may give its cards other names",
        ),
        (config.later.iter().any(|line| line.starts_with("snaptime:")), "snapshots are not imported"),
        (config.later.contains(&"[PENDING]"), "pending changes are not imported"),
    ];
    let general = general.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
    let mut seen = BTreeSet::new();
    let notes =
        boot.into_iter().chain(general).chain(config.values.iter().flat_map(|(key, value)| setting(key, value)));
    notes.filter(|note| seen.insert(note.clone())).collect()
}

fn setting(key: &str, value: &str) -> Vec<String> {
    let note = match kind(key) {
        "hostpci" => return vec![device(key, "pci", main_option(value, "host").and_then(|all| all.split(';').next()))],
        "usb" if main_option(value, "host") == Some("spice") => "USB devices of a SPICE viewer are not kept",
        "usb" => return vec![device(key, "usb", main_option(value, "host"))],
        "virtiofs" => return vec![device(key, "dir", None)],
        "unused" => "unused disks are not imported",
        "args" => "the arguments for QEMU are not kept",
        "net" => return options(key, value, OF_CARDS),
        kind if DRIVES.contains(&kind) => match volume(value) {
            name if name.contains("cloudinit") => {
                "the cloud-init drive is not kept; the guest gets its data from the cluster"
            }
            name if name != "none" && option(value, "media") == Some("cdrom") => "CDs are not imported",
            _ => return options(key, value, OF_DRIVES),
        },
        kind if is_harmless(kind, value) => return Vec::new(),
        _ if value.is_empty() => return vec![format!("the line {key:?} is not understood")],
        _ => return vec![format!("the setting \"{key}: {value}\" is not kept")],
    };
    vec![note.to_owned()]
}

/// A mapping of Proxmox has no id in the configuration. An id that is not plain must not get into a command.
fn device(key: &str, kind: &str, id: Option<&str>) -> String {
    let id =
        id.filter(|id| id.chars().all(|c| c.is_ascii_hexdigit() || ":.-x".contains(c))).map(|id| id.replace("0x", ""));
    let id = id.unwrap_or_else(|| if kind == "dir" { "PATH" } else { "ID" }.to_owned());
    format!(
        "{key} is a device of the host; name it, and give it with set --device: waifuctl device add {key} --node NODE --{kind} {id}"
    )
}

fn is_harmless(kind: &str, value: &str) -> bool {
    match kind {
        "efidisk" => true,
        "bios" => has("seabios ovmf", value),
        "serial" => value == "socket",
        "kvm" | "acpi" | "onboot" => !is_off(value),
        "startup" => !value.contains("up=") && !value.contains("down="),
        "vga" => {
            !value.contains("memory=") && main_option(value, "type").is_none_or(|model| has("std serial0 none", model))
        }
        // The manual says that every VM gets the cluster's CPU model, and a new UUID.
        "cpu" | "smbios" => !value.contains(','),
        _ => has(HARMLESS, kind) || has(CLOUD_INIT, kind) || is_off(value),
    }
}

fn options(key: &str, list: &str, harmless: &str) -> Vec<String> {
    let pairs = list.split(',').filter_map(|part| part.trim().split_once('='));
    // The model of a card is the key of its address.
    let is_address = |value: &str| value.parse::<waifud_model::vm::Mac>().is_ok();
    let lost = pairs.filter(|(name, value)| !has(harmless, name) && !is_off(value) && !is_address(value));
    lost.map(|(name, value)| format!("{name}={value} of {key} is not kept")).collect()
}
