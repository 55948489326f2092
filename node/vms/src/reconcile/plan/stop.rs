//! Plans for guests that have to be off, permanently or only for a restart.

use super::{
    GuestTimeouts, Hold, Observed, Plan, Recent, Step,
    prepare::{has_old_roots, lost, missing, prepare, preparing, unwanted_disks},
};
use waifud_hypervisor::{Domain, DomainState, PauseReason};
use waifud_model::{observed::VmState, vm::Vm};

pub(super) fn keep_stopped(vm: &Vm, seen: &Observed, recent: &Recent, timeouts: &GuestTimeouts) -> Plan {
    match &seen.domain {
        Some(domain) if domain.state.is_active() => ask_to_stop(vm, domain, recent, timeouts),
        domain => {
            let complete = seen.image && seen.reserved && (vm.spec.hardware.cd.is_none() || seen.cd.is_some());
            let is_current = domain.as_ref().is_some_and(|d| d.defined == Some(vm.generation) && !d.edited);
            let has_disks = seen.roots.contains(&vm.disk_life)
                && lost(vm, seen).is_none()
                && missing(vm, seen).next().is_none()
                && unwanted_disks(vm, seen).next().is_none();
            if complete && is_current && has_disks {
                // The old root disk goes only after the definition names the new one.
                return Plan::act(VmState::Stopped, old_roots(vm, seen));
            }
            match prepare(vm, seen) {
                Err(hold) => Plan::hold(VmState::Failed, hold),
                Ok(steps) => Plan::act(if domain.is_some() { VmState::Stopped } else { preparing(&steps) }, steps),
            }
        }
    }
}

pub(super) fn old_roots(vm: &Vm, seen: &Observed) -> Vec<Step> {
    has_old_roots(vm, seen).then_some(Step::RemoveOldRoots).into_iter().collect()
}

/// Asks a running guest to shut down. If it has a grace period, forces it off after that, even if it could not be asked.
pub(super) fn ask_to_stop(vm: &Vm, domain: &Domain, recent: &Recent, timeouts: &GuestTimeouts) -> Plan {
    let begun = recent.stopping.max(recent.asked.map(|(first, _)| first)).unwrap_or_default();
    let left = timeouts.grace_of(vm, domain).map(|grace| grace.saturating_sub(begun));
    // A guest that is still starting has not run, so it has nothing to lose.
    if left.is_some_and(|left| left.is_zero()) || domain.state == DomainState::Paused(PauseReason::Starting) {
        return Plan::act(VmState::Stopping, vec![Step::ForceStop]);
    }
    let waits = if left.is_none() && begun >= timeouts.grace { Hold::StillOn } else { Hold::Asked };
    let left = left.unwrap_or(timeouts.ask_again);
    match (domain.state, recent.asked) {
        (DomainState::ShuttingDown, _) => Plan::hold(VmState::Stopping, waits(left)),
        (DomainState::Paused(PauseReason::Busy), _) => Plan::hold(VmState::Stopping, Hold::Job(left)),
        (_, Some((_, last))) if last < timeouts.ask_again => {
            Plan::hold(VmState::Stopping, waits((timeouts.ask_again - last).min(left)))
        }
        // libvirt refuses the request while the guest is paused.
        (DomainState::Paused(_), _) => Plan::act(VmState::Stopping, vec![Step::Resume, Step::Shutdown]),
        _ => Plan::act(VmState::Stopping, vec![Step::Shutdown]),
    }
}
