//! Rules for backups, their targets, and restored VMs.

use super::{super::view::View, RuleError, bad, imports, nodes, restores, vms};
use std::net::Ipv4Addr;
use waifud_model::{
    backup::{self, Backup, BackupSchedule, RestoreVm, Target},
    command::CreateVm,
    digest::Sha256,
    hardware::CardMacs,
    ids::NodeId,
    labels::Labels,
    level,
    name::TargetName,
    reject::Reject,
    storage::Identity,
    time::Timestamp,
    vm::{Desired, Mac, Vm},
};

pub(in crate::state) fn find_target(view: View<'_>, name: &TargetName) -> Result<Target, RuleError> {
    Ok(view.backup_target(name)?.map_or_else(|| bad("target", format!("there is no backup target {name}")), Ok)?)
}

/// Refuses a target that is read-only.
pub(in crate::state) fn may_write(view: View<'_>, name: &TargetName) -> Result<(), RuleError> {
    if find_target(view, name)?.read_only {
        bad("target", format!("the target {name} is read-only"))?;
    }
    Ok(())
}

pub(in crate::state) fn may_schedule(view: View<'_>, schedule: &BackupSchedule) -> Result<(), RuleError> {
    may_write(view, &schedule.target)?;
    if schedule.boot_test.is_some() && schedule.vms.is_none() {
        bad("boot_test", "the cluster's state has no guest to boot")?;
    }
    match &schedule.copy_to {
        Some(to) if *to == schedule.target => Ok(bad("copy_to", format!("the backups are in {to} already"))?),
        Some(to) => may_write(view, to),
        None => Ok(()),
    }
}

pub(in crate::state) fn find(view: View<'_>, id: Sha256) -> Result<Backup, RuleError> {
    Ok(view.backup(id)?.ok_or_else(|| missing(id))?)
}

pub(super) fn missing(id: Sha256) -> Reject {
    Reject::BadSpec { field: "backup".to_owned(), why: format!("there is no backup {}", backup::short_id(id)) }
}

/// Whether the name may stand for this repository. Returns the target if it exists.
pub(in crate::state) fn may_set_target(
    view: View<'_>,
    name: &TargetName,
    repository: &str,
) -> Result<Option<Target>, RuleError> {
    let conflicts = |other: &Target| (other.name == *name) != (other.repository == repository);
    match view.backup_targets()?.into_iter().find(conflicts) {
        Some(other) if other.name == *name => Ok(bad("name", format!("target {name} is another repository"))?),
        Some(other) => Ok(bad("location", format!("this repository is the target {} already", other.name))?),
        None => Ok(view.backup_target(name)?),
    }
}

/// Whether a node may prune a target now.
pub(in crate::state) fn may_claim(
    view: View<'_>,
    name: &TargetName,
    replaces: Option<NodeId>,
) -> Result<Target, RuleError> {
    let target = find_target(view, name)?;
    if target.pruning.claim != replaces {
        return Ok(bad("target", format!("another node prunes {name}"))?);
    }
    Ok(target)
}

/// Whether a retention rule may delete a backup. Its node may have decided before a newer one was found damaged.
/// Returns the backup and its [heir](backup::heir).
pub(in crate::state) fn may_expire(view: View<'_>, id: Sha256) -> Result<(Backup, Option<Backup>), RuleError> {
    let expiring = find(view, id)?;
    let all = view.backups_of(expiring.guest())?;
    let newest = backup::newest(all.iter().filter(|other| other.target == expiring.target));
    if !expiring.scheduled || newest.is_none_or(|newest| newest.order <= expiring.order) {
        return Ok(bad("backup", "only a scheduled backup with a newer complete one can expire")?);
    }
    let heir = backup::heir(&all, &expiring);
    Ok((expiring, heir))
}

/// A restored VM, and the one that it replaces.
#[derive(Debug)]
pub(in crate::state) struct Restoration {
    pub(in crate::state) new: Vm,
    pub(in crate::state) old: Option<vms::Edit>,
}

