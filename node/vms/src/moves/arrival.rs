//! Ends the task of a move with a restart. It has succeeded only when the guest has started on the target: otherwise the target
//! sends the VM back.

use crate::jobs::Jobs;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_common::causes::chain;
use waifud_model::{
    ids::VmId,
    migration::Migration,
    observed::{VmObservation, VmState},
    vm::{Desired, Phase, Vm},
};
use waifud_tasks::Task;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long the target may be silent or fail, if the VM does not come back.
const TROUBLE_FOR: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    /// The guest has started, or users no longer want that.
    Done,
    Awaited,
    /// It has failed, or the target is silent.
    Troubled,
    /// The VM leaves the target without it.
    GivenUp,
}

/// `seen` is what the target reports of the VM, and none if it is silent.
fn judge(vm: &Vm, migration: &Migration, seen: Option<Option<VmObservation>>) -> Start {
    let state = seen.map(|seen| seen.map(|seen| seen.state));
    match (state, &vm.moves.current) {
        (Some(Some(VmState::Running | VmState::Paused | VmState::Crashed)), _) => Start::Done,
        _ if vm.desired == Desired::Stopped || vm.phase != Phase::Live => Start::Done,
        _ if vm.node != migration.to => Start::GivenUp,
        (Some(Some(VmState::Failed)), Some(_)) => Start::GivenUp,
        (None | Some(Some(VmState::Failed)), _) => Start::Troubled,
        (Some(_), _) => Start::Awaited,
    }
}

pub(super) async fn end_task(jobs: Arc<Jobs>, vm: VmId, migration: Migration, task: Task) {
    let to = &migration.to_name;
    let mut troubled_since = None;
    // A cancel comes too late for the move, and only ends this wait.
    while !task.is_cancelled() {
        let record = match jobs.consensus.read(move |view| view.vm(vm)).await {
            Ok(Some(record)) => record,
            Ok(None) => break,
            Err(error) => return task.end(Some(chain(&error))),
        };
        let seen = jobs.observer.observed().borrow().alive(migration.to).map(|node| node.vms.get(&vm).copied());
        match judge(&record, &migration, seen) {
            Start::Done => break,
            Start::GivenUp => {
                return task.end(Some(format!("the guest did not start on {to}, so the VM has left it again")));
            }
            Start::Troubled if troubled_since.get_or_insert_with(Instant::now).elapsed() >= TROUBLE_FOR => {
                return task.end(Some(format!("the VM is on {to}, but its guest has not started there")));
            }
            Start::Troubled | Start::Awaited => task.log(format!("waiting for the guest to start on {to}")),
        }
        sleep(LOOK_EVERY).await;
    }
    task.end(None);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::samples;
    use waifud_model::{
        ids::{NodeId, TaskId},
        migration::{MigrationPhase, Mode},
        time::Timestamp,
    };

    #[test]
    fn move_succeeds_only_if_the_guest_starts_on_the_target() {
        let arrived = Vm { desired: Desired::Running, ..samples::vm(1) };
        let migration = Migration {
            id: TaskId::from_random(1),
            to: arrived.node,
            to_name: "n2".parse().unwrap(),
            phase: MigrationPhase::Stopping,
            mode: Mode::Restart,
            pool: None,
            without_snapshots: false,
            rate: None,
            by: None,
        };
        let with =
            |vm: &Vm, state| judge(vm, &migration, Some(Some(VmObservation::new(state, vm.generation, Timestamp(0)))));
        assert_eq!(with(&arrived, VmState::Preparing), Start::Awaited);
        assert_eq!(with(&arrived, VmState::Running), Start::Done);
        assert_eq!(with(&arrived, VmState::Failed), Start::Troubled);
        assert_eq!(judge(&arrived, &migration, None), Start::Troubled);
        assert_eq!(with(&Vm { desired: Desired::Stopped, ..arrived.clone() }, VmState::Stopped), Start::Done);
        let back = Vm { node: NodeId::from_random(99), ..arrived.clone() };
        assert_eq!(judge(&back, &migration, Some(None)), Start::GivenUp);
        let mut leaving = arrived;
        leaving.moves.current = Some(Box::new(migration.clone()));
        assert_eq!(with(&leaving, VmState::Failed), Start::GivenUp);
    }
}
