//! Decides from a VM's state whether the wait is over. Pure.

use super::Goal;
use waifud_api::vm::Vm;
use waifud_model::{
    ids::Generation,
    observed::{SeenBy, VmState},
    vm::{Desired, Phase, RestartPolicy},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Reached,
    GoOn,
    /// The node has failed and retries.
    Failing(String),
    /// The VM will not reach the state.
    Never(String),
    Silent,
}

/// Whether the VM has reached the goal. `before` is the desired state at the start of the wait, and the generation of the VM's
/// record. If someone has requested the opposite since then, the wait ends. If nobody has requested the goal yet, for example a
/// guest that will shut itself down, the wait continues. A node that acts without a quorum does not change the record, so that
/// does not count as a new request.
pub(super) fn verdict(goal: Goal, before: (Desired, Generation), vm: &Vm) -> Verdict {
    let state = vm.status.state;
    if goal != Goal::Gone && vm.phase == Phase::Deleting {
        return Verdict::Never("it is being deleted".to_owned());
    }
    if vm.status.silent.is_some() {
        return Verdict::Silent;
    }
    let against = match goal {
        Goal::Running | Goal::Reachable | Goal::MetadataFetched | Goal::Ssh | Goal::CloudInit => Some(Desired::Stopped),
        Goal::Stopped => Some(Desired::Running),
        Goal::Paused => Some(if before.0 == Desired::Paused { Desired::Running } else { Desired::Stopped }),
        Goal::Settled | Goal::Gone => None,
    };
    if vm.desired != before.0 && vm.generation != before.1 && Some(vm.desired) == against {
        return Verdict::Never("someone has requested the opposite".to_owned());
    }
    // The node's report raises the generation. After it, changes of disks are refused at once.
    if let Some(has) = vm.status.ahead.as_ref().filter(|_| goal == Goal::Settled && vm.generation != before.1) {
        return Verdict::Never(format!(
            "an older state was put back, and its node has {has}; run waifuctl adopt {}, then repeat a change of disks",
            vm.name
        ));
    }
    match (goal, state) {
        (Goal::Running, VmState::Running) | (Goal::Stopped, VmState::Stopped) | (Goal::Paused, VmState::Paused)
            if !vm.status.pending =>
        {
            Verdict::Reached
        }
        (Goal::Settled, _) if is_settled(vm) => Verdict::Reached,
        // The cluster cannot see more of an SSH server than that its guest is reachable.
        (Goal::Reachable | Goal::Ssh, VmState::Running) if !vm.status.pending && !vm.status.met.is_empty() => {
            Verdict::Reached
        }
        (Goal::MetadataFetched, VmState::Running)
            if !vm.status.pending && vm.status.met.contains(&SeenBy::Metadata) =>
        {
            Verdict::Reached
        }
        (Goal::CloudInit, VmState::Running) if !vm.status.pending && vm.status.cloud_init_done => Verdict::Reached,
        (Goal::Running | Goal::Reachable | Goal::MetadataFetched | Goal::Ssh | Goal::CloudInit, VmState::Crashed)
            if !vm.status.pending && vm.restart == RestartPolicy::Never =>
        {
            Verdict::Never("its guest crashed, and it is not restarted automatically (restart: never)".to_owned())
        }
        (_, VmState::Failed | VmState::Crashed) => {
            let error = vm.status.last_error.as_ref().map(|error| error.message.clone());
            let reason = error.or_else(|| vm.status.held.clone());
            Verdict::Failing(reason.unwrap_or_else(|| format!("it is {state}")))
        }
        // The change failed, so the VM keeps running without it.
        (Goal::Running | Goal::Settled, VmState::Running) if vm.status.pending && vm.status.held.is_some() => {
            Verdict::Failing(vm.status.held.clone().unwrap_or_default())
        }
        _ => Verdict::GoOn,
    }
}

