//! Translates between the attributes of `waifud_vm`, documents and VMs, and makes the planned state. Pure.
//!
//! An attribute that the configuration has never had keeps its value, as a field does in `apply`. A value keeps its spelling for as
//! long as the VM matches it, so that `1024M` and `1G` are no change.

use crate::{
    configured::{self, Names},
    protocol::Attribute,
    resource::Result,
    schema::{self, BOOL, LIST, MAP, STRING},
    value::{Object, is_known, object, text, unknown},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::LazyLock};
use waifuctl::managed::{self, Error, GOALS};
use waifud_api::{
    document::{Size, VmDocument},
    safety::{DEFAULT, Origins},
    setting::VmSetting,
    user_data::UserDataInfo,
    vm::{TemplateRef, Vm},
};
use waifud_model::{name::TemplateName, vm::Desired};

/// The provider's own attributes, which only say how to make a change.
const OPTIONS: [&str; 4] = ["wait_for", "reboot_if_needed", "on_template_change", "confirm_losses"];
/// The fields for which an empty text means none. In a document, that is `null`.
const CLEARED: [&str; 4] = ["cd", "drivers_cd", "memory_max", "replica_every"];
/// The fields that apply only at the creation of the VM or of its replica. The state has their present values.
const PLACES: [&str; 3] = ["node", "address", "replica_node"];
/// A change of the first field lets the cluster change the second one.
const FOLLOWERS: [(&str, &str); 7] = [
    ("memory", "memory_max"),
    ("cpu_model", "cpu_features"),
    ("disks", "disk_pools"),
    ("pool", "disk_pools"),
    ("replica_every", "replica_node"),
    ("expires", "expires_at"),
    ("protected", "expires_at"),
];

/// The attributes that are fields of a document.
static FIELDS: LazyLock<Vec<Attribute>> = LazyLock::new(|| {
    let secret = |name, description| Attribute { sensitive: true, ..Attribute::field(name, STRING, description) };
    let own = [
        secret("user_data", "cloud-init user-data, as text; `\"\"` for none."),
        secret("network_config", "cloud-init network-config, as text. With `\"\"`, the guest uses DHCP."),
        Attribute::field(
            "drivers_cd",
            STRING,
            "The image in its second CD drive, which usually has the drivers for Windows.",
        ),
        Attribute::field("disk_pools", MAP, "The pools of the disks in `disks`. An existing disk is moved there."),
    ];
    schema::of_document(
        "vm",
        own.into(),
        &["user_data_file", "network_config_file", "ssh_key_files", "backup", "compose"],
    )
});

pub(super) fn attributes() -> Vec<Attribute> {
    let wait_for = "What a creation or a change waits for: `settled` (the default), `running`, `ip`, `ssh` or `cloud-init`, as \
                    in `waifuctl wait`; or `nothing`.";
    let on_template_change =
        "What another `template` does: `error` (the default); or `reinit`, which deletes all data on the root disk.";
    let own = [
        Attribute::field(OPTIONS[0], STRING, wait_for),
        Attribute::field(OPTIONS[1], BOOL, "Whether to reboot it after a change that the running guest cannot take."),
        Attribute::field(OPTIONS[2], STRING, on_template_change),
        Attribute::field(
            OPTIONS[3],
            BOOL,
            "Whether `labels` may take its last firewall rule, an isolation or its last backup schedule; and `bridges` open it to the LAN.",
        ),
        Attribute::result("id", STRING, "The identity of its guest, which a restore keeps."),
        Attribute::result("vm_id", STRING, "Its id in the API, which a restore changes."),
        Attribute::result("ip", STRING, "Its address in the cluster's network."),
        Attribute::result("mac", STRING, "The MAC address of its card in that network."),
        Attribute::result(
            "lan_addresses",
            LIST,
            "The addresses that the guest used on its cards on bridges at the last refresh.",
        ),
        Attribute::result("expires_at", STRING, "When it is deleted; `\"\"` if it does not expire."),
        configured::attribute(),
    ];
    [FIELDS.clone(), own.into()].concat()
}

