//! Rules for taking over libvirt domains and giving them back, and for disks that leave their VM.

use super::{
    super::view::View,
    RuleError, bad,
    vms::{self, Edit},
};
use waifud_model::{
    change::VmChange,
    command::CreateVm,
    ids::{Generation, VmId},
    import::{Imported, NEEDS_A_POOL, Removal},
    name::DiskName,
    reject::Reject,
    time::Timestamp,
    vm::{Desired, Phase, Vm, VmSpec},
};

/// Refuses what needs all disks of a VM in pools.
pub(super) fn all_in_pools(spec: &VmSpec) -> Result<(), Reject> {
    if spec.hardware.has_user_disks() { bad("pool", NEEDS_A_POOL) } else { Ok(()) }
}

/// Checks a VM that is created by another command than an import. Only one whose deletion is undone may name a domain.
pub(super) fn may_create(view: View<'_>, create: &CreateVm) -> Result<(), RuleError> {
    if create.past.is_some() {
        return domain_is_free(view, create);
    }
    all_in_pools(&create.spec)?;
    match create.spec.hardware.imported {
        Some(_) => Ok(bad("imported", "only an import can name a domain")?),
        None => Ok(()),
    }
}

/// Whether a VM may take over a domain. Returns its record.
pub(in crate::state) fn may_import(view: View<'_>, create: &CreateVm, now: Timestamp) -> Result<Vm, RuleError> {
    if create.spec.hardware.imported.is_none() || create.past.is_some() {
        return Ok(bad("imported", "an import needs a domain, and makes a new VM")?);
    }
    domain_is_free(view, create)?;
    vms::may_add(view, create, now)
}

/// Refuses a second VM on a user's disks. A VM whose disks have all moved into pools has left them behind.
fn domain_is_free(view: View<'_>, create: &CreateVm) -> Result<(), RuleError> {
    fn in_use(spec: &VmSpec) -> Option<&Imported> {
        spec.hardware.imported.as_deref().filter(|_| spec.hardware.has_user_disks())
    }
    let Some(new) = in_use(&create.spec) else { return Ok(()) };
    let others = view.vms_on(create.node)?;
    match others.iter().find(|other| in_use(&other.spec).is_some_and(|old| old.overlaps(new))) {
        Some(other) => Ok(bad("domain", format!("VM {} has this domain or one of its disks", other.name))?),
        None => Ok(()),
    }
}

pub(in crate::state) fn may_release(view: View<'_>, id: VmId, expect: Option<Generation>) -> Result<Edit, RuleError> {
    let before = unprotected(view, id, expect)?;
    let start = before.desired != Desired::Stopped;
    let after = Vm { desired: Desired::Stopped, ..removed(&before, Removal::Release { start }) };
    Ok(Edit { before, after })
}

pub(in crate::state) fn may_delete_with_disks(
    view: View<'_>,
    id: VmId,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let before = unprotected(view, id, expect)?;
    Ok(Edit { after: removed(&before, Removal::WithUserDisks), before })
}

fn unprotected(view: View<'_>, id: VmId, expect: Option<Generation>) -> Result<Vm, RuleError> {
    let vm = vms::find_changeable(view, id, expect)?;
    if vm.moves.current.is_some() {
        return Err(Reject::Migrating(id).into());
    }
    if vm.spec.protected { Err(Reject::Protected(id).into()) } else { Ok(vm) }
}

/// Neither can be undone: afterwards the disks belong to a domain, or are gone.
fn removed(vm: &Vm, removal: Removal) -> Vm {
    Vm { phase: Phase::Deleting, delete_now: true, removal: Some(removal), ..vm.clone() }
}

pub(in crate::state) fn may_detach(
    view: View<'_>,
    id: VmId,
    disk: &DiskName,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let change = VmChange { disks: [(disk.clone(), None)].into(), ..VmChange::default() };
    let mut edit = vms::may_change(view, id, &change, expect)?;
    if let Some(detached) = edit.before.spec.hardware.disk(disk) {
        edit.after.history.detach(detached.clone());
    }
    Ok(edit)
}
