//! Checks that a VM's image, its CPU model and its node fit together, so that its guest can start.
//!
//! The proposing node checks this and not `apply`, because some of it is derived from names by rules that may change.

use crate::{app::App, problem::Failure};
use waifud_control::{
    error::ControlError,
    placement::{candidates, judge},
    ports::{Judgement, StorageError},
};
use waifud_model::{
    change::VmChange,
    hardware::{Baseline, CpuModel, Firmware, MachineType},
    ids::NodeId,
    name::{DiskName, NodeName, PoolName},
    node::Arch,
    placement::{NodeRejection, PlacementError, lacking_hardware},
    template::TemplateVersion,
    vm::{Vm, VmSpec},
};

/// The least CPU that the VM needs: that of its model, or that of the image if the guest gets what its node has.
pub(super) fn least_cpu(model: &CpuModel, version: &TemplateVersion) -> Option<Baseline> {
    if model.named().is_some() { model.baseline() } else { version.guest().least_cpu }
}

/// Refuses a baseline that is too low for the image.
pub(super) fn check_model(model: &CpuModel, version: &TemplateVersion) -> Result<(), Failure> {
    let Some(baseline) = model.baseline() else { return Ok(()) };
    let Some(least) = version.guest().least_cpu.filter(|least| *least > baseline) else { return Ok(()) };
    let why = format!("{} does not start on {model}; set the CPU model {}", version.template, model.at_least(least));
    Err(ControlError::Field { field: "cpu_model", why }.into())
}

/// True if the image does not start with the default firmware. On Arm, that is UEFI already.
pub(super) fn needs_uefi(version: &TemplateVersion) -> bool {
    version.system.firmware == Some(Firmware::Uefi) && version.guest().arch != Some(Arch::Aarch64)
}

/// Checks that a VM can start from another image.
pub(super) async fn check_image(app: &App, vm: &Vm, version: &TemplateVersion) -> Result<(), Failure> {
    if needs_uefi(version) && vm.spec.hardware.firmware != Firmware::Uefi {
        let why = format!("{} needs UEFI; first run: waifuctl set {} --firmware uefi", version.template, vm.name);
        return Err(ControlError::Field { field: "firmware", why }.into());
    }
    check_on_owner(app, vm, &vm.spec.hardware.cpu_model, vm.spec.hardware.machine, Some(version)).await
}

/// Checks that a VM can start after a change.
pub(super) async fn check_change(app: &App, vm: &Vm, change: &VmChange) -> Result<(), Failure> {
    let has = &vm.spec.hardware;
    let root = change.pool.as_ref().unwrap_or(&has.pool);
    let leaves_pool = |(name, pool): (&DiskName, &PoolName)| pool.is_outside() && !has.pool_of(name).is_outside();
    if (root.is_outside() && !has.pool.is_outside()) || change.disk_pools.iter().any(leaves_pool) {
        let why = "outside is no pool: it stands for the disks that imported VMs came with".to_owned();
        return Err(ControlError::Field { field: "pool", why }.into());
    }
    let added = change.disks.iter().filter(|(name, size)| size.is_some() && has.disk(name).is_none());
    let added = added.map(|(name, _)| change.disk_pools.get(name).unwrap_or(root));
    let moved = change.disk_pools.iter().filter(|(name, pool)| has.pool_of(name) != *pool).map(|(_, pool)| pool);
    if let Some(why) = candidates::unhealthy_pool(
        &app.observer.pools(vm.node),
        added.chain(moved).chain((*root != has.pool).then_some(root)),
    ) {
        return Err(ControlError::Storage(vm.name.clone(), StorageError::NotNow(format!("its node {why}"))).into());
    }
    if change.cpu_model.is_none() && change.machine.is_none() && change.firmware.is_none() {
        return Ok(());
    }
    let image = vm.spec.image.clone();
    let version = app.consensus.read(move |view| view.template_version(&image.template, image.version)).await?;
    if let Some(version) = &version
        && change.firmware == Some(Firmware::Bios)
        && needs_uefi(version)
    {
        return Err(ControlError::Field {
            field: "firmware",
            why: format!("{} does not start with a BIOS", version.template),
        }
        .into());
    }
    let mut spec = vm.spec.clone();
    let wanted = &mut spec.hardware;
    wanted.cpu_model = change.cpu_model.clone().unwrap_or(has.cpu_model.clone());
    wanted.machine = change.machine.unwrap_or(has.machine);
    wanted.firmware = change.firmware.unwrap_or(has.firmware);
    wanted.secure_boot = change.secure_boot.unwrap_or(has.secure_boot);
    if change.cpu_model.is_some() || change.machine.is_some() {
        check_on_owner(app, vm, &wanted.cpu_model, wanted.machine, version.as_ref()).await?;
    }
    let owner = super::vm_change::owner_name(app, vm).await?;
    let on_replica = async {
        let Some(replica) = &vm.moves.replica else { return Ok(()) };
        check_start(app, (replica.node, &replica.name), [&vm.spec, &spec].map(judge::at_worst).each_ref()).await
    };
    tokio::try_join!(check_start(app, (vm.node, &owner), [&vm.spec, &spec]), on_replica).map(drop)
}

/// Asks a node that answers whether the changed guest would start there.
async fn check_start(app: &App, (node, name): (NodeId, &NodeName), [old, new]: [&VmSpec; 2]) -> Result<(), Failure> {
    if old != new
        && (node == app.node || app.observed().takes_part(node))
        && let Some(Judgement::Refused(why)) = judge::ask(app, node, new).await
    {
        let refusal = (name.clone(), NodeRejection::CannotStart(why));
        return Err(ControlError::Refused(PlacementError::NoneFits(vec![refusal])).into());
    }
    Ok(())
}

async fn check_on_owner(
    app: &App,
    vm: &Vm,
    model: &CpuModel,
    machine: MachineType,
    version: Option<&TemplateVersion>,
) -> Result<(), Failure> {
    version.into_iter().try_for_each(|version| check_model(model, version))?;
    let owner = vm.node;
    let Some(owner) = app.consensus.read(move |view| view.node(owner)).await? else { return Ok(()) };
    let has = owner.capacity.arch;
    let other_arch = version
        .and_then(|version| version.guest().arch)
        .filter(|wanted| *wanted != has)
        .map(|wanted| NodeRejection::Arch { has, wanted });
    let why = other_arch.or(lacking_hardware(
        has,
        &owner.platform.unwrap_or_default(),
        version.map_or(model.baseline(), |version| least_cpu(model, version)),
        machine,
    ));
    why.map_or(Ok(()), |why| Err(ControlError::Refused(PlacementError::NoneFits(vec![(owner.name, why)])).into()))
}
