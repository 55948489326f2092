//! The defaults to which `apply --exact` and the provider return the missing fields of a VM. Pure.

use serde_json::{Value, json};
use waifud_api::{document::VmDocument, object::Fields, safety::DEFAULT, setting::VmSetting, vm::Vm};
use waifud_model::{cloud_init::Imds, vm::Desired};

/// The settings that are never reset. The cluster chooses most of them for a new VM, and a guest may not boot or be reached with
/// others. Sizes, disks and cloud-init documents are no plain settings, and stay too.
const KEPT: [&str; 17] = [
    "protected",
    "pool",
    "firmware",
    "secure_boot",
    "tpm",
    "macs",
    "further_addresses",
    "cpu_model",
    "cpu_features",
    "machine",
    "disk_bus",
    "card_model",
    "os",
    "time_zone",
    "multiqueue",
    "generation_id",
    "virtio_mem",
];

/// What a token with a scope gives its new VMs, and may not take away.
const OF_SCOPE: [&str; 4] = ["labels", "outside", "also_reaches", "expires"];

/// The fields that may be reset, each with its default as a document has it.
pub fn of_vm(vm: &Vm) -> Fields {
    let plain = VmSetting::all().into_iter().filter(|setting| !KEPT.contains(&setting.name.as_str()));
    let mut defaults: Fields = plain.map(|setting| (setting.name, setting.default)).collect();
    let others = [
        ("labels", json!({})),
        ("bridges", json!([])),
        ("ssh_keys", json!([])),
        ("imds", json!(Imds::default())),
        ("replica_every", json!(DEFAULT)),
        ("failover", json!(DEFAULT)),
        ("expires", json!("never")),
    ];
    defaults.extend(others.map(|(name, default)| (name.to_owned(), default)));
    // An installer as a template is put into the drive.
    if vm.hardware.cd.as_ref() != Some(&vm.template) {
        defaults.insert("cd".to_owned(), Value::Null);
    }
    // No document describes a paused VM.
    if vm.desired != Desired::Paused {
        defaults.insert("running".to_owned(), true.into());
    }
    defaults
}

/// The document with a value for each field that may be reset.
pub(super) fn filled(document: &VmDocument, vm: &Vm, has_scope: bool) -> Result<VmDocument, serde_json::Error> {
    let mut fields = of_vm(vm);
    fields.retain(|name, _| !(has_scope && OF_SCOPE.contains(&name.as_str())));
    fields.extend(serde_json::from_value::<Fields>(json!(document))?);
    serde_json::from_value(fields.into())
}
