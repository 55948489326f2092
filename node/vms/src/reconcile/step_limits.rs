//! Limits how many VMs are changed at once. Starts have a limit of their own, and so have steps that take load off the host, so a
//! stop or a deletion never waits for other guests to start.

use super::plan::{Observed, Step};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use waifud_model::vm::{Desired, Phase, Vm};

/// Guests start one after the other, because a start that waits here can still be cancelled.
const STARTS: usize = 1;
/// After this time, a start lets the next one begin.
pub(super) const SLOW_START: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct StepLimits {
    start: Semaphore,
    /// For other steps of VMs that must run.
    load: Semaphore,
    /// For stops, pauses and resumes, and for all steps of VMs that must be off or gone.
    relief: Semaphore,
}

impl StepLimits {
    /// Allows `at_once` VMs of each kind except starts.
    pub(super) fn new(at_once: usize) -> Self {
        Self { start: Semaphore::new(STARTS), load: Semaphore::new(at_once), relief: Semaphore::new(at_once) }
    }

    /// Waits until `step` may be executed. Dropping the permit makes room for the next VM.
    pub(super) async fn acquire(&self, step: &Step, vm: Option<&Vm>, seen: &Observed) -> Option<SemaphorePermit<'_>> {
        // The semaphores are never closed.
        self.kind(step, vm, seen).acquire().await.ok()
    }

    fn kind(&self, step: &Step, vm: Option<&Vm>, seen: &Observed) -> &Semaphore {
        let is_on = seen.domain.as_ref().is_some_and(|domain| domain.state.is_active());
        let must_run = vm.is_some_and(|vm| vm.phase == Phase::Live && vm.desired != Desired::Stopped);
        match step {
            Step::Suspend | Step::Shutdown | Step::ForceStop => &self.relief,
            // A guest in a shared pool starts paused, and must not stay so while other VMs' disks are made.
            Step::Resume => &self.relief,
            _ if !must_run => &self.relief,
            // If the guest is on, this step only records the generation.
            Step::Start if !is_on => &self.start,
            _ => &self.load,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn resume_does_not_wait_for_the_disks_of_others() {
        let limits = StepLimits::new(1);
        let vm = crate::reconcile::samples::vm(1);
        let seen = Observed::default();
        let acquire = |step| limits.acquire(step, Some(&vm), &seen).now_or_never();
        let _making = acquire(&Step::EnsureRoot).unwrap();
        assert!(acquire(&Step::EnsureRoot).is_none());
        assert!(acquire(&Step::Resume).is_some());
    }
}
