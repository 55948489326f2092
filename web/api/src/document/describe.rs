//! Describes a VM as a document, for `waifuctl export` and for backups. Default values are left out, and so are the node
//! and the address.

use super::{Size, VmDocument};
use crate::{
    cloud_init::CloudInit,
    template::{Template, TemplateSelector},
    vm::{TemplateRef, Vm},
};
use std::collections::BTreeMap;
use waifud_model::{
    cloud_init::{Datasource, Imds},
    level,
    settings::default,
    vm::Desired,
    vm_setting_names,
};

/// Writes the plain settings that differ from their defaults into the document.
macro_rules! export_plain {
    ({ $document:expr, $have:expr } $($name:ident)*) => {
        $($document.$name = other(Clone::clone(&$have.$name), &default::$name());)*
    };
}

/// Describes a VM. `cloud_init` is its cloud-init data; without it the document leaves out user-data and network-config, so that `apply`
/// does not change them. `templates` is used to decide whether the template's name needs a version, and the feature level what is a default.
pub fn describe_vm(vm: &Vm, cloud_init: Option<CloudInit>, templates: &[Template], feature_level: u32) -> VmDocument {
    let (hardware, own) = (&vm.hardware, vm.own_safety());
    let mut document = VmDocument::new(vm.name.clone(), selector(&vm.template, templates));
    document.running = match vm.desired {
        Desired::Running => Some(true),
        Desired::Stopped => Some(false),
        // Documents cannot describe a paused VM. Without the field, `apply` leaves it paused.
        Desired::Paused => None,
    };
    document.replica_every = own.replica.map(|every| every.map(|every| format!("{every}s")));
    document.cpus = Some(vm.cpus);
    document.memory = Some(Size(vm.memory));
    document.memory_max = hardware.memory_max.map(|most| Some(Size(most)));
    // An app's root disk has the size of its template, and each cluster builds its own.
    document.disk = vm.status.app.is_none().then_some(Size(vm.disk));
    let disks: BTreeMap<_, _> = hardware.disks.iter().map(|(name, size)| (name.clone(), Size(*size))).collect();
    document.disks = other(disks, &BTreeMap::new());
    document.disk_pools = other(hardware.disk_pools.clone(), &BTreeMap::new());
    document.cd = hardware.cd.as_ref().map(|cd| Some(selector(cd, templates)));
    document.drivers_cd = hardware.drivers_cd.as_ref().map(|cd| Some(selector(cd, templates)));
    document.bridges = other(hardware.bridges.clone(), &Vec::new());
    vm_setting_names! { (export_plain) { document, hardware } hardware }
    document.multiqueue = other(hardware.multiqueue, &true);
    document.generation_id = other(hardware.generation_id, &true);
    if feature_level >= level::FIFTH {
        document.virtio_mem = other(hardware.virtio_mem, &hardware.os.suits_virtio_mem(vm.datasource));
    }
    // Otherwise a new VM would get what Windows needs.
    let is_for_windows = |known: &Template| {
        known.name == vm.template.name
            && known.versions.iter().any(|version| version.system().os.is_some_and(|os| !os.is_other()))
    };
    if !hardware.os.is_other() || templates.iter().any(is_for_windows) {
        (document.os, document.time_zone) = (Some(hardware.os), Some(hardware.time_zone.clone()));
        (document.firmware, document.secure_boot, document.tpm) =
            (Some(hardware.firmware), Some(hardware.secure_boot), Some(hardware.tpm));
        (document.disk_bus, document.card_model) = (Some(hardware.disk_bus), Some(hardware.card_model));
    }
    // A new VM without a model gets the one that all nodes of its cluster have.
    document.cpu_model = Some(hardware.cpu_model.clone()).filter(|model| !model.is_unspecified());
    // Another cluster may have an older QEMU.
    document.machine = None;
    document.labels = other(vm.labels.clone(), &Default::default());
    vm_setting_names! { (export_plain) { document, vm } general }
    (document.failover, document.max_loss) = (own.is_automatic.map(|_| vm.failover), own.max_loss);
    document.ssh_keys = other(vm.ssh_keys.clone(), &Vec::new());
    document.datasource = other(vm.datasource, &Datasource::default());
    document.imds = other(vm.imds, &Imds::default());
    if let Some(cloud_init) = cloud_init {
        document.user_data = cloud_init.user_data.map(Some);
        document.network_config = cloud_init.network_config.map(Some);
    }
    document
}

fn other<T: PartialEq>(value: T, default: &T) -> Option<T> {
    Some(value).filter(|value| value != default)
}

/// The template's name, with the version unless it is the newest.
fn selector(template: &TemplateRef, templates: &[Template]) -> TemplateSelector {
    let newest = templates.iter().find(|known| known.name == template.name).and_then(|known| known.versions.first());
    let is_newest = newest.is_some_and(|newest| newest.version == template.version);
    TemplateSelector { name: template.name.clone(), version: (!is_newest).then(|| template.version.into()) }
}
