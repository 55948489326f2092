//! The protection that a VM loses with its labels. Rules and schedules select VMs by label, so a change that looks harmless can
//! open a VM or end its backups. Such a request must confirm that.

use super::vm_change::{find, preview_update};
use crate::{
    app::App,
    caller::Caller,
    problem::Failure,
    request::{conditional::IfMatch, vm_ref::VmRef},
};
use waifud_api::vm_change::{Loss, VmUpdate};
use waifud_control::error::ControlError;
use waifud_model::{labels::Labels, vm::Vm};

pub(crate) async fn refuse_unconfirmed(
    app: &App,
    caller: &Caller,
    name: &VmRef,
    update: &VmUpdate,
    expect: IfMatch,
) -> Result<(), Failure> {
    if update.confirm_losses || update.labels.is_empty() {
        return Ok(());
    }
    // The update itself reports a missing VM, and wrong labels.
    let Ok((vm, _)) = find(app, &caller.scope, name.clone()).await? else { return Ok(()) };
    let Ok(labels) = update.labels.applied(&vm.spec.labels) else { return Ok(()) };
    let losses = all(app, &vm, &labels).await?;
    if losses.is_empty() {
        return Ok(());
    }
    // Nobody should be asked to confirm a change that is then refused.
    preview_update(app, caller, name.clone(), update.clone(), expect).await?;
    let why = Vec::from_iter(losses.into_iter().map(|loss| loss.text)).join("; ");
    Err(ControlError::Field { field: Loss::CONFIRMATION, why }.into())
}

/// What a VM loses if it gets these labels.
pub(super) async fn all(app: &App, vm: &Vm, labels: &Labels) -> Result<Vec<Loss>, Failure> {
    if vm.spec.labels == *labels {
        return Ok(Vec::new());
    }
    let rules = app.consensus.read(|view| view.net_rules()).await?;
    let mut found = super::firewall::lost_rules(&rules, &vm.name, &vm.spec.labels, labels);
    found.extend(of_backups(app, vm, labels).await?);
    Ok(found)
}

pub(super) async fn of_backups(app: &App, vm: &Vm, labels: &Labels) -> Result<Option<Loss>, Failure> {
    if vm.spec.labels == *labels {
        return Ok(None);
    }
    let schedules = app.consensus.read(|view| view.all_schedules()).await?;
    let is_scheduled = |vm: &Vm| !schedules.of_backups(Some(vm)).is_empty();
    let mut after = vm.clone();
    after.spec.labels = labels.clone();
    let text = format!("this leaves {} without a backup schedule, and so without new backups", vm.name);
    Ok((is_scheduled(vm) && !is_scheduled(&after)).then(|| Loss { of: Loss::BACKUPS.to_owned(), text }))
}
