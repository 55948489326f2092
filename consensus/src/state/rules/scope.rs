//! Rules for tokens that are limited to some VMs.
//!
//! Apply checks them before and after every command, so that no command has to implement them. Before a command: VMs
//! outside the scope appear not to exist, and commands that are not about VMs are refused. After it: if the resulting
//! VM is outside the scope or exceeds the limits of the token, the command is undone.

use super::{super::view::View, RuleError, limits, permissions::Permissions, scoped_backups, vms};
use waifud_model::{
    command::{Command, Reply},
    ids::VmId,
    labels::Labels,
    reject::Reject,
    scope::{Scope, Target},
    token::Role,
    vm::Vm,
};

/// Whether the scope of the caller's token allows the command. Returns its VM as it is now, for
/// [`may_result_in`].
pub(in crate::state) fn may_issue(
    view: View<'_>,
    caller: &Permissions,
    command: &Command,
) -> Result<Option<Vm>, RuleError> {
    let Some(scope) = scope_for(caller, command) else { return Ok(None) };
    // Every command needs at least this role. It is checked first, so that the error does not reveal whether a VM
    // outside the scope exists.
    caller.at_least(Role::Operator)?;
    if let Some(limits) = scoped_backups::right_for(caller, command) {
        return scoped_backups::may_issue(view, (scope, limits), command).map(|()| None);
    }
    match command.target() {
        Target::Vm(id) => find(view, scope, id).map(Some),
        Target::NewVm(labels) => {
            inside(scope, labels)?;
            Ok(None)
        }
        Target::Other => Err(Reject::VmsOnly.into()),
    }
}

/// Whether the scope and the limits of the caller's token allow the result of the command. Otherwise apply undoes the
/// command. `before` is what [`may_issue`] returned.
pub(in crate::state) fn may_result_in(
    view: View<'_>,
    caller: &Permissions,
    command: &Command,
    before: Option<&Vm>,
    reply: &Reply,
) -> Result<(), RuleError> {
    let Some(scope) = scope_for(caller, command) else { return Ok(()) };
    if scoped_backups::right_for(caller, command).is_some() {
        return Ok(());
    }
    let vm = match reply {
        Reply::Vm(vm) => vm,
        Reply::Done | Reply::Node(_) | Reply::Template(_) | Reply::CloudDefaults(_) | Reply::NetPeer(_) => {
            return Err(Reject::VmsOnly.into());
        }
    };
    inside(scope, &vm.spec.labels)?;
    let life = caller.limits().and_then(|limits| limits.life);
    life.map_or(Ok(()), |most| super::expiry::within(most, before, vm))?;
    let detached_before = before.map(|before| before.history.detached_size()).unwrap_or_default();
    let detached = vm.history.detached_size().saturating_sub(detached_before);
    let had_replica = before.is_some_and(limits::has_own_replica);
    let extras = limits::Extras { detached, had_replica, has_replica: limits::has_own_replica(vm) };
    limits::allow(view, (scope, caller.limits()), vm.id, before.map(|vm| &vm.spec), &vm.spec, extras)
}

/// The scope that limits a command. A session concerns only the caller's own token, and inherits its scope. The
/// rules for forwards check the scope themselves.
fn scope_for<'a>(caller: &'a Permissions, command: &Command) -> Option<&'a Scope> {
    caller.scope().filter(|_| !matches!(command, Command::Session(_) | Command::Forward(_)))
}

pub(super) fn find(view: View<'_>, scope: &Scope, id: VmId) -> Result<Vm, RuleError> {
    let vm = vms::find(view, id)?;
    if scope.has(&vm.spec.labels) { Ok(vm) } else { Err(Reject::NoSuchVm(id).into()) }
}

pub(super) fn inside(scope: &Scope, labels: &Labels) -> Result<(), Reject> {
    if scope.has(labels) { Ok(()) } else { Err(Reject::OutsideScope { scope: scope.clone() }) }
}
