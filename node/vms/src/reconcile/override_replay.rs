//! Replays power commands that this node accepted without quorum, once the cluster can commit again.
//!
//! In: the [overrides](super::overrides) and the VM records of the replica. Out: one command for each override, which expects the
//! generation it was given on. A decision that was committed in the meantime wins: then the override is dropped, and an event of the
//! VM reports it.

use super::{
    ProposeFailure, Proposer, Reconciler,
    overrides::{Override, Overrides, OverridesError},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use waifud_common::retry::backoff;
use waifud_consensus::{Applied, Handle, ReadError};
use waifud_model::{
    command::{Command, VmReport},
    event::EventKind,
    ids::{NodeId, VmId},
    observed::VmState,
    reject::Reject,
    vm::{Desired, Phase, Vm},
};

/// How often to check whether the guest has reached the state of an override that the record already contains.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the overrides of one node in step with the cluster.
#[derive(Debug)]
pub struct OverrideReplay {
    me: NodeId,
    overrides: Arc<Overrides>,
    consensus: Handle,
    proposer: Arc<dyn Proposer>,
    reconciler: Arc<Reconciler>,
    /// Overrides that were proposed already and need not be proposed again.
    proposed: BTreeMap<VmId, Override>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Propose,
    /// The record agrees with it, and this node still has to carry it out.
    CarryOut,
    /// The guest has reached the wanted state, or the VM is gone: the override can be removed.
    Done,
    /// A later decision replaced it.
    Superseded,
}

/// Pure. `seen` is the guest's state, if it is known.
fn verdict(me: NodeId, request: &Override, record: Option<&Vm>, proposed: bool, seen: Option<VmState>) -> Verdict {
    let Some(vm) = record.filter(|vm| vm.node == me && vm.phase == Phase::Live) else { return Verdict::Done };
    let is_same = vm.desired == request.desired;
    // The time of the last power command shows whether the record contains the override. For one without that time, a new
    // generation shows it.
    let is_agreed = if request.asked.is_some() { !request.is_last(vm) } else { proposed || !request.is_last(vm) };
    match (is_same, is_agreed) {
        (false, _) if !request.is_last(vm) => Verdict::Superseded,
        (false, _) | (true, false) => Verdict::Propose,
        // The record has the same desired state as before the override, but the guest was in another state in between. Without the
        // override, the end of the guest would count as the guest's own shutdown.
        (true, true) if seen != Some(VmState::of(request.desired)) && request.counts(vm) => Verdict::CarryOut,
        (true, true) => Verdict::Done,
    }
}

impl OverrideReplay {
    /// For the overrides of `me`, which `reconciler` carries out.
    pub fn new(
        me: NodeId,
        overrides: Arc<Overrides>,
        consensus: Handle,
        proposer: Arc<dyn Proposer>,
        reconciler: Arc<Reconciler>,
    ) -> Self {
        Self { me, overrides, consensus, proposer, reconciler, proposed: BTreeMap::new() }
    }

    /// Works until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let applied = self.consensus.applied();
        stop.run_until_cancelled_owned(self.replay_changes(applied)).await;
    }

    async fn replay_changes(mut self, mut applied: watch::Receiver<Applied>) {
        let mut changed = self.overrides.changed();
        let mut failures = 0;
        loop {
            changed.borrow_and_update();
            applied.borrow_and_update();
            let mut look_at = None;
            let mut failed = false;
            for (vm, request) in self.overrides.all() {
                match self.wake(vm, &request).await {
                    Ok(true) => look_at = Some(Instant::now() + CHECK_INTERVAL),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::debug!(%vm, %error, "a power command accepted without quorum is pending");
                        failed = true;
                    }
                }
            }
            failures = if failed { failures + 1 } else { 0 };
            let pause = backoff(Duration::from_millis(500), Duration::from_secs(5), failures);
            let again = if failed { Some(Instant::now() + pause) } else { look_at };
            tokio::select! {
                moved = changed.changed() => if moved.is_err() { return },
                // The state of a busy cluster changes all the time, so changes only wake this loop when no timer is set.
                () = sleep_until(again), if again.is_some() => {}
                moved = applied.changed(), if again.is_none() && !self.overrides.all().is_empty() => {
                    if moved.is_err() { return }
                }
            }
        }
    }

    /// Returns true if the override has to be checked again soon.
    async fn wake(&mut self, vm: VmId, request: &Override) -> Result<bool, ReplayError> {
        let record = self.consensus.read(move |view| view.vm(vm)).await?;
        let proposed = self.proposed.get(&vm) == Some(request);
        let found = self.verdict(request, vm, record.as_ref(), proposed);
        if found != Verdict::Propose {
            return self.conclude(vm, request, record.as_ref(), found).await;
        }
        if proposed {
            // The command has not reached this replica yet.
            return Ok(true);
        }
        let Override { desired, grace, base, asked, at } = *request;
        let expect = asked.is_none().then_some(base);
        let command = Command::SetPower { vm, desired, grace, expect, asked };
        // The time distinguishes two overrides of the same generation.
        match self.proposer.propose(&format!("vm-override/{vm}/{base}/{}", at.0), command).await {
            Ok(()) | Err(ProposeFailure::Refused(Reject::Stale { .. } | Reject::PowerChanged(_))) => {}
            Err(ProposeFailure::Refused(reject)) => {
                tracing::warn!(%vm, %reject, "the cluster refused a command accepted without quorum");
                return self.conclude(vm, request, record.as_ref(), Verdict::Superseded).await;
            }
            Err(error) => return Err(error.into()),
        }
        self.proposed.insert(vm, *request);
        Ok(true)
    }

    fn verdict(&self, request: &Override, vm: VmId, record: Option<&Vm>, proposed: bool) -> Verdict {
        let seen = self.reconciler.status(vm).map(|status| status.observation.state);
        verdict(self.me, request, record, proposed, seen)
    }

    async fn conclude(
        &mut self,
        vm: VmId,
        request: &Override,
        record: Option<&Vm>,
        verdict: Verdict,
    ) -> Result<bool, ReplayError> {
        match verdict {
            Verdict::Propose | Verdict::CarryOut => return Ok(true),
            Verdict::Done => tracing::info!(%vm, "a power command accepted without quorum was carried out"),
            Verdict::Superseded => self.report_superseded(vm, request, record).await?,
        }
        self.overrides.remove(vm, request).await?;
        self.proposed.remove(&vm);
        Ok(false)
    }

    async fn report_superseded(&self, vm: VmId, request: &Override, record: Option<&Vm>) -> Result<(), ReplayError> {
        let Some(record) = record else { return Ok(()) };
        let word = match request.desired {
            Desired::Running => "start",
            Desired::Stopped => "stop",
            Desired::Paused => "pause",
        };
        let after = match request.asked {
            Some(_) => "another power command came after it".to_owned(),
            None => format!("the VM was changed meanwhile (generation {}, then {})", request.base, record.generation),
        };
        let detail = format!("a {word} that this node was asked for without the cluster does not count: {after}");
        tracing::warn!(%vm, detail);
        let report = VmReport {
            vm,
            kind: EventKind::Failed,
            generation: record.generation,
            by_guest: false,
            detail: Some(detail),
        };
        let key = format!("vm-override-dropped/{vm}/{}/{}", request.base, request.at.0);
        match self.proposer.propose(&key, Command::ReportVmEvents(vec![report])).await {
            Ok(()) => Ok(()),
            // The warning above is in the log at least.
            Err(ProposeFailure::Refused(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[derive(Debug, thiserror::Error)]
enum ReplayError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeFailure),
    #[error(transparent)]
    Kept(#[from] OverridesError),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::samples;
    use waifud_model::{ids::Generation, time::Timestamp};

    #[test]
    fn override_is_proposed_carried_out_or_superseded() {
        let me = NodeId::from_random(1);
        let request = |desired| Override { desired, grace: None, base: Generation(1), asked: None, at: Timestamp(0) };
        let record = |generation, desired| Vm { generation: Generation(generation), desired, ..samples::vm(1) };
        let of = |record: &Vm, desired, sent, seen| verdict(me, &request(desired), Some(record), sent, Some(seen));
        let running = Desired::Running;
        let stopped = Desired::Stopped;
        let before = record(1, running);
        assert_eq!(of(&before, stopped, false, VmState::Stopped), Verdict::Propose);
        // Stopped and started again, both without quorum: the record said "running" all the time.
        assert_eq!(of(&before, running, false, VmState::Running), Verdict::Propose);
        assert_eq!(of(&before, running, true, VmState::Preparing), Verdict::CarryOut);
        assert_eq!(of(&before, running, true, VmState::Running), Verdict::Done);
        assert_eq!(of(&record(2, stopped), stopped, true, VmState::Stopped), Verdict::Done);
        assert_eq!(of(&record(2, running), stopped, false, VmState::Stopped), Verdict::Superseded);
        let request = |desired| Override { asked: Some(Timestamp(20)), ..request(desired) };
        let of = |record: &Vm, desired, seen| verdict(me, &request(desired), Some(record), false, Some(seen));
        let at = |time, record: &Vm| Vm { power_at: Some(Timestamp(time)), ..record.clone() };
        // A new generation alone does not mean that the power state was changed.
        assert_eq!(of(&at(10, &record(5, running)), stopped, VmState::Stopped), Verdict::Propose);
        assert_eq!(of(&at(10, &record(5, running)), running, VmState::Running), Verdict::Propose);
        assert_eq!(of(&at(20, &record(6, stopped)), stopped, VmState::Running), Verdict::CarryOut);
        assert_eq!(of(&at(20, &record(6, stopped)), stopped, VmState::Stopped), Verdict::Done);
        assert_eq!(of(&at(30, &record(6, running)), stopped, VmState::Stopped), Verdict::Superseded);
        let deleting = Vm { phase: Phase::Deleting, ..record(2, running) };
        assert_eq!(of(&deleting, stopped, VmState::Stopped), Verdict::Done);
        assert_eq!(verdict(me, &request(stopped), None, false, None), Verdict::Done);
    }
}
