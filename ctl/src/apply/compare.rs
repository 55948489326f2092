//! Compares a document with an existing VM: which fields differ, and which API requests would change them. Pure.
//!
//! Fields that the document leaves out are ignored. user-data and network-config are compared by digest, and only their digest and
//! size are shown, because they often contain secrets.

use super::expiry::{self, Verdict};
mod safety;

pub(crate) use safety::{ReplicaChange, after_replica, names_default, replica};

use serde::Serialize;
use std::{collections::BTreeMap, fmt::Display};
use waifud_api::{
    app::DATA_DISK,
    cloud_init::CloudInit,
    document::{Size, VmDocument},
    template::TemplateSelector,
    user_data::{UserDataIn, UserDataInfo},
    vm::{TemplateRef, Vm, VmCreate},
    vm_change::{Loss, VmUpdate},
};
use waifud_model::{
    labels::{LabelPatch, Labels},
    name::{DiskName, TemplateName},
    observed::VmState,
    settings::{self, TakesEffect},
    size::ByteSize,
    vm::{Desired, Phase},
    vm_setting_names,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Field {
    pub(crate) field: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) old: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) new: Option<String>,
    /// When the change takes effect in the running guest; none if the VM does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) takes: Option<TakesEffect>,
}

/// The text for people; none for immediate changes.
pub(crate) const fn effect_text(takes: TakesEffect) -> Option<&'static str> {
    match takes {
        TakesEffect::AtOnce => None,
        TakesEffect::LiveOrNextStart => Some("live if the guest supports it, otherwise at the next start"),
        TakesEffect::NextStart => Some("at the next start"),
    }
}

/// The differences, and the requests that resolve them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Difference {
    /// All fields that differ, in the order of the document's fields.
    pub(crate) fields: Vec<Field>,
    pub(crate) update: VmUpdate,
    /// Whether the cloud-init data, or the way it is served, differs.
    pub(crate) cloud_init: bool,
    pub(crate) replica: Option<ReplicaChange>,
    /// Whether that may delete one.
    pub(crate) loses_replica: bool,
    /// Whether to start or stop the VM.
    pub(crate) running: Option<bool>,
    /// Disks that would be deleted.
    pub(crate) lost: Vec<(DiskName, ByteSize)>,
    /// The protections that the cluster says the VM loses with its labels.
    pub(crate) losses: Vec<Loss>,
    /// Differences that no change can resolve, and what to do instead.
    pub(crate) cannot: Vec<String>,
    /// Fields that only apply to new VMs, or that could not be compared.
    pub(crate) notes: Vec<String>,
}

pub(crate) fn compare(document: &VmDocument, vm: &Vm) -> Difference {
    compare_in(document, vm, false)
}

/// With `records_off`, the cluster tells a failover or a replica that is switched off from the default, as it does from feature
/// level 5 on.
pub(crate) fn compare_in(document: &VmDocument, vm: &Vm, records_off: bool) -> Difference {
    let runs = matches!(vm.status.state, VmState::Running | VmState::Paused);
    let mut found = Finder { difference: Difference::default(), runs, records_off };
    if vm.phase == Phase::Deleting {
        found.difference.cannot.push("it is being deleted; apply again when it is gone".to_owned());
        return found.difference;
    }
    found.creation_fields(document, vm);
    found.expiry(document, vm);
    found.sizes(document, vm);
    found.devices(document, vm);
    found.upkeep(document, vm);
    found.cloud_init(document, vm);
    found.replica(document, vm);
    found.power(document, vm);
    found.difference
}

/// Records the plain settings that differ.
macro_rules! compare_plain {
    ({ $finder:expr, $document:expr, $have:expr } $($name:ident)*) => {
        $($finder.difference.update.$name =
            $finder.differs(stringify!($name), $document.$name.as_ref(), &$have.$name);)*
    };
}

struct Finder {
    difference: Difference,
    runs: bool,
    records_off: bool,
}

impl Finder {
    fn field(&mut self, field: impl Into<String>, old: Option<String>, new: Option<String>) {
        let field = field.into();
        // What is not a setting, such as `running`, takes effect immediately.
        let takes = settings::find(&field).map_or(TakesEffect::AtOnce, |setting| setting.takes);
        self.difference.fields.push(Field { field, old, new, takes: self.runs.then_some(takes) });
    }