/// Whether a VM may be restored.
///
/// If the replaced VM has the guest's identity, the two exchange theirs. So the replaced one is like a copy if it is
/// ever started. The restored one also gets its address.
pub(in crate::state) fn may_restore(
    view: View<'_>,
    RestoreVm { backup, create, replaces }: &RestoreVm,
    now: Timestamp,
) -> Result<Restoration, RuleError> {
    let Some(replaces) = replaces else {
        return Ok(Restoration { new: vms::may_create(view, create, now)?, old: None });
    };
    let before = vms::find_changeable(view, replaces.vm, None)?;
    if before.name != create.name {
        return Ok(bad("name", format!("the VM to replace is now called {}", before.name))?);
    }
    if view.backup(*backup)?.is_some_and(|of| of.guest() != Some(before.guest_id())) {
        return Ok(bad("backup", format!("it is of another VM than the present {}", before.name))?);
    }
    // The checks for a new VM must not see what the replaced one gives up. They check its new name instead.
    let mut probe = CreateVm { name: replaces.name.clone(), ..create.clone() };
    let mut after = Vm { name: replaces.name.clone(), desired: Desired::Stopped, grace: Some(0), ..before.clone() };
    let is_fifth = view.level()? >= level::FIFTH;
    if is_fifth {
        restores::set_aside(view, &mut after, create.id)?;
    } else {
        after.spec.labels = Labels::default();
    }
    after.spec.spread.clear();
    if create.spec.hardware.macs.chosen().all(|mac| before.spec.hardware.macs.chosen().any(|old| old == mac)) {
        probe.spec.hardware.macs = CardMacs::default();
    }
    if !create.spec.hardware.macs.is_empty() {
        after.spec.hardware.macs = CardMacs::default();
    }
    // The restored VM takes over the devices.
    let (wanted, held) = (&create.spec.hardware.devices, &before.spec.hardware.devices);
    if create.node == before.node {
        probe.spec.hardware.devices = wanted.difference(held).cloned().collect();
    }
    after.spec.hardware.devices = held.difference(wanted).cloned().collect();
    imports::may_create(view, &probe)?;
    let mut new = Vm { name: create.name.clone(), spec: create.spec.clone(), ..vms::may_add(view, &probe, now)? };
    // They may have changed while the disks were written.
    if before.spec.protected && !new.spec.protected {
        return Err(Reject::Protected(before.id).into());
    }
    new.spec.labels = before.spec.labels.clone();
    if !before.spec.outside.is_all() {
        new.spec.also_reaches = before.spec.also_reaches.clone();
    }
    if new.spec.outside < before.spec.outside {
        bad("outside", "the VM to replace has changed meanwhile; restore it again")?;
    }
    if is_fifth {
        restores::inherit_protection(view, &before, &mut new, replaces.replica.as_ref())?;
    }
    let wanted = create.past.as_ref().and_then(|past| past.history.identity);
    if let Some(identity) = wanted.filter(|identity| identity.mac == before.mac) {
        let mut spare = new.ip;
        if new.node != before.node {
            spare = address_on(view, before.node, &probe)?.unwrap_or(spare);
        }
        (new.ip, after.ip) = (before.ip, spare);
        after.mac = Mac::of(spare);
        new.mac = identity.mac;
        new.history.identity = wanted;
    }
    if after.mac != before.mac || new.guest_id() == before.guest_id() {
        let id = if new.guest_id() == before.guest_id() { new.id } else { before.guest_id() };
        after.history.identity = Some(Identity { id, mac: after.mac });
    }
    vms::unshare_guest(view, &mut new, Some(before.id))?;
    Ok(Restoration { new, old: Some(vms::Edit { before, after }) })
}

/// The next free address of a node's subnet, if there is one.
fn address_on(view: View<'_>, node: NodeId, create: &CreateVm) -> Result<Option<Ipv4Addr>, RuleError> {
    match vms::free_address(view, &nodes::find(view, node)?, &CreateVm { past: None, ..create.clone() }) {
        Err(RuleError::Reject(Reject::NoAddress(_))) => Ok(None),
        found => found.map(Some),
    }
}
