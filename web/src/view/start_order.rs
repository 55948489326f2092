//! Hides the VMs outside a token's scope that an administrator has put into the start order of one inside it.

use crate::{app::App, problem::Failure};
use waifud_api::vm::Vm;
use waifud_model::{
    name::{Names, VmName},
    scope::Scope,
};

/// Those of the names that belong to VMs outside the scope.
pub(crate) async fn hidden(app: &App, scope: &Scope, names: &Names<VmName>) -> Result<Names<VmName>, Failure> {
    if scope.is_whole() || names.is_empty() {
        return Ok(Names::default());
    }
    let names = names.clone();
    let read = app.consensus.read(move |view| names.iter().map(|name| view.vm_by_name(name)).collect());
    let vms: Vec<_> = read.await?;
    Ok(vms.into_iter().flatten().filter(|vm| !scope.has(&vm.spec.labels)).map(|vm| vm.name).collect())
}

pub(crate) async fn limit_to_scope(app: &App, scope: &Scope, mut vm: Vm) -> Result<Vm, Failure> {
    let hidden = hidden(app, scope, &vm.start_after).await?;
    leave_out(&mut vm, &hidden);
    Ok(vm)
}

pub(super) fn leave_out(vm: &mut Vm, hidden: &Names<VmName>) {
    for name in vm.start_after.intersection(hidden) {
        // The owner says what the VM waits for.
        vm.status.held.take_if(|text| text.contains(name.as_str()));
    }
    vm.start_after = vm.start_after.difference(hidden).cloned().collect();
}
