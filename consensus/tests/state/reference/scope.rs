//! The reference model's rules for tokens that are limited to some VMs.

use super::{Reference, Who};
use std::collections::BTreeMap;
use waifud_model::{
    command::{Actor, Command, Reply},
    ids::VmId,
    labels::Labels,
    limits::{Excess, Quantity},
    reject::Reject,
    scope::Scope,
    token::Role,
    vm::Vm,
};

/// The actor's scope, if there is one.
fn of(who: &Who) -> Option<&Scope> {
    match who {
        Who::Person(_, scope) if !scope.labels().is_empty() => Some(scope),
        _ => None,
    }
}

fn has(scope: &Scope, labels: &Labels) -> bool {
    scope.labels().iter().all(|pair| labels.iter().any(|other| other == pair))
}

impl Reference {
    /// The VMs that the actor may neither see nor change.
    pub(crate) fn outside(&self, actor: &Actor) -> Vec<Vm> {
        let Actor::Token(id) = actor else { return Vec::new() };
        let Some(token) = self.state.api_tokens.get(id) else { return Vec::new() };
        self.state.vms.values().filter(|vm| !has(&token.scope, &vm.spec.labels)).cloned().collect()
    }

    /// The quota of CPUs, the only limit in these logs. `earlier` are the VMs before the command.
    pub(super) fn quota(&self, actor: &Actor, earlier: &BTreeMap<VmId, Vm>) -> Result<(), Reject> {
        let Actor::Token(id) = actor else { return Ok(()) };
        let Some(token) = self.state.api_tokens.get(id) else { return Ok(()) };
        let Some(limit) = token.limits.as_ref().and_then(|limits| limits.quota.cpus) else { return Ok(()) };
        let cpus = |vms: &BTreeMap<VmId, Vm>| -> u64 {
            vms.values().filter(|vm| has(&token.scope, &vm.spec.labels)).map(|vm| u64::from(vm.spec.cpus)).sum()
        };
        let (used, after) = (cpus(earlier), cpus(&self.state.vms));
        if after > used && after > limit {
            let excess = Excess { quantity: Quantity::Cpus, limit, used, wanted: after - used };
            return Err(Reject::OverQuota { scope: token.scope.clone(), excess });
        }
        Ok(())
    }

    pub(super) fn before(&self, who: &Who, command: &Command) -> Result<(), Reject> {
        let Some(scope) = of(who) else { return Ok(()) };
        if matches!(who, Who::Person(Role::Viewer, _)) {
            return Err(Reject::NotAllowed { needed: Role::Operator });
        }
        let known = |id: &VmId| match self.state.vms.get(id) {
            Some(vm) if has(scope, &vm.spec.labels) => Ok(()),
            _ => Err(Reject::NoSuchVm(*id)),
        };
        match command {
            Command::CreateVm(create) if has(scope, &create.spec.labels) => Ok(()),
            Command::CreateVm(_) => Err(Reject::OutsideScope { scope: scope.clone() }),
            Command::SetPower { vm, .. }
            | Command::RebootVm { vm, .. }
            | Command::ChangeVm { vm, .. }
            | Command::RenameVm { vm, .. }
            | Command::ReinitVm { vm, .. }
            | Command::DeleteVm { vm, .. }
            | Command::ConfirmVmGone { vm }
            | Command::OpenConsole { vm, .. } => known(vm),
            Command::SetCloudInit(set) => known(&set.vm),
            Command::Storage(command) => known(&command.vm().ok_or(Reject::VmsOnly)?),
            _ => Err(Reject::VmsOnly),
        }
    }
}

/// The resulting VM must have the scope's labels.
pub(super) fn after(who: &Who, reply: &Reply) -> Result<(), Reject> {
    match (of(who), reply) {
        (Some(scope), Reply::Vm(vm)) if !has(scope, &vm.spec.labels) => {
            Err(Reject::OutsideScope { scope: scope.clone() })
        }
        _ => Ok(()),
    }
}
