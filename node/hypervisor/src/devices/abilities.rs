//! Finds the programs, firmware and VLANs that some guests need.

use super::{entries, name_of, text};
use serde_json::Value;
use std::path::{Path, PathBuf};
use waifud_model::{
    host::{Abilities, Ability},
    name::BridgeName,
    node::{Arch, Capacity},
};
use waifud_net::vlans;

/// Where Debian's packages describe firmware and helpers to libvirt.
const DESCRIPTORS: &str = "/usr/share/qemu";

fn descriptors(kind: &str) -> impl Iterator<Item = Value> {
    entries(Path::new(DESCRIPTORS).join(kind)).into_iter().filter_map(|file| serde_json::from_str(&text(file)?).ok())
}

/// The UEFI variables with which libvirt would start a new guest with Secure Boot.
pub fn secure_variables() -> Option<PathBuf> {
    let has_keys = |firmware: &Value| {
        firmware["targets"][0]["architecture"] == "x86_64"
            && firmware["features"].as_array().is_some_and(|features| features.contains(&"enrolled-keys".into()))
    };
    descriptors("firmware")
        .filter(has_keys)
        .find_map(|firmware| Some(firmware["mapping"]["nvram-template"]["filename"].as_str()?.into()))
}

/// Whether the running kernel is known to be built without this option. waifud's unit hides the modules themselves.
fn kernel_lacks(option: &str) -> bool {
    let path = format!("/boot/config-{}", text("/proc/sys/kernel/osrelease").unwrap_or_default());
    text(path).is_some_and(|config| !config.contains(&format!("{option}=")))
}

pub fn abilities(capacity: &Capacity) -> Abilities {
    let is_x86 = capacity.arch == Arch::X86_64;
    let has_program = |name: &str| {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(name).exists())
    };
    let nests = |module| matches!(text(format!("/sys/module/{module}/parameters/nested")).as_deref(), Some("Y" | "1"));
    let has = [
        (Ability::Tpm, is_x86 && has_program("swtpm") && has_program("swtpm_setup")),
        (Ability::SecureBoot, is_x86 && secure_variables().is_some()),
        // QEMU's emulator has AMD's virtualisation.
        (Ability::Nested, is_x86 && (!capacity.kvm || nests("kvm_intel") || nests("kvm_amd"))),
        (Ability::SharedDirs, descriptors("vhost-user").any(|helper| helper["type"] == "fs")),
        (Ability::NetRate, !kernel_lacks("CONFIG_NET_SCH_SFQ")),
    ];
    let carried = entries("/sys/class/net").into_iter().filter_map(|interface| {
        let bridge = BridgeName::new(name_of(&interface)).ok()?;
        let vlans = vlans::carried_by(bridge.as_str());
        let vlans = vlans.inspect_err(|error| tracing::warn!(%bridge, %error, "could not read the VLANs of a bridge"));
        Some((bridge, vlans.ok()??))
    });
    Abilities {
        lacks: has.into_iter().filter(|(_, has)| !has).map(|(ability, _)| ability).collect(),
        vlans: carried.collect(),
    }
}
