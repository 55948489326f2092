//! Takes from a plan what the state of the VM's storage does not allow. A VM can always be forced off.

use super::{Hold, Observed, Plan, Step, word};
use waifud_hypervisor::DomainState;
use waifud_model::observed::VmState;

/// Why a guest must not be started or resumed, as text for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Its disks cannot be found, or it is unknown which files the guest uses.
    Unavailable(String),
    /// A pool is nearly full, so a running guest is paused.
    Full(String),
    /// The domain that it takes over still has its disks, or another node may have taken the VM over.
    Waiting(String),
}

pub(super) fn restrict(mut plan: Plan, seen: &Observed, must_be_off: bool, may_force: bool) -> Plan {
    let state = seen.domain.as_ref().map(|domain| domain.state).filter(|state| state.is_active());
    let why = match (&seen.obstacle, state) {
        (None, _) => return plan,
        (Some(Obstacle::Waiting(why)), _) => return Plan::hold(VmState::Preparing, Hold::Waiting(why.clone())),
        // Only a guest that is off can lose its disks to make room.
        (Some(Obstacle::Full(_)), _) if must_be_off || plan.state == VmState::Stopping => return plan,
        (Some(Obstacle::Full(_)), Some(DomainState::Running)) => {
            return Plan::act(VmState::Running, vec![Step::Suspend]);
        }
        (Some(Obstacle::Full(_)), None) if !plan.steps.contains(&Step::Start) => return plan,
        (Some(Obstacle::Full(why)), _) => {
            plan.steps.retain(|step| state.is_some() && *step != Step::Resume);
            why
        }
        // It would have to be resumed to shut down.
        (Some(Obstacle::Unavailable(why)), Some(DomainState::Paused(_))) if must_be_off => {
            if may_force || plan.steps == [Step::ForceStop] {
                return Plan::act(VmState::Stopping, vec![Step::ForceStop]);
            }
            return Plan::hold(VmState::Stopping, Hold::Storage(why.clone()));
        }
        (Some(Obstacle::Unavailable(_)), Some(_)) if must_be_off => return plan,
        (Some(Obstacle::Unavailable(why)), _) => {
            plan.steps.retain(|step| matches!(step, Step::Suspend | Step::ReportShutDown | Step::ReportNotStarted));
            why
        }
    };
    let off = if must_be_off { VmState::Stopped } else { VmState::Failed };
    if plan.steps.is_empty() { Plan::hold(state.map_or(off, word), Hold::Storage(why.clone())) } else { plan }
}