/// The document of a configuration, without its unknown values.
pub(super) fn document(config: &Object) -> Result<VmDocument> {
    let mut fields = object(json!({ "name": "unknown" }));
    for Attribute { name, .. } in FIELDS.iter() {
        let Some(value) = config.get(name).filter(|value| !value.is_null() && is_known(value)) else { continue };
        let name = name.as_str();
        let value = match value {
            _ if value == "" && CLEARED.contains(&name) => Value::Null,
            _ if value == "" && (PLACES.contains(&name) || matches!(name, "template" | "expires")) => continue,
            // `file()` gives whole files, which end in a newline.
            Value::Array(files) if name == "ssh_keys" => {
                let lines = files
                    .iter()
                    .filter_map(Value::as_str)
                    .flat_map(str::lines)
                    .map(|line| line.trim_start_matches('\u{feff}').trim());
                lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
            }
            value => value.clone(),
        };
        fields.insert(name.to_owned(), value);
    }
    if !config.get("replica_every").is_none_or(is_known) {
        fields.remove("replica_node");
    }
    managed::vm_document(fields.into())
}

pub(super) fn validate(config: &Object) -> Result<()> {
    for (name, words) in [(OPTIONS[0], [&GOALS[..], &["nothing"]].concat()), (OPTIONS[2], vec!["error", "reinit"])] {
        if let Some(word) = config[name].as_str().filter(|word| !words.contains(word)) {
            return Err(Error::usage(format!("{name}: {word:?} is unknown; use one of {}", words.join(", "))));
        }
    }
    document(config).map(drop)
}

/// Whether a VM has this value of an attribute, in any spelling.
pub(super) fn has(vm: &Vm, name: &str, value: &Value) -> bool {
    document(&object(json!({ name: value }))).is_ok_and(|document| managed::matches(&document, vm))
}

/// The state of a VM. The prior state gives the spellings, the options, and the texts of the cloud-init documents.
pub(super) fn state(vm: &Vm, prior: &Object) -> Object {
    let mut state = observed(vm);
    for (name, now) in &mut state {
        let Some(before) = prior.get(name).filter(|before| !before.is_null() && *before != now) else { continue };
        let is_field = name != "name" && !PLACES.contains(&name.as_str()) && FIELDS.iter().any(|of| of.name == *name);
        // A restore or `waifuctl reinit` may change the template. Following that would make the next apply wipe the disk again.
        if OPTIONS.contains(&name.as_str()) || name == "template" || (is_field && has(vm, name, before)) {
            now.clone_from(before);
        }
    }
    state
}

fn observed(vm: &Vm) -> Object {
    let answered = object(json!(vm));
    let mut state: Object = attributes().into_iter().map(|of| (of.name.clone(), of.empty())).collect();
    state.extend(VmSetting::all().into_iter().map(|setting| (setting.name, setting.default)));
    let image = |image: &TemplateRef| format!("{}@{}", image.name, image.version.short());
    // The documents may contain secrets, so an import or a refresh does not bring them into the state.
    let digest = |info: &UserDataInfo| format!("{} bytes, {}", info.size, info.digest.short());
    let hardware = &vm.hardware;
    let disks = hardware.disks.iter().map(|(name, size)| (name.as_str(), json!(Size(*size))));
    let pools = hardware
        .disks
        .keys()
        .map(|disk| (disk.as_str(), json!(hardware.disk_pools.get(disk).cloned().unwrap_or_default())));
    let (replica, every) = (vm.status.replica.as_ref(), vm.own_safety().replica.flatten());
    // With the value itself, a configuration that has the same one would never become the VM's own setting.
    let of_rule = |field| vm.is_by_rule(field).then(|| DEFAULT.to_owned());
    let translated = object(json!({
        "id": vm.guest_id,
        "vm_id": vm.id,
        "address": vm.ip,
        "lan_addresses": vm.status.lan_addresses,
        "running": vm.desired == Desired::Running,
        "template": (vm.template.name != TemplateName::none()).then(|| image(&vm.template)),
        "cd": hardware.cd.as_ref().map(image),
        "drivers_cd": hardware.drivers_cd.as_ref().map(image),
        "memory": Size(vm.memory),
        "memory_max": hardware.memory_max.map(Size),
        "disk": Size(vm.disk),
        "disks": disks.collect::<Value>(),
        "disk_pools": pools.collect::<Value>(),
        "replica_every": of_rule(Origins::REPLICA).or(every.map(|every| format!("{every}s"))),
        "failover": of_rule(Origins::FAILOVER),
        "max_loss": of_rule(Origins::MAX_LOSS),
        "replica_node": replica.map(|replica| &replica.node),
        "user_data": vm.user_data.as_ref().map(digest),
        "network_config": vm.network_config.as_ref().map(digest),
        "wait_for": GOALS[0],
        "on_template_change": "error",
    }));
    for (name, value) in &mut state {
        if let Some(found) = translated.get(name).or(answered.get(name)).filter(|found| !found.is_null()) {
            value.clone_from(found);
        }
    }
    state
}