    /// Records a field if the document sets it to a different value. Returns the value to send.
    fn differs<T: PartialEq + Clone + Display>(&mut self, field: &str, wanted: Option<&T>, have: &T) -> Option<T> {
        let wanted = wanted.filter(|wanted| *wanted != have)?;
        let text = |value: &T| Some(value.to_string()).filter(|text| !text.is_empty());
        self.field(field, text(have), text(wanted));
        Some(wanted.clone())
    }

    /// Fields that only apply to new VMs.
    fn creation_fields(&mut self, document: &VmDocument, vm: &Vm) {
        let is_same =
            waifud_api::document::is_no_template(&document.template) || is_from(&document.template, &vm.template);
        if !is_same && vm.template.name == TemplateName::none() {
            self.difference
                .notes
                .push("template: it has none any more, as after a restore, and keeps its root disk".to_owned());
        } else if !is_same {
            let (have, wanted) = (selector(&vm.template), &document.template);
            self.difference.cannot.push(format!(
                "template: it was created from {have}, not from {wanted}; waifuctl reinit {} -t {wanted} recreates it \
                 (all data on its root disk is lost)",
                vm.name
            ));
        }
        if let Some(node) = document.node.as_ref().filter(|node| **node != vm.node) {
            self.difference.notes.push(format!("node: it is on {}; {node} would only apply to a new VM", vm.node));
        }
        if let Some(address) = document.address.filter(|address| *address != vm.ip) {
            self.difference.notes.push(format!("address: it has {}; {address} would only apply to a new VM", vm.ip));
        }
    }

    fn expiry(&mut self, document: &VmDocument, vm: &Vm) {
        match document.expires.map(|life| expiry::compare(life, vm)) {
            None | Some(Verdict::Same) => {}
            Some(Verdict::Ignored(why)) => self.difference.notes.push(why),
            Some(Verdict::Longer(change, at)) => {
                self.field("expires", shown(vm.expires_at), shown(at));
                self.difference.update.expires = Some(change);
            }
        }
    }

    fn sizes(&mut self, document: &VmDocument, vm: &Vm) {
        self.difference.update.cpus = self.differs("cpus", document.cpus.as_ref(), &vm.cpus);
        let memory = document.memory.map(|size| size.0);
        self.difference.update.memory = self.differs("memory", memory.as_ref(), &vm.memory);
        let is_same_limit =
            |wanted: Option<ByteSize>| wanted.is_none() && vm.hardware.memory_max == Some(memory.unwrap_or(vm.memory));
        let wanted = document.memory_max.map(|most| most.map(|size| size.0));
        if let Some(wanted) = wanted.filter(|wanted| *wanted != vm.hardware.memory_max && !is_same_limit(*wanted)) {
            self.field("memory_max", shown(vm.hardware.memory_max), shown(wanted));
            self.difference.update.memory_max = Some(wanted);
        }
        let disk = document.disk.map(|size| size.0).filter(|wanted| self.grows("disk", vm.disk, *wanted));
        self.difference.update.disk = self.differs("disk", disk.as_ref(), &vm.disk);
        self.disks(document.disks.as_ref(), vm);
        for (name, pool) in document.disk_pools.iter().flatten() {
            let old = vm
                .hardware
                .disks
                .contains_key(name)
                .then(|| vm.hardware.disk_pools.get(name).cloned().unwrap_or_default());
            if old.as_ref() != Some(pool) {
                self.field(format!("disk_pools.{name}"), old.map(|old| old.to_string()), Some(pool.to_string()));
                self.difference.update.disk_pools.insert(name.clone(), pool.clone());
            }
        }
    }

    fn disks(&mut self, wanted: Option<&BTreeMap<DiskName, Size>>, vm: &Vm) {
        let Some(wanted) = wanted else { return };
        let have = &vm.hardware.disks;
        for (name, size) in wanted {
            let old = have.get(name).copied();
            let field = format!("disks.{name}");
            if old == Some(size.0) || !old.is_none_or(|old| self.grows(&field, old, size.0)) {
                continue;
            }
            self.field(field, shown(old), Some(size.0.to_string()));
            self.difference.update.disks.insert(name.clone(), Some(size.0));
        }
        for (name, size) in have.iter().filter(|(name, _)| !wanted.contains_key(*name) && !is_app_data(vm, name)) {
            self.field(format!("disks.{name}"), shown(Some(*size)), None);
            self.difference.update.disks.insert(name.clone(), None);
            self.difference.lost.push((name.clone(), *size));
        }
    }

