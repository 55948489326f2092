//! The CPUs, memory and root disk that a new VM gets unless it asks for others.

use std::collections::BTreeMap;
use waifud_api::vm::{StatedDefaults, VmCreate};
use waifud_model::{app, name::DiskName, size::ByteSize, template::TemplateVersion, vm::VmSpec};

/// A system with its makers' minimum: CPUs, and GiB of memory and of disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct Needs(&'static str, u32, u64, u64);

const WINDOWS: Needs = Needs("Windows 11", 2, 4, 64);
/// Only defaults: a small stack runs with less. Its root disk is never written to.
const APP: Needs = Needs("an app", 1, 1, 1);
const APP_DATA: ByteSize = ByteSize::gib(20);
/// By the beginning of the template's name, as in the catalog.
const APPLIANCES: [(&str, Needs); 3] = [
    ("haos", Needs("Home Assistant OS", 2, 2, 32)),
    ("opnsense", Needs("OPNsense", 2, 4, 40)),
    ("talos", Needs("Talos", 2, 2, 10)),
];

impl Needs {
    pub(super) fn of(version: &TemplateVersion, is_windows: bool) -> Option<Self> {
        let appliance = APPLIANCES.into_iter().find(|(name, _)| version.template.as_str().starts_with(name));
        is_windows.then_some(WINDOWS).or(appliance.map(|(_, needs)| needs))
    }

    pub(super) fn warning(self, spec: &VmSpec) -> Option<String> {
        let Self(system, cpus, memory, disk) = self;
        let [memory, disk] = [memory, disk].map(ByteSize::gib);
        (spec.cpus < cpus || spec.memory < memory || spec.disk < disk)
            .then(|| format!("{system} needs {cpus} CPUs, {memory} of memory and a disk of {disk}"))
    }
}

pub(super) fn sizes(
    needs: Option<Needs>,
    (request, stated): (&VmCreate, StatedDefaults),
    version: &TemplateVersion,
) -> (u32, ByteSize, ByteSize) {
    let needs = needs.or(app::is_template(&version.template).then_some(APP));
    let if_left = |is_left: bool| needs.filter(|_| is_left);
    let disk = needs.map_or(VmCreate::default_disk(), |Needs(.., disk)| ByteSize::gib(disk));
    let memory = if_left(stated.leaves_memory).map(|Needs(_, _, memory, _)| ByteSize::gib(memory));
    (
        if_left(stated.leaves_cpus).map_or(request.cpus, |Needs(_, cpus, ..)| cpus),
        memory.filter(|memory| request.memory_max.is_none_or(|most| *memory <= most)).unwrap_or(request.memory),
        request.disk.unwrap_or_else(|| disk.max(version.least_disk())),
    )
}

/// The disks of the request. An app does not run without its data disk.
pub(super) fn data_disks(is_app: bool, request: &VmCreate) -> BTreeMap<DiskName, ByteSize> {
    let default = app::DATA_DISK.parse().ok().filter(|_| is_app).map(|name| (name, APP_DATA));
    default.into_iter().chain(request.disks.clone()).collect()
}
