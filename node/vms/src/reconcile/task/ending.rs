//! The parts of a pass for a VM that changes its node: it starts the copy for a move, and takes the steps at its end.

use super::{Task, Wait};
use crate::{
    jobs::queue::Work,
    moves::AGAIN,
    reconcile::{DiskJobError, EndStep, Ending, execute::Executor, plan::ending::plan_ending},
};
use std::{net::Ipv4Addr, sync::Arc};
use tokio::time::{sleep, timeout};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use waifud_common::causes::chain;
use waifud_model::{ids::TaskId, vm::Vm};

/// The copy for a move. It runs beside the passes, so that the guest can be stopped meanwhile.
pub(super) struct Sending {
    id: TaskId,
    ended: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl Task {
    /// Only a pass that has the move in its record calls this. So no pass starts the guest while its disks are copied.
    pub(super) fn send(&mut self, id: TaskId) {
        if self.sending.as_ref().is_some_and(|last| last.id == id) {
            return;
        }
        let vm = self.id;
        let jobs = Arc::clone(&self.shared.executor.jobs);
        let notifier = Arc::clone(&self.notifier);
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        let task = tokio::spawn(async move {
            while let Err(error) = jobs.send_vm(vm, id).await {
                tracing::warn!(%vm, error = chain(&*error), "could not continue a move; trying again");
                sleep(AGAIN).await;
            }
            drop(guard);
            notifier.retry.notify_one();
            // If the task is about to end, this starts another one for the note that may be left.
            notifier.check.notify_one();
        });
        self.sending = Some(Sending { id, ended, _task: AbortOnDropHandle::new(task) });
    }

    pub(super) fn is_sending(&self) -> bool {
        self.sending.as_ref().is_some_and(|sending| !sending.ended.is_cancelled())
    }

    /// Completes when no copy runs.
    pub(super) fn sent(&self) -> impl Future<Output = ()> + use<> {
        let ended = self.sending.as_ref().map(|sending| sending.ended.clone());
        async move {
            if let Some(ended) = ended {
                ended.cancelled().await;
            }
        }
    }

    /// Does what a move or a failover has left to do. Returns none if the pass may go on.
    pub(super) async fn end_first(&mut self, vm: Option<&Vm>) -> Option<Wait> {
        let ended = self.end(vm).await.map_err(|error| chain(&*error));
        match ended {
            Ok(false) => None,
            Ok(true) => {
                self.succeeded();
                Some(Wait::No)
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures.is_power_of_two() {
                    tracing::warn!(vm = %self.id, error, "could not complete a move or a failover; trying again");
                }
                if let Some(vm) = vm {
                    self.shared.statuses.record_failed_unless_on(self.id, Some(vm.generation), false);
                }
                self.shared.statuses.record_failure(self.id, None, error, self.failures, AGAIN);
                Some(Wait::Retry(AGAIN))
            }
        }
    }

    /// Returns whether there was something to do or to wait for.
    async fn end(&mut self, vm: Option<&Vm>) -> Result<bool, DiskJobError> {
        let jobs = Arc::clone(&self.shared.executor.jobs);
        let mut state = self.shared.intent.changed();
        state.mark_unchanged();
        let Some(ending) = jobs.ending(self.id, vm.is_some()).await?.filter(|ending| !ending.is_sending(vm)) else {
            return Ok(false);
        };
        let steps = plan_ending(&ending);
        if steps.is_empty() {
            // A guest that has arrived stands still meanwhile, so this does not wait for the supervisor's next read.
            if let Ok(closed @ Err(_)) = timeout(AGAIN, state.changed()).await {
                closed?;
            }
        } else if let Some(vm) = ending.arrival() {
            // Nor for the queue, in which the source's stream may still have its place.
            for step in steps {
                jobs.end(self.id, &ending, step).await?;
            }
            self.history.arrived(vm);
        } else {
            self.end_in_turn(&ending, steps, vm.is_some()).await?;
        }
        Ok(true)
    }

    async fn end_in_turn(
        &mut self,
        ending: &Ending,
        steps: Vec<EndStep>,
        is_assigned: bool,
    ) -> Result<(), DiskJobError> {
        let jobs = Arc::clone(&self.shared.executor.jobs);
        let queue = jobs.queue(self.id);
        let sent = self.sent();
        let turn = async {
            sent.await;
            queue.start(Work::Job).await
        };
        // The next record may be a deletion, which cancels the job that this waits for.
        let Some(_turn) = self.unless_changed(turn).await else { return Ok(()) };
        // The target may have taken another offer meanwhile.
        if jobs.ending(self.id, is_assigned).await?.as_ref() != Some(ending) {
            return Ok(());
        }
        let mut disks = None;
        for step in steps {
            // A merge locks the disks by itself.
            if disks.is_none() && step != EndStep::MergeCovers {
                disks = Some(queue.exclusive().await);
            }
            match step {
                EndStep::ReleaseAddress(ip) => self.release_address(ip).await?,
                _ => jobs.end(self.id, ending, step).await?,
            }
        }
        Ok(())
    }

    /// Another VM of this node may have the address by now.
    async fn release_address(&self, ip: Ipv4Addr) -> Result<(), DiskJobError> {
        let Executor { network, reserved, .. } = &self.shared.executor;
        if reserved.vm_at(ip).is_none_or(|holder| holder == self.id) {
            network.release(self.id, ip).await?;
            reserved.forget(ip);
        }
        Ok(())
    }
}
