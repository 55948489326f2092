//! Plans everything that a guest needs before it can start: image, disks, address and definition.

use super::{Hold, Observed, Plan, Step};
use std::path::{Path, PathBuf};
use waifud_model::{hardware::DataDisk, observed::VmState, vm::Vm};
use waifud_storage::volumes::DataVolume;

/// Prepares and starts a guest that is off.
pub(super) fn bring_up(vm: &Vm, seen: &Observed) -> Plan {
    match prepare(vm, seen) {
        Err(hold) => Plan::hold(VmState::Failed, hold),
        Ok(mut steps) => {
            steps.push(Step::Start);
            Plan::act(preparing(&steps), steps)
        }
    }
}

/// All steps before a start, including those that seem to be done: they also bring disks to their desired size and restore our
/// definition.
pub(super) fn prepare(vm: &Vm, seen: &Observed) -> Result<Vec<Step>, Hold> {
    if let Some(hold) = lost(vm, seen) {
        return Err(hold);
    }
    let mut steps = Vec::new();
    // The root disk is based on the image, so the image is needed even if the disk exists.
    if !seen.image {
        steps.push(Step::EnsureImage);
    }
    if (vm.spec.hardware.cd.is_some() && seen.cd.is_none()) || vm.spec.hardware.drivers_cd.is_some() {
        steps.push(Step::EnsureCd);
    }
    if vm.history.replaced.iter().any(|replaced| seen.roots.contains(&replaced.disk_life)) {
        steps.push(Step::SaveReplaced);
    }
    steps.push(Step::EnsureRoot);
    steps.extend(unwanted_disks(vm, seen).map(|(disk, _)| Step::RemoveDisk(disk.clone())));
    steps.extend(vm.spec.hardware.disks.iter().map(|disk| Step::EnsureDisk(disk.slot)));
    if !seen.reserved {
        steps.push(Step::ReserveAddress);
    }
    steps.push(Step::DefineDomain);
    Ok(steps)
}

/// Finds a disk that was created but is missing. The definition and the node's records name only disks that were created, and a
/// guest that was started had a root disk of its life then. A VM that is being recreated gets a new root disk instead.
pub(super) fn lost(vm: &Vm, seen: &Observed) -> Option<Hold> {
    let has_run = |disk_life| {
        seen.domain.as_ref().is_some_and(|domain| domain.started.is_some() && domain.booted.disk_life >= disk_life)
    };
    let root = seen.named.roots.get(&vm.disk_life);
    if !seen.roots.contains(&vm.disk_life) && (root.is_some() || has_run(vm.disk_life)) {
        return Some(Hold::RootMissing(root.cloned()));
    }
    let mut gone = vm.spec.hardware.disks.iter().filter(|disk| path_of(disk, seen).is_none());
    gone.find_map(|disk| Some(Hold::DiskMissing(disk.name.clone(), named(disk, seen)?.to_owned())))
}

/// Disks that exist here but are not in the record. Another disk may have taken over their slot.
pub(super) fn unwanted_disks<'a>(vm: &'a Vm, seen: &'a Observed) -> impl Iterator<Item = (&'a DataVolume, &'a Path)> {
    let is_ours = |here: &DataVolume| vm.spec.hardware.disks.iter().any(|disk| *here == disk.into());
    seen.disks.iter().filter(move |(here, _)| !is_ours(here)).map(|(here, path)| (here, path.as_path()))
}

/// What a running guest lacks for its next start. Without it a reboot would leave the guest off.
pub(super) fn needed_again(vm: &Vm, seen: &Observed) -> Vec<Step> {
    let mut steps = Vec::new();
    if !seen.image {
        steps.push(Step::EnsureImage);
    }
    if vm.spec.hardware.cd.is_some() && seen.cd.is_none() {
        steps.push(Step::EnsureCd);
    }
    if !seen.roots.contains(&vm.disk_life) {
        steps.push(Step::EnsureRoot);
    }
    steps.extend(missing(vm, seen).map(Step::EnsureDisk));
    steps
}

/// The slots in the record whose disk has yet to be created.
pub(super) fn missing<'a>(vm: &'a Vm, seen: &'a Observed) -> impl Iterator<Item = u8> + 'a {
    let disks = vm.spec.hardware.disks.iter();
    disks.filter(|disk| path_of(disk, seen).is_none() && named(disk, seen).is_none()).map(|disk| disk.slot)
}

/// The path that the definition or the node's records give for a disk of the record.
pub(super) fn named<'a>(disk: &DataDisk, seen: &'a Observed) -> Option<&'a Path> {
    seen.named.data.get(&disk.into()).map(PathBuf::as_path)
}

/// The path of a disk of the record, if it exists here.
pub(super) fn path_of<'a>(disk: &DataDisk, seen: &'a Observed) -> Option<&'a Path> {
    seen.disks.get(&disk.into()).map(PathBuf::as_path)
}

/// True if there are root disks of earlier lives, which are no longer needed.
pub(super) fn has_old_roots(vm: &Vm, seen: &Observed) -> bool {
    seen.roots.range(..vm.disk_life).next().is_some()
}

pub(super) fn preparing(steps: &[Step]) -> VmState {
    if steps.first() == Some(&Step::EnsureImage) { VmState::Fetching } else { VmState::Preparing }
}
