//! Removes everything of a deleted VM. The domain goes last: once the record is gone, only the domain's metadata still says which
//! address the VM had, so an interrupted removal needs it to finish.

use super::{GuestTimeouts, Hold, Observed, Obstacle, Plan, Recent, Step, stop::ask_to_stop};
use waifud_model::{hardware::Firmware, observed::VmState, vm::Vm};

/// For a VM that still has its record. A guest that lives on in a plain domain is shut down in order.
pub(super) fn delete(vm: &Vm, seen: &Observed, recent: &Recent, timeouts: &GuestTimeouts) -> Plan {
    if vm.is_released() {
        if let Some(Obstacle::Unavailable(why)) = &seen.obstacle {
            return Plan::hold(VmState::Deleting, Hold::Storage(why.clone()));
        }
        if let Some(domain) = seen.domain.as_ref().filter(|domain| domain.state.is_active()) {
            return ask_to_stop(vm, domain, recent, timeouts);
        }
    }
    let mut plan = remove(seen, true);
    // Disks in a pool that is away return later, and need the record for an undelete. Those of a damaged tree are still there.
    if !seen.has_volumes() && seen.named != Default::default() {
        plan.steps.insert(usize::from(plan.steps.first() == Some(&Step::ForceStop)), Step::RemoveVolumes);
    }
    let hardware = &vm.spec.hardware;
    let needs_variables = hardware.firmware == Firmware::Uefi
        || hardware.tpm
        || vm.history.replaced.iter().any(|disks| disks.firmware == Firmware::Uefi || disks.tpm);
    let has_variables = needs_variables && !vm.delete_now && seen.domain.is_some();
    if vm.removal.is_some() || !vm.history.detached.is_empty() || has_variables {
        // The node has notes of such a VM even if it has no disks. A released one's domain is gone after the hand-over.
        plan.steps.retain(|step| *step != Step::RemoveVolumes && !(vm.is_released() && *step == Step::Undefine));
        let after_stop = usize::from(plan.steps.first() == Some(&Step::ForceStop));
        plan.steps.splice(after_stop..after_stop, [Step::HandOver, Step::RemoveVolumes]);
    }
    plan
}

pub(super) fn remove(seen: &Observed, confirm: bool) -> Plan {
    let mut steps = Vec::new();
    if seen.domain.as_ref().is_some_and(|domain| domain.state.is_active()) {
        steps.push(Step::ForceStop);
    }
    if seen.has_volumes() {
        steps.push(Step::RemoveVolumes);
    }
    if seen.reserved {
        steps.push(Step::ReleaseAddress);
    }
    if seen.domain.is_some() {
        steps.push(Step::Undefine);
    }
    if confirm {
        steps.push(Step::ConfirmGone);
    }
    Plan::act(VmState::Deleting, steps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::samples;
    use waifud_model::import::Removal;

    #[test]
    fn release_hands_over_before_anything_is_removed() {
        let vm = Vm { removal: Some(Removal::Release { start: true }), ..samples::vm(2) };
        let steps = |seen: &Observed| delete(&vm, seen, &Recent::default(), &GuestTimeouts::default()).steps;
        let mut seen = Observed { roots: [1].into(), reserved: true, ..Observed::default() };
        assert_eq!(steps(&seen), [Step::HandOver, Step::RemoveVolumes, Step::ReleaseAddress, Step::ConfirmGone]);
        seen.obstacle = Some(Obstacle::Unavailable("the files of a move are unknown".to_owned()));
        assert_eq!(steps(&seen), []);
    }
}
