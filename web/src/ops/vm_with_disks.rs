//! Creates a VM whose disks come first: a copy, a restore or an import.
//!
//! The owner writes the disks before the cluster records the VM, so the VM never exists without them. They are deleted
//! again unless the cluster has recorded the VM, or may have.

use super::vm_change::shown;
use crate::{app::App, problem::Failure};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waifud_api::vm as wire;
use waifud_consensus::{Committed, ProposeError};
use waifud_control::{
    error::ControlError,
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{command::Command, vm::Vm};
use waifud_tasks::Task;

/// Finished disks wait for a quorum as long as they took, and at least this long. An election or a restart must not undo hours of copying.
const QUORUM_WITHIN: Duration = Duration::from_mins(1);
/// The pause between two attempts in that time.
const PAUSE: Duration = Duration::from_secs(1);

/// `write_disks` creates all disks of `planned` or none, and returns the command that records it. Ends the task. Must not
/// be dropped half-way.
pub(super) async fn create(
    app: &App,
    author: &Author,
    task: &Task,
    planned: &Vm,
    write_disks: impl Future<Output = Result<Command, Failure>>,
) -> Result<Done<wire::Vm>, Failure> {
    let work = async {
        let began = Instant::now();
        let command = write_disks.await?;
        let deadline = Instant::now() + began.elapsed().max(QUORUM_WITHIN);
        let recorded = record(app, author, task, planned, command, deadline).await;
        let created = recorded.and_then(|committed| Ok(propose::expect(committed, vm_of)?));
        let is_unused = match &created {
            // A repeated request gets the VM of the first one.
            Ok(done) => done.value.id != planned.id,
            Err(Failure::Control(ControlError::Propose(error))) => !matches!(error, ProposeError::Unknown),
            Err(failure) => matches!(
                failure,
                Failure::Control(ControlError::Rejected { .. })
                    | Failure::Control(ControlError::Linearize(_))
                    | Failure::Control(ControlError::Storage(..))
            ),
        };
        if is_unused {
            app.disk_copier
                .discard(planned.id)
                .await
                .map_err(|error| ControlError::Storage(planned.name.clone(), error))?;
            task.log("deleted the new disks, because no VM uses them");
        }
        created
    };
    shown(app, &author.scope, as_task(task, work).await?).await
}

/// Proposes the VM, and tries again while there is no quorum. The request's key makes that safe.
async fn record(
    app: &App,
    author: &Author,
    task: &Task,
    planned: &Vm,
    command: Command,
    deadline: Instant,
) -> Result<Committed, Failure> {
    let mut may_be_recorded = false;
    loop {
        // A proposal to a leader that is gone has an unknown outcome, and the disks would have to stay.
        let failure = match app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await {
            Ok(_) => match author.propose(&app.consensus, command.clone()).await {
                Err(failure @ ControlError::Propose(_)) => failure,
                decided => return Ok(decided?),
            },
            Err(error) => ControlError::Linearize(error),
        };
        may_be_recorded |= matches!(failure, ControlError::Propose(ProposeError::Unknown));
        task.log("the disks are complete; waiting for a quorum");
        let failure = match task.cancellable(sleep(PAUSE)).await {
            Ok(()) if Instant::now() < deadline => continue,
            Ok(()) => failure,
            Err(cancelled) => ControlError::Storage(planned.name.clone(), cancelled.into()),
        };
        return Err(if may_be_recorded { ControlError::Propose(ProposeError::Unknown).into() } else { failure.into() });
    }
}

/// Does the work of a task, and records its result in the words that the client gets.
pub(crate) async fn as_task<T>(task: &Task, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let result = work.await;
    task.end(result.as_ref().err().map(|failure| failure.problem().detail));
    result
}
