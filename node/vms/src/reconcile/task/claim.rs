//! The part of a pass that makes sure of the VM's disks. A failure here only restricts the rest of the pass, because a VM can
//! always be stopped.

use super::Task;
use crate::reconcile::{
    ClaimStep, DesiredVm, DiskJobError, Obstacle,
    plan::claim::{Then, plan_claim},
};
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use tokio::time::Instant;
use waifud_common::causes::chain;
use waifud_model::vm::{Desired, Phase};

#[derive(Default)]
pub(super) struct Claimed {
    pub(super) obstacle: Option<Obstacle>,
    pub(super) user_disks: BTreeSet<PathBuf>,
    pub(super) has_shared: bool,
}

impl Task {
    pub(super) async fn claim(&mut self, desired: Option<&DesiredVm>) -> Claimed {
        let mut claimed = Claimed::default();
        let result = match desired {
            Some(desired) if desired.vm.phase == Phase::Live => self.try_claim(desired, &mut claimed).await,
            // Only the running guest shows which files an interrupted move has left it with.
            Some(DesiredVm { vm, .. }) if vm.is_released() => {
                self.shared.executor.jobs.claim(vm, ClaimStep::Settle).await.map(|()| None)
            }
            _ => Ok(None),
        };
        claimed.obstacle = result.unwrap_or_else(|error| Some(Obstacle::Unavailable(chain(&*error))));
        claimed
    }

    async fn try_claim(
        &mut self,
        desired: &DesiredVm,
        claimed: &mut Claimed,
    ) -> Result<Option<Obstacle>, DiskJobError> {
        let jobs = Arc::clone(&self.shared.executor.jobs);
        let vm = &desired.vm;
        loop {
            let seen = jobs.claims(desired).await?;
            let (steps, then) = plan_claim(vm, &seen, self.asked_domain.map(|at| at.elapsed()));
            claimed.has_shared = seen.images.is_some();
            claimed.user_disks = seen.user_disks;
            for step in steps {
                jobs.claim(vm, step).await?;
                if let ClaimStep::AskDomain(_) = step {
                    self.asked_domain = Some(Instant::now());
                }
            }
            match then {
                Then::LookAgain => {}
                Then::Hold(obstacle) => return Ok(Some(obstacle)),
                Then::GoOn => break,
            }
        }
        let full = jobs.full_pool(vm).await?;
        if std::mem::replace(&mut self.is_paused_for_room, full.is_some()) != full.is_some()
            && vm.desired == Desired::Running
        {
            jobs.report(vm.id, full.clone().unwrap_or_else(|| "its pools have room again".to_owned()));
        }
        Ok(full.map(Obstacle::Full))
    }
}
