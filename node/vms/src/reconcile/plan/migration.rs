//! Plans for a VM that is moving to another node: what its source may still do with the guest, and the next step of the
//! move itself.

use super::{Hold, Observed, Plan, Step, word};
use std::time::Duration;
use waifud_hypervisor::{DomainState, OffReason};
use waifud_model::{
    migration::{Migration, MigrationPhase, Mode},
    observed::VmState,
    vm::{Desired, Vm},
};

/// The guest can be stopped, paused and resumed, which ends a live move. It is not started, and its disks do not change.
pub(super) fn restrict(mut plan: Plan, vm: &Vm, seen: &Observed) -> Plan {
    let Some(migration) = &vm.moves.current else { return plan };
    let state = seen.domain.as_ref().map(|domain| domain.state);
    if state == Some(DomainState::Off(OffReason::Migrated)) {
        return Plan::hold(VmState::Paused, Hold::Switching(migration.to_name.clone()));
    }
    plan.steps.retain(|step| {
        matches!(step, Step::Shutdown | Step::ForceStop | Step::Suspend | Step::Resume | Step::ReportShutDown)
    });
    if !state.is_some_and(DomainState::is_active) {
        plan.state = state.map_or(VmState::Stopped, word);
        plan.hold = (vm.desired != Desired::Stopped).then(|| Hold::Moving(migration.to_name.clone()));
    }
    plan.hold.take_if(|hold| *hold == Hold::Busy);
    plan
}

/// How long a guest may take to shut down before its move is undone: as long as `waifuctl stop` waits.
const STOPS_WITHIN: Duration = Duration::from_mins(5);

/// What the source has done for a move since its daemon started.
#[derive(Debug, Clone, Default)]
pub struct MoveAttempt {
    /// An earlier daemon had begun.
    pub is_interrupted: bool,
    /// The guest was sent, even if libvirt has forgotten that.
    pub has_left: bool,
    /// The phase whose copy is complete.
    pub copied: Option<MigrationPhase>,
    pub failure: Option<String>,
    pub target: TargetGuest,
    /// How long ago the guest was asked to shut down.
    pub stopping_for: Duration,
}

/// What the target has just said about the guest that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TargetGuest {
    #[default]
    NotAsked,
    Silent,
    Waits,
    Lost,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveStep {
    /// Copy what the mode and the phase ask for.
    Copy,
    AskTarget,
    /// For the guest to shut down, or for the target to answer.
    Wait,
    Advance(MigrationPhase),
    Undo(String),
}

/// The next step of the source, whose guest is in this state.
pub fn plan_move(migration: &Migration, state: Option<DomainState>, attempt: &MoveAttempt) -> MoveStep {
    let undo = |why: &str| MoveStep::Undo(why.to_owned());
    let is_on = state.is_some_and(DomainState::is_active);
    let is_cancelled = migration.phase == MigrationPhase::Cancelling;
    // A guest that is off for another reason may have run on after the target got its memory.
    let is_sent = state == Some(DomainState::Off(OffReason::Migrated)) || attempt.target == TargetGuest::Waits;
    if migration.mode == Mode::Live && !is_on && (attempt.has_left || is_sent) {
        return match attempt.target {
            TargetGuest::NotAsked => MoveStep::AskTarget,
            TargetGuest::Waits => MoveStep::Advance(MigrationPhase::Switched),
            TargetGuest::Silent if !is_cancelled => MoveStep::Wait,
            TargetGuest::Silent | TargetGuest::Lost => {
                undo("the target has lost the guest, which starts again from its disks")
            }
        };
    }
    let is_copied = attempt.copied == Some(migration.phase);
    match (migration.mode, migration.phase, &attempt.failure) {
        _ if is_cancelled => undo("it was cancelled"),
        (.., Some(why)) => undo(why),
        (Mode::Live | Mode::Restart, ..) if attempt.is_interrupted => undo("waifud was restarted on its source"),
        (Mode::Live, ..) if is_on => MoveStep::Copy,
        (Mode::Live, ..) => undo("the guest is off"),
        (Mode::Restart, MigrationPhase::Copying, _) if is_on && !is_copied => MoveStep::Copy,
        (Mode::Restart, MigrationPhase::Copying, _) => MoveStep::Advance(MigrationPhase::Stopping),
        // A node that is being emptied cuts the power instead.
        (Mode::Restart, ..) if is_on && migration.by.is_some() && attempt.stopping_for > STOPS_WITHIN => undo(
            "its guest did not shut down, but may still do so, and then starts again; to cut its power, stop it with --force \
             before you move it",
        ),
        (Mode::Restart, ..) if is_on => MoveStep::Wait,
        _ if is_on => undo("the guest was started"),
        _ if is_copied => MoveStep::Advance(MigrationPhase::Switched),
        _ => MoveStep::Copy,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::{
        command::Actor,
        ids::{NodeId, TaskId},
    };

    #[test]
    fn move_of_a_person_gives_up_on_a_guest_that_stays_on() {
        let to = NodeId::from_random(2);
        let step = |by, stopping_for| {
            let migration = Migration {
                id: TaskId::from_random(1),
                to,
                to_name: "n2".parse().unwrap(),
                phase: MigrationPhase::Stopping,
                mode: Mode::Restart,
                pool: None,
                without_snapshots: false,
                rate: None,
                by,
            };
            plan_move(&migration, Some(DomainState::Running), &MoveAttempt { stopping_for, ..MoveAttempt::default() })
        };
        let person = Some(Actor::Local { node: to, uid: 0 });
        assert_eq!(step(person.clone(), STOPS_WITHIN), MoveStep::Wait);
        assert!(matches!(step(person, STOPS_WITHIN * 2), MoveStep::Undo(_)));
        assert_eq!(step(None, STOPS_WITHIN * 2), MoveStep::Wait);
    }
}