    /// Reports an error if the disk would shrink.
    fn grows(&mut self, field: &str, have: ByteSize, wanted: ByteSize) -> bool {
        if wanted < have {
            let (least, wanted) = (Size(have), Size(wanted));
            self.difference
                .cannot
                .push(format!("{field}: it has {least}, and disks cannot shrink to {wanted}; write {least}"));
        }
        wanted >= have
    }

    fn devices(&mut self, document: &VmDocument, vm: &Vm) {
        let have = &vm.hardware;
        if let Some(wanted) = &document.cd
            && !same_cd(wanted.as_ref(), have.cd.as_ref())
        {
            self.field("cd", have.cd.as_ref().map(selector), shown(wanted.as_ref()));
            self.difference.update.cd = Some(wanted.clone());
        }
        if let Some(wanted) = &document.drivers_cd
            && !same_cd(wanted.as_ref(), have.drivers_cd.as_ref())
        {
            self.field("drivers_cd", have.drivers_cd.as_ref().map(selector), shown(wanted.as_ref()));
            self.difference.update.drivers_cd = Some(wanted.clone());
        }
        if let Some(wanted) = document.bridges.as_ref().filter(|wanted| **wanted != have.bridges) {
            self.field("bridges", listed(&have.bridges), listed(wanted));
            self.difference.update.bridges = Some(wanted.clone());
        }
        vm_setting_names! { (compare_plain) { self, document, have } hardware }
        // A new model alone would remove the features.
        if self.difference.update.cpu_model.is_some() && !have.cpu_features.is_empty() {
            self.difference.update.cpu_features.clone_from(&document.cpu_features);
            if document.cpu_features.is_none() {
                self.field("cpu_features", Some(have.cpu_features.to_string()), None);
            }
        }
    }

    fn upkeep(&mut self, document: &VmDocument, vm: &Vm) {
        if let Some(wanted) = &document.labels {
            let (fields, patch) = labels(wanted, &vm.labels);
            fields.into_iter().for_each(|found| self.field(found.field, found.old, found.new));
            self.difference.update.labels = patch;
        }
        let vm = self.as_set(document, vm);
        vm_setting_names! { (compare_plain) { self, document, vm } upkeep }
        vm_setting_names! { (compare_plain) { self, document, vm } restart }
    }

    fn cloud_init(&mut self, document: &VmDocument, vm: &Vm) {
        let before = self.difference.fields.len();
        let keys = |keys: &[String]| if keys.is_empty() { None } else { Some(format!("{} keys", keys.len())) };
        if let Some(wanted) = document.ssh_keys.as_ref().filter(|wanted| **wanted != vm.ssh_keys) {
            self.field("ssh_keys", keys(&vm.ssh_keys), keys(wanted));
        }
        for (field, wanted, have) in [
            ("user_data", &document.user_data, &vm.user_data),
            ("network_config", &document.network_config, &vm.network_config),
        ] {
            let Some(wanted) = wanted else { continue };
            let wanted = wanted.as_ref().map(|data| UserDataInfo::from(&data.0));
            let is_same = match (&wanted, have) {
                // A viewer gets no digest to compare with.
                (Some(wanted), Some(have)) if have.keyed => {
                    self.difference.notes.push(format!("{field}: only its size is compared without the role operator"));
                    wanted.size == have.size
                }
                _ => wanted == *have,
            };
            if !is_same {
                self.field(field, have.as_ref().map(info), wanted.as_ref().map(info));
            }
        }
        self.differs("datasource", document.datasource.as_ref(), &vm.datasource);
        self.differs("imds", document.imds.as_ref(), &vm.imds);
        self.difference.cloud_init = self.difference.fields.len() > before;
    }

    fn power(&mut self, document: &VmDocument, vm: &Vm) {
        let as_wanted = match document.running {
            None => true,
            Some(running) => vm.desired == if running { Desired::Running } else { Desired::Stopped },
        };
        if !as_wanted {
            let now = match vm.desired {
                Desired::Running => "true",
                Desired::Stopped => "false",
                Desired::Paused => "paused",
            };
            self.field("running", Some(now.to_owned()), shown(document.running));
            self.difference.running = document.running;
        }
    }
}

