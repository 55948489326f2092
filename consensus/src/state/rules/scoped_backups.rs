//! Rules for a token with a scope that has the right to back up, browse, restore and undelete its VMs.
//!
//! For these commands they take the place of the general rules in [`scope`]. All are checked before the command, so a dry run can
//! refuse a restore before its disks are written.

use super::{super::view::View, RuleError, backups, limits, permissions::Permissions, scope};
use std::collections::BTreeSet;
use waifud_model::{
    backup::{Backup, BackupCommand, RestoreVm, UndoRestore, short_id},
    command::Command,
    digest::Sha256,
    ids::VmId,
    labels::Labels,
    limits::{TokenLimits, Usage},
    reject::Reject,
    scope::Scope,
    size::ByteSize,
    vm::{Vm, VmSpec},
};

/// How many manual backups a VM may have before such a token can make no more. They never expire, and no quota counts them.
const MANUAL_MAX: usize = 10;

type Rights<'a> = (&'a Scope, &'a TokenLimits);

/// The caller's limits, if they have the right and these rules apply to the command.
pub(super) fn right_for<'a>(caller: &'a Permissions, command: &Command) -> Option<&'a TokenLimits> {
    let is_undelete = matches!(command, Command::CreateVm(create) if create.past.is_some());
    caller.limits().filter(|limits| limits.backups && (is_undelete || matches!(command, Command::Backup(_))))
}

pub(super) fn may_issue(view: View<'_>, rights @ (scope, _): Rights<'_>, command: &Command) -> Result<(), RuleError> {
    match command {
        // The VM comes back as it was, with all that others have allowed it.
        Command::CreateVm(create) => {
            scope::inside(scope, &create.spec.labels)?;
            has_room(view, rights, create.id, &create.spec, false)
        }
        Command::Backup(BackupCommand::Read(id) | BackupCommand::Requested(id)) => covered(view, scope, *id).map(drop),
        Command::Backup(BackupCommand::Delete(id)) => {
            if covered(view, scope, *id)?.of.is_some_and(|of| of.by_scope) {
                return Ok(());
            }
            let why = "a token with a scope deletes only the backups that such a token has made, and not those that others have marked as kept";
            Err(Reject::BeyondToken(why.to_owned()).into())
        }
        Command::Backup(BackupCommand::Restore(restore)) => may_restore(view, rights, restore),
        Command::Backup(BackupCommand::UndoRestore(undo)) => may_undo(view, rights, *undo),
        _ => Err(Reject::VmsOnly.into()),
    }
}

/// The backup, if the scope lists it and has the labels that it records. Where the record lacks those, the node that proposes a
/// command must check the ones in the manifest with [`had_labels`].
pub(in crate::state) fn covered(view: View<'_>, scope: &Scope, id: Sha256) -> Result<Backup, RuleError> {
    let backup = backups::find(view, id)?;
    let present = backup.guest().map(|guest| view.vm_of_guest(guest)).transpose()?.flatten();
    if !scope.lists(&backup, present.as_ref()) {
        return Err(backups::missing(id).into());
    }
    backup.labels().map_or(Ok(()), |labels| had_labels(scope, id, labels))?;
    Ok(backup)
}

/// Refuses a backup from a time when its VM was outside the scope. It may have the data of others.
pub(in crate::state) fn had_labels(scope: &Scope, id: Sha256, labels: &Labels) -> Result<(), Reject> {
    if scope.has(labels) {
        return Ok(());
    }
    Err(Reject::BeyondToken(format!("backup {} is from a time when its VM did not have {scope}", short_id(id))))
}

/// Whether a VM has room for another manual backup. Copies of one in several targets count once.
pub(in crate::state) fn may_add(view: View<'_>, vm: &Vm) -> Result<(), RuleError> {
    let all = view.backups_of(Some(vm.guest_id()))?;
    let manual = all.iter().filter(|backup| !(backup.scheduled || backup.deleted || backup.foreign));
    let count = BTreeSet::from_iter(manual.map(|backup| backup.order)).len();
    if count < MANUAL_MAX {
        return Ok(());
    }
    Err(Reject::BeyondToken(format!(
        "{} has {count} manual backups, and a token with a scope makes none beyond {MANUAL_MAX}; delete one first",
        vm.name
    ))
    .into())
}

/// The restored VM may have what the replaced one has, and otherwise what a new one may. Both count towards the quota.
fn may_restore(view: View<'_>, rights @ (scope, limits): Rights<'_>, restore: &RestoreVm) -> Result<(), RuleError> {
    covered(view, scope, restore.backup)?;
    let old = restore.replaces.as_ref().map(|old| scope::find(view, scope, old.vm)).transpose()?;
    let new = backups::may_restore(view, restore, view.log_time()?)?.new;
    scope::inside(scope, &new.spec.labels)?;
    let has_replica = limits::has_own_replica(&new);
    has_room(view, rights, new.id, &new.spec, has_replica)?;
    let extras = limits::Extras { detached: ByteSize::ZERO, had_replica: false, has_replica };
    limits::allow(view, (scope, Some(limits)), new.id, old.as_ref().map(|old| &old.spec), &new.spec, extras)
}

/// Both VMs count towards the quota already. But the replaced one gets back devices, which may have been withdrawn since.
fn may_undo(view: View<'_>, (scope, limits): Rights<'_>, undo: UndoRestore) -> Result<(), RuleError> {
    let restored = scope::find(view, scope, undo.restored)?;
    let replaced = scope::find(view, scope, undo.replaced)?;
    let mut lost = replaced.replacement().into_iter().flat_map(|lost| lost.devices.iter());
    match lost.find(|name| !restored.spec.hardware.devices.contains(*name) && !limits.devices.contains(*name)) {
        Some(name) => {
            Err(Reject::BeyondToken(format!("the token cannot give {name} back to {}", replaced.name)).into())
        }
        None => Ok(()),
    }
}

fn has_room(view: View<'_>, rights: Rights<'_>, id: VmId, spec: &VmSpec, has_replica: bool) -> Result<(), RuleError> {
    limits::fits_quota(view, rights, id, Usage::default(), limits::usage(spec, has_replica), ByteSize::ZERO)
}
