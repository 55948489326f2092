//! Rules for moving VMs to other nodes.

use super::{super::view::View, RuleError, bad, nodes, specification, vms};
use waifud_model::{
    ids::{Generation, TaskId, VmId},
    migration::{Migration, MigrationPhase, Mode},
    reject::Reject,
    vm::Vm,
};

/// The longest stored reason, in bytes.
const REASON_MAX: usize = 1 << 10;

pub(in crate::state) fn cut(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_MAX)]
}

/// Whether a VM may begin any move.
pub(in crate::state) fn may_leave(view: View<'_>, id: VmId, expect: Option<Generation>) -> Result<Vm, RuleError> {
    let vm = vms::find_changeable(view, id, expect)?;
    if vm.moves.current.is_some() {
        return Err(Reject::Migrating(id).into());
    }
    super::ahead::none(view, &vm).map(|()| vm)
}

/// Whether a VM may begin this move.
pub(in crate::state) fn may_begin(
    view: View<'_>,
    id: VmId,
    migration: &Migration,
    expect: Option<Generation>,
) -> Result<Vm, RuleError> {
    let vm = may_leave(view, id, expect)?;
    let target = nodes::find(view, migration.to)?;
    if target.id == vm.node {
        bad("to", format!("{} is on {} already", vm.name, target.name))?;
    }
    if target.cordoned {
        return Err(Reject::Cordoned(target.id).into());
    }
    if migration.phase != MigrationPhase::Copying || migration.pool.as_ref().is_some_and(|pool| pool.is_outside()) {
        bad("migration", "it begins with copying, into a pool")?;
    }
    if vm.has_replica_on(target.id) && (migration.without_snapshots || migration.applied(&vm.spec) != vm.spec) {
        let why = format!(
            "{} has its replica, with the same pools and snapshots; move it without these options",
            target.name
        );
        bad("to", why)?;
    }
    if vm.moves.next_replica.as_ref().is_some_and(|next| next.node == target.id) {
        bad("to", format!("{} is getting its replica; move it there when that is complete", target.name))?;
    }
    specification::fits(view, &target, id, &migration.applied(&vm.spec), vm.desired, None)?;
    Ok(vm)
}

/// A VM and its move, if that has this id.
pub(in crate::state) fn find(view: View<'_>, vm: VmId, id: TaskId) -> Result<(Vm, Migration), RuleError> {
    let vm = vms::find(view, vm)?;
    let current = vm.moves.current.as_deref().filter(|current| current.id == id).cloned();
    let current = current.ok_or(Reject::MigrationChanged(vm.id))?;
    Ok((vm, current))
}

/// Whether one phase may replace another. A guest that has left its source moves on even if a user has cancelled.
pub(in crate::state) fn may_advance(
    view: View<'_>,
    (vm, current): (&Vm, &Migration),
    from: MigrationPhase,
    to: MigrationPhase,
) -> Result<(), RuleError> {
    let follows = match (current.mode, from, to) {
        (.., MigrationPhase::Undone) | (Mode::Restart, MigrationPhase::Copying, MigrationPhase::Stopping) => true,
        (Mode::Live, _, MigrationPhase::Switched)
        | (Mode::Stopped, MigrationPhase::Copying, MigrationPhase::Switched)
        | (Mode::Restart, MigrationPhase::Stopping, MigrationPhase::Switched) => view.has_node(current.to)?,
        _ => false,
    };
    if follows && current.phase == from { Ok(()) } else { Err(Reject::MigrationChanged(vm.id).into()) }
}
