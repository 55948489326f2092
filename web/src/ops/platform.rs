//! The hardware that VMs get by default: new ones, and older ones on request. A guest can see all of it, so nothing here
//! changes by itself.

use crate::{app::App, problem::Failure};
use waifud_api::vm::StatedDefaults;
use waifud_model::{
    change::VmChange,
    hardware::{Baseline, CpuModel, Hardware},
    level,
    node::{Arch, Platform},
    template::ImageFormat,
    vm::Vm,
};

/// Gives a VM on this node the CPU and the machine type that all nodes have, unless others were requested.
pub(super) fn choose(
    hardware: &mut Hardware,
    requested: &CpuModel,
    least: Option<Baseline>,
    (arch, node): (Arch, &Platform),
    common: &Platform,
) {
    // A node without a model emulates its guests, or has not reported yet what it can do.
    if let (true, Some(_), Some(model)) = (requested.is_unspecified(), &node.cpu_model, &common.cpu_model) {
        hardware.cpu_model = least.map_or_else(|| model.clone(), |least| model.at_least(least));
        hardware.cpu_features = common.cpu_features.clone();
    }
    if hardware.machine.is_newest() && arch == Arch::X86_64 && !hardware.inherited.old_chipset {
        hardware.machine = common.machine;
    }
}

/// Gives a new VM the defaults that depend on no node.
pub(super) fn equip(hardware: &mut Hardware, stated: StatedDefaults) {
    hardware.multiqueue = stated.multiqueue.unwrap_or(true);
    hardware.generation_id = stated.generation_id.unwrap_or(true);
}

/// Adds both kinds of defaults to the change of an existing VM.
pub(super) async fn upgrade(app: &App, vm: &Vm, change: &mut VmChange) -> Result<(), Failure> {
    let image = vm.spec.image.clone();
    let version = app.consensus.read(move |view| view.template_version(&image.template, image.version)).await?;
    let nodes = app.consensus.read(|view| view.nodes()).await?;
    let mut new = Hardware { machine: Default::default(), ..vm.spec.hardware.clone() };
    if let Some(owner) = nodes.iter().find(|node| node.id == vm.node) {
        let least = version.as_ref().and_then(|version| version.guest().least_cpu);
        let node = (owner.capacity.arch, &owner.platform.clone().unwrap_or_default());
        choose(&mut new, &CpuModel::unspecified(), least, node, &Platform::common(&nodes));
    }
    if change.cpu_model.is_none() {
        change.cpu_model = Some(new.cpu_model);
        change.cpu_features.get_or_insert(new.cpu_features);
    }
    change.machine.get_or_insert(new.machine);
    change.multiqueue.get_or_insert(true);
    change.generation_id.get_or_insert(true);
    if app.consensus.check_level(level::FIFTH).is_ok()
        && vm.spec.hardware.os.suits_virtio_mem(vm.spec.cloud_init.datasource)
    {
        change.virtio_mem.get_or_insert(true);
    }
    // An installed or imported system may be Windows without saying so.
    change.split_socket = version.is_some_and(|version| version.format != ImageFormat::Iso);
    Ok(())
}