pub(super) fn is_settled(vm: &Vm) -> bool {
    !vm.status.pending && vm.status.state == VmState::of(vm.desired)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::vm;
    use waifud_api::vm::{LastError, Silent};

    fn check(goal: Goal, change: impl FnOnce(&mut Vm)) -> Verdict {
        let mut vm = vm();
        let before = (vm.desired, vm.generation);
        change(&mut vm);
        verdict(goal, before, &vm)
    }

    #[test]
    fn verdict_for_a_running_vm() {
        assert_eq!(check(Goal::Running, |_| ()), Verdict::Reached);
        assert_eq!(check(Goal::Running, |vm| vm.status.pending = true), Verdict::GoOn);
        assert_eq!(check(Goal::Running, |vm| vm.status.state = VmState::Fetching), Verdict::GoOn);
        assert_eq!(check(Goal::Gone, |vm| vm.phase = Phase::Deleting), Verdict::GoOn);
        assert_eq!(check(Goal::Stopped, |_| ()), Verdict::GoOn, "it may still shut itself down");
        let never = |verdict| assert!(matches!(verdict, Verdict::Never(_)), "{verdict:?}");
        let stopped = |vm: &mut Vm| (vm.desired, vm.generation) = (Desired::Stopped, vm.generation.next());
        never(check(Goal::Running, stopped));
        never(check(Goal::Running, |vm| vm.phase = Phase::Deleting));
    }

    #[test]
    fn vm_is_reachable_once_its_guest_was_seen() {
        assert_eq!(check(Goal::Reachable, |_| ()), Verdict::Reached);
        assert_eq!(check(Goal::Reachable, |vm| vm.status.met.clear()), Verdict::GoOn);
        assert_eq!(check(Goal::Reachable, |vm| vm.status.state = VmState::Stopping), Verdict::GoOn);
        let stopped = |vm: &mut Vm| (vm.desired, vm.generation) = (Desired::Stopped, vm.generation.next());
        assert!(matches!(check(Goal::Reachable, stopped), Verdict::Never(_)));
        assert_eq!(check(Goal::CloudInit, |_| ()), Verdict::GoOn);
        assert_eq!(check(Goal::CloudInit, |vm| vm.status.cloud_init_done = true), Verdict::Reached);
        assert_eq!(Goal::CloudInit.follow(&vm().name), "waifuctl wait web-1 --for cloud-init");
        assert_eq!(Goal::Reachable.follow(&vm().name), "waifuctl wait web-1 --for ip");
    }

    /// Without a quorum, the node's answer contains the new desired state, but the cluster's record still has the old one.
    #[test]
    fn wait_works_for_a_node_without_quorum() {
        let mut vm = vm();
        let asked = (Desired::Stopped, vm.generation);
        assert_eq!((vm.desired, verdict(Goal::Stopped, asked, &vm)), (Desired::Running, Verdict::GoOn));
        vm.status.state = VmState::Stopped;
        assert_eq!(verdict(Goal::Stopped, asked, &vm), Verdict::Reached);
        (vm.status.state, vm.generation) = (VmState::Running, vm.generation.next());
        assert!(matches!(verdict(Goal::Stopped, asked, &vm), Verdict::Never(_)), "someone requested the opposite");
    }

    #[test]
    fn silent_and_failed_vms_have_different_verdicts() {
        assert_eq!(check(Goal::Running, |vm| vm.status.silent = Some(Silent { since: None })), Verdict::Silent);
        let failing = check(Goal::Running, |vm| {
            vm.status.state = VmState::Failed;
            vm.status.last_error =
                Some(LastError { message: "no space".to_owned(), at: None, attempts: None, next_try: None });
        });
        assert_eq!(failing, Verdict::Failing("no space".to_owned()));
        assert_eq!(
            check(Goal::Running, |vm| vm.status.state = VmState::Crashed),
            Verdict::Failing("it is crashed".to_owned())
        );
        let held =
            |vm: &mut Vm| (vm.status.state, vm.status.held) = (VmState::Failed, Some("its disk is gone".to_owned()));
        assert_eq!(check(Goal::Running, held), Verdict::Failing("its disk is gone".to_owned()));
        let runs_on = |vm: &mut Vm| (vm.status.pending, vm.status.held) = (true, Some("its disk is gone".to_owned()));
        assert_eq!(check(Goal::Running, runs_on), Verdict::Failing("its disk is gone".to_owned()), "no reboot");
        let lies_down = |vm: &mut Vm| (vm.status.state, vm.restart) = (VmState::Crashed, RestartPolicy::Never);
        assert!(matches!(check(Goal::Running, lies_down), Verdict::Never(_)), "it is not restarted");
        assert!(matches!(check(Goal::Stopped, lies_down), Verdict::Failing(_)));
    }
}