/// The configuration with the defaults for those of `names` that it lacks.
pub(super) fn with_defaults(config: &Object, names: &Names<'_>, defaults: &Object) -> Object {
    let mut config = config.clone();
    for field in FIELDS.iter().filter(|field| names.contains(field.name.as_str())) {
        if let Some(default) = defaults.get(&field.name).filter(|_| config[&field.name].is_null()) {
            config[&field.name] = if default.is_null() { field.empty() } else { default.clone() };
        }
    }
    config
}

/// Whether a configuration may differ from the state, so that the plan must ask the cluster.
pub(super) fn may_differ(prior: &Object, config: &Object) -> bool {
    FIELDS.iter().any(|Attribute { name, .. }| !config[name].is_null() && config[name] != prior[name])
}

/// The configuration without what would undo changes that others have made since the refresh. Those are not in the plan.
pub(super) fn without_drift(vm: &Vm, prior: &Object, planned: &Object, config: &Object) -> Object {
    let mut config = config.clone();
    for (name, value) in config.iter_mut().filter(|(name, _)| planned[*name] == prior[*name]) {
        if !has(vm, name, value) && name != "replica_node" {
            value.take();
        }
    }
    if config["replica_every"].is_null() {
        config["replica_node"].take();
    }
    config
}

/// The configured fields that others have changed since the refresh. They stay in a saved plan, also if the VM has their value now.
pub(super) fn overtaken(vm: &Vm, prior: &Object, config: &Object) -> BTreeSet<String> {
    let now = state(vm, prior);
    let names = FIELDS.iter().map(|field| &field.name).filter(|name| !PLACES.contains(&name.as_str()));
    let is_configured = |name: &&String| !config[*name].is_null() && config[*name] != prior[*name];
    names.filter(is_configured).filter(|name| now[*name] != prior[*name]).cloned().collect()
}

/// The planned state of a new VM.
pub(super) fn planned_creation(config: &Object) -> Object {
    config.iter().map(|(name, value)| (name.clone(), if value.is_null() { unknown() } else { value.clone() })).collect()
}

/// The planned state of a VM that differs from the configuration in these fields.
pub(super) fn planned_change(prior: &Object, config: &Object, mut changed: BTreeSet<String>) -> Object {
    changed.extend(
        config
            .iter()
            .filter(|(name, value)| !is_known(value) && !OPTIONS.contains(&name.as_str()))
            .map(|(name, _)| name.clone()),
    );
    let followers = FOLLOWERS.iter().filter(|(first, _)| changed.contains(*first));
    let followers: Vec<_> = followers.map(|(_, second)| *second).collect();
    let mut planned = prior.clone();
    for (name, value) in &mut planned {
        let wanted = &config[name];
        // A state lacks the attributes of a newer provider until its next refresh. Otherwise the options stay as they are: an apply
        // reads them from the configuration, and its own plan must agree with the first one, also if nothing is left to change.
        if !wanted.is_null() && (changed.contains(name) || value.is_null() || !is_known(wanted)) {
            value.clone_from(wanted);
        } else if wanted.is_null() && followers.contains(&name.as_str()) {
            *value = unknown();
        }
    }
    planned
}

/// Whether the configuration has another template, and allows a new root disk for that.
pub(super) fn needs_reinit(vm: &Vm, config: &Object) -> bool {
    let template = &config["template"];
    text(config, OPTIONS[2]) == "reinit"
        && !template.is_null()
        && !(is_known(template) && has(vm, "template", template))
}