/// Whether a disk is the one that every app has. A document need not list it.
pub fn is_app_data(vm: &Vm, disk: &DiskName) -> bool {
    vm.status.app.is_some() && disk.as_str() == DATA_DISK
}

/// The changes that turn the labels `have` into `wanted`.
pub(crate) fn labels(wanted: &Labels, have: &Labels) -> (Vec<Field>, LabelPatch) {
    let come = wanted.iter().filter(|(key, value)| have.get(key) != Some(value)).map(|(key, value)| (key, Some(value)));
    let go = have.iter().filter(|(key, _)| wanted.get(key).is_none()).map(|(key, _)| (key, None));
    let changes: Vec<(&str, Option<&str>)> = come.chain(go).collect();
    let field = |(key, new): &(&str, Option<&str>)| Field {
        field: format!("labels.{key}"),
        old: have.get(key).map(str::to_owned),
        new: new.map(str::to_owned),
        takes: None,
    };
    let fields = changes.iter().map(field).collect();
    let patch = changes.into_iter().map(|(key, new)| (key.to_owned(), new.map(str::to_owned)));
    (fields, LabelPatch(patch.collect()))
}

pub(crate) fn is_from(selector: &TemplateSelector, template: &TemplateRef) -> bool {
    selector.name == template.name && selector.version.as_ref().is_none_or(|prefix| prefix.matches(template.version))
}

fn same_cd(wanted: Option<&TemplateSelector>, have: Option<&TemplateRef>) -> bool {
    match (wanted, have) {
        (Some(wanted), Some(have)) => is_from(wanted, have),
        (wanted, have) => wanted.is_none() && have.is_none(),
    }
}

fn selector(template: &TemplateRef) -> String {
    format!("{}@{}", template.name, template.version.short())
}

fn shown<T: Display>(value: Option<T>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn listed<T: Display>(list: &[T]) -> Option<String> {
    let words: Vec<_> = list.iter().map(ToString::to_string).collect();
    if words.is_empty() { None } else { Some(words.join(", ")) }
}

/// Describes user-data or network-config without revealing its content.
pub(crate) fn info(info: &UserDataInfo) -> String {
    match info {
        UserDataInfo { size, keyed: true, .. } => format!("{size} bytes"),
        UserDataInfo { size, digest, .. } => format!("{size} bytes, BLAKE3 {}", digest.short()),
    }
}

/// The new cloud-init data: fields from the document, and the current values for the fields that it leaves out.
pub(crate) fn cloud_init(document: &VmDocument, now: CloudInit) -> CloudInit {
    let pick = |wanted: &Option<Option<UserDataIn>>, now| wanted.clone().unwrap_or(now);
    CloudInit {
        user_data: pick(&document.user_data, now.user_data),
        network_config: pick(&document.network_config, now.network_config),
        ssh_keys: document.ssh_keys.clone().unwrap_or(now.ssh_keys),
        datasource: document.datasource.unwrap_or(now.datasource),
        imds: document.imds.unwrap_or(now.imds),
    }
}

pub(crate) fn create(document: &VmDocument) -> VmCreate {
    let base = VmCreate::from_template(document.template.clone());
    let document = document.clone();
    let memory = document.memory.map_or(base.memory, |size| size.0);
    let mut create = VmCreate {
        name: Some(document.name),
        cpus: document.cpus.unwrap_or(base.cpus),
        memory,
        disk: document.disk.map(|size| size.0),
        node: document.node,
        address: document.address,
        expires: document.expires,
        user_data: document.user_data.flatten(),
        network_config: document.network_config.flatten(),
        ssh_keys: document.ssh_keys.unwrap_or_default(),
        datasource: document.datasource.unwrap_or_default(),
        imds: document.imds.unwrap_or_default(),
        labels: document.labels.unwrap_or_default(),
        // Without a maximum, the cluster would choose one.
        memory_max: document.memory_max.map(|most| most.map_or(memory, |size| size.0)),
        disk_pools: document.disk_pools.unwrap_or_default(),
        disks: document.disks.unwrap_or_default().into_iter().map(|(name, size)| (name, size.0)).collect(),
        cd: document.cd.flatten(),
        drivers_cd: document.drivers_cd.flatten(),
        bridges: document.bridges.unwrap_or_default(),
        start: document.running.unwrap_or(base.start),
        ..base
    };
    vm_setting_names! { (waifud_model::set_plain) { document, create } all }
    create
}

#[cfg(test)]
pub(crate) mod tests;
