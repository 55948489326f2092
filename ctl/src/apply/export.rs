//! Describes VMs, templates and node labels as documents for `apply`. Applying them to the same cluster changes nothing. Pure.
//!
//! Default values are left out. So are node and address, so that the documents can be applied to another cluster.

use crate::exit::Failure;
use serde::Serialize;
use std::collections::BTreeMap;
use waifud_api::{
    cloud_init::CloudInit,
    document::{Document, NodeDocument, Size, TemplateDocument, VmDocument},
    node::Node,
    template::{Template, TemplateSelector},
    vm::{TemplateRef, Vm},
};
use waifud_model::{
    cloud_init::{Datasource, Imds},
    settings::default,
    template::GuestSystem,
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
/// does not change them. `templates` is used to decide whether the template's name needs a version.
pub(crate) fn vm(vm: &Vm, cloud_init: Option<CloudInit>, templates: &[Template]) -> VmDocument {
    let hardware = &vm.hardware;
    let mut document = VmDocument::new(vm.name.clone(), selector(&vm.template, templates));
    document.running = match vm.desired {
        Desired::Running => Some(true),
        Desired::Stopped => Some(false),
        // Documents cannot describe a paused VM. Without the field, `apply` leaves it paused.
        Desired::Paused => None,
    };
    document.cpus = Some(vm.cpus);
    document.memory = Some(Size(vm.memory));
    document.memory_max = hardware.memory_max.map(|most| Some(Size(most)));
    document.disk = Some(Size(vm.disk));
    let disks: BTreeMap<_, _> = hardware.disks.iter().map(|(name, size)| (name.clone(), Size(*size))).collect();
    document.disks = other(disks, &BTreeMap::new());
    document.disk_pools = other(hardware.disk_pools.clone(), &BTreeMap::new());
    document.cd = hardware.cd.as_ref().map(|cd| Some(selector(cd, templates)));
    document.bridges = other(hardware.bridges.clone(), &Vec::new());
    vm_setting_names! { (export_plain) { document, hardware } hardware }
    // A new VM without a model gets the one that all nodes of its cluster have.
    document.cpu_model = Some(hardware.cpu_model.clone()).filter(|model| !model.is_unspecified());
    // Another cluster may have an older QEMU.
    document.machine = None;
    document.labels = other(vm.labels.clone(), &Default::default());
    vm_setting_names! { (export_plain) { document, vm } general }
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

/// Describes the newest version of a template; none if it was uploaded from a file and therefore has no URL.
pub(crate) fn template(template: &Template) -> Option<TemplateDocument> {
    let newest = template.versions.first()?;
    let url = newest.url.clone()?;
    // What the template's name and the URL show is left out, so that clusters of feature level 1 accept the document.
    let implied = GuestSystem::of_names(template.name.as_str(), &url);
    let GuestSystem { user, arch, least_cpu, firmware } = newest.system().without(&implied);
    Some(TemplateDocument {
        name: template.name.clone(),
        url: Some(url),
        file: None,
        sha256: Some(newest.sha256),
        sha512: None,
        user,
        arch,
        least_cpu,
        firmware,
    })
}

/// Describes a node: only its labels.
pub(crate) fn node(node: &Node) -> NodeDocument {
    NodeDocument { name: node.name.clone(), labels: Some(node.labels.clone()) }
}

/// Documents as YAML.
pub(crate) fn yaml(documents: &[Document]) -> Result<String, Failure> {
    let mut text = String::new();
    for document in documents {
        if !text.is_empty() {
            text.push_str("---\n");
        }
        let options = serde_saphyr::ser_options! { prefer_block_scalars: true, yaml_12: false };
        serde_saphyr::to_fmt_writer_with_options(&mut text, document, options).map_err(|e| fault(e.to_string()))?;
        if !text.ends_with('\n') {
            text.push('\n');
        }
    }
    Ok(text)
}

/// Lists by kind, because a TOML file has only one document.
#[derive(Debug, Default, Serialize)]
struct Lists<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    template: Vec<&'a TemplateDocument>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node: Vec<&'a NodeDocument>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    vm: Vec<&'a VmDocument>,
}

/// Documents as TOML.
pub(crate) fn toml(documents: &[Document]) -> Result<String, Failure> {
    let mut lists = Lists::default();
    for document in documents {
        match document {
            Document::Vm(vm) => lists.vm.push(vm),
            Document::Template(template) => lists.template.push(template),
            Document::Node(node) => lists.node.push(node),
        }
    }
    toml::to_string_pretty(&lists).map_err(|e| fault(e.to_string()))
}

fn fault(error: String) -> Failure {
    Failure::Io { what: "the output", source: std::io::Error::other(error) }
}

#[cfg(test)]
mod tests;
