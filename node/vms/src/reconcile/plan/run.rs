//! Plans for guests that have to be on: running or paused.

use super::{
    Adjust, GuestTimeouts, Hold, Observed, Plan, Recent, Step,
    differences::{Remedy, remedy},
    needs_restart,
    prepare::{bring_up, lost, missing, needed_again, unwanted_disks},
    stop::{ask_to_stop, old_roots},
    word,
};
use std::time::Duration;
use waifud_hypervisor::{Domain, DomainState, OffReason, PauseReason};
use waifud_model::{
    observed::VmState,
    vm::{Desired, RestartPolicy, Vm},
};

pub(super) fn keep_running(vm: &Vm, seen: &Observed, recent: &Recent, timeouts: &GuestTimeouts) -> Plan {
    let Some(domain) = &seen.domain else { return bring_up(vm, seen) };
    match domain.state {
        DomainState::Off(reason) => keep_off_or_start(vm, seen, domain, reason, recent),
        DomainState::Paused(PauseReason::Starting) => Plan::hold(VmState::Preparing, Hold::Starting),
        // A running guest still has its lost disk open: stopping it would lose that data too.
        state if needs_restart(vm, domain) => match lost(vm, seen) {
            Some(hold) => Plan::hold(word(state), hold),
            None => match needed_again(vm, seen) {
                // A guest that is already shutting down has to be off before anything is fetched for it.
                steps if !steps.is_empty() && recent.asked.is_none() => Plan::act(word(state), steps),
                _ => stop_for_restart(vm, domain, recent, timeouts),
            },
        },
        state => {
            // A guest that was asked to shut down for an earlier generation may still do so. If it were already recorded as
            // satisfying this one, that would look like a shutdown from inside.
            if let Some((_, last)) = recent.asked
                && domain.started != Some(vm.generation)
                && last < timeouts.grace
            {
                return Plan::hold(VmState::Stopping, Hold::Asked(timeouts.grace - last));
            }
            keep_on(vm, seen, domain, state, recent, timeouts)
        }
    }
}

fn keep_off_or_start(vm: &Vm, seen: &Observed, domain: &Domain, reason: OffReason, recent: &Recent) -> Plan {
    // A guest that was started before a local override of its power state does not satisfy that override.
    let since_override = recent.overridden_at.is_none_or(|at| domain.since.is_some_and(|since| since >= at));
    let served = domain.started == Some(vm.generation) && since_override && !needs_restart(vm, domain);
    let report = |step| {
        if recent.reported_stopped == Some(vm.generation) {
            Plan::hold(VmState::Stopped, Hold::Reported)
        } else {
            Plan::act(VmState::Stopped, vec![step])
        }
    };
    match reason {
        OffReason::Migrated => Plan::hold(VmState::Failed, Hold::MovedAway),
        _ if !served => bring_up(vm, seen),
        OffReason::ShutDown if vm.spec.restart != RestartPolicy::Always => report(Step::ReportShutDown),
        OffReason::ShutDown | OffReason::Crashed | OffReason::Destroyed | OffReason::Failed => {
            if vm.spec.restart == RestartPolicy::Never {
                Plan::rest(VmState::Crashed)
            } else if recent.restart_in > Duration::ZERO {
                Plan::hold(VmState::Crashed, Hold::Restart(recent.restart_in))
            } else {
                bring_up(vm, seen)
            }
        }
        // The reason is unknown: most often the host was off.
        OffReason::Unknown if !vm.spec.autostart => report(Step::ReportNotStarted),
        OffReason::Unknown | OffReason::Saved => bring_up(vm, seen),
    }
}

/// Stops a guest to start it again. One that gets a new root disk is forced off, because the old disk is given up, unless
/// it has data disks, which are kept.
fn stop_for_restart(vm: &Vm, domain: &Domain, recent: &Recent, timeouts: &GuestTimeouts) -> Plan {
    let is_recreated = domain.booted.disk_life < vm.disk_life;
    if is_recreated && vm.spec.hardware.disks.is_empty() {
        Plan::act(VmState::Stopping, vec![Step::ForceStop])
    } else {
        ask_to_stop(vm, domain, recent, timeouts)
    }
}

/// A guest that stays on: differences are applied while it runs, or wait for its next start.
fn keep_on(
    vm: &Vm,
    seen: &Observed,
    domain: &Domain,
    state: DomainState,
    recent: &Recent,
    timeouts: &GuestTimeouts,
) -> Plan {
    let live = if state != DomainState::ShuttingDown { domain.live.as_ref() } else { None };
    let mut steps = Vec::new();
    if !seen.reserved {
        steps.push(Step::ReserveAddress);
    }
    // Disks are removed only if the guest is known not to have them open.
    let is_free = |path| live.is_some_and(|live| live.disks.iter().all(|disk| disk.path != path));
    let free = unwanted_disks(vm, seen).filter(|(_, path)| is_free(*path));
    steps.extend(free.map(|(disk, _)| Step::RemoveDisk(disk.clone())));
    steps.extend(missing(vm, seen).map(Step::EnsureDisk));
    if vm.spec.hardware.cd.is_some() && seen.cd.is_none() {
        steps.push(Step::EnsureCd);
    }
    let lost = lost(vm, seen);
    // A new definition could not name a lost disk, and the old one still records that the disk existed.
    if lost.is_none() && (domain.defined != Some(vm.generation) || domain.edited) {
        steps.push(Step::DefineDomain);
    }
    let Remedy { adjust, pending, look_again } =
        live.map(|live| remedy(vm, seen, live, recent, timeouts)).unwrap_or_default();
    // These can fail for long because of the host, which must not hold the other steps up.
    let is_late = |adjust: &Adjust| matches!(adjust, Adjust::MoveCard(_) | Adjust::AttachUsb(_) | Adjust::NetRate(_));
    let (late, early): (Vec<_>, Vec<_>) = adjust.into_iter().partition(is_late);
    steps.extend(early.into_iter().map(Step::Adjust));
    let mut hold = lost.or(seen.devices.watch()).or(look_again.map(Hold::Adjusting));
    match (state, vm.desired) {
        (DomainState::Running, Desired::Paused) => steps.push(Step::Suspend),
        (DomainState::Paused(PauseReason::Asked), Desired::Running) => steps.push(Step::Resume),
        (DomainState::Paused(PauseReason::Busy), Desired::Running) => hold = Some(Hold::Busy),
        (DomainState::Paused(PauseReason::DiskError), Desired::Running) => match recent.resumed {
            // A resume has not helped, so it was no full disk.
            Some(_) if seen.has_dropped_locks => {
                return Plan::act(VmState::Stopping, vec![Step::ReportLostLocks, Step::ForceStop]);
            }
            Some(ago) if ago < timeouts.resume_again => hold = Some(Hold::DiskError(timeouts.resume_again - ago)),
            _ => steps.push(Step::Resume),
        },
        _ => {}
    }
    if domain.started != Some(vm.generation) {
        steps.push(Step::Start);
    }
    steps.extend(old_roots(vm, seen).into_iter().chain(late.into_iter().map(Step::Adjust)));
    Plan { hold: if steps.is_empty() { hold } else { None }, steps, state: word(state), pending }
}
