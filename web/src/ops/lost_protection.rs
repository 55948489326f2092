//! The protection that a VM loses by a change. Rules and schedules select VMs by label, and rules do not cover a card in the LAN.
//! So a change that looks harmless can open a VM, or end its backups or its replica. Such a request must confirm that.

use super::vm_change::{find, preview_update};
use crate::{
    app::App,
    caller::Caller,
    problem::Failure,
    request::{conditional::IfMatch, vm_ref::VmRef},
};
use waifud_api::vm_change::{Loss, VmUpdate};
use waifud_control::error::ControlError;
use waifud_model::{labels::Labels, safety::Wanted, vm::Vm};

pub(crate) async fn refuse_unconfirmed(
    app: &App,
    caller: &Caller,
    name: &VmRef,
    update: &VmUpdate,
    expect: IfMatch,
) -> Result<(), Failure> {
    if update.confirm_losses || (update.labels.is_empty() && !is_in_lan(update)) {
        return Ok(());
    }
    // The update itself reports a missing VM, and wrong labels.
    let Ok((vm, _)) = find(app, &caller.scope, name.clone()).await? else { return Ok(()) };
    let Ok(labels) = update.labels.applied(&vm.spec.labels) else { return Ok(()) };
    let losses = all(app, &vm, &labels, is_in_lan(update)).await?;
    if losses.is_empty() {
        return Ok(());
    }
    // A change that is refused in any case needs no question.
    preview_update(app, caller, name.clone(), update.clone(), expect).await?;
    let why = Vec::from_iter(losses.into_iter().map(|loss| loss.text)).join("; ");
    Err(ControlError::Field { field: Loss::CONFIRMATION, why }.into())
}

pub(super) fn is_in_lan(update: &VmUpdate) -> bool {
    update.bridges.as_ref().is_some_and(|bridges| !bridges.is_empty())
}

/// What a VM loses if it gets these labels, and has a card in the LAN or not.
pub(super) async fn all(app: &App, vm: &Vm, labels: &Labels, is_in_lan: bool) -> Result<Vec<Loss>, Failure> {
    let mut found = super::firewall::losses(app, &vm.name, &vm.spec, labels, is_in_lan).await?;
    if vm.spec.labels != *labels {
        let mut after = vm.clone();
        after.spec.labels = labels.clone();
        found.extend(of_backups(app, vm, &after).await?);
        found.extend(of_replica(app, vm, &after).await?);
    }
    Ok(found)
}

async fn of_replica(app: &App, vm: &Vm, after: &Vm) -> Result<Option<Loss>, Failure> {
    let rules = app.consensus.read(|view| view.settings()).await?.safety_rules;
    let wants_one = |vm: &Vm| Wanted::of(vm, &rules, &Default::default()).replica.is_some();
    let text = format!("this leaves {} without a safety rule for its replica, which is then deleted in a day", vm.name);
    let is_lost = vm.moves.replica.is_some() && wants_one(vm) && !wants_one(after);
    Ok(is_lost.then(|| Loss { of: Loss::REPLICA.to_owned(), text }))
}

async fn of_backups(app: &App, vm: &Vm, after: &Vm) -> Result<Option<Loss>, Failure> {
    let schedules = app.consensus.read(|view| view.all_schedules()).await?;
    let is_scheduled = |vm: &Vm| !schedules.of_backups(Some(vm)).is_empty();
    let text = format!("this leaves {} without a backup schedule, and so without new backups", vm.name);
    Ok((is_scheduled(vm) && !is_scheduled(after)).then(|| Loss { of: Loss::BACKUPS.to_owned(), text }))
}
