//! Waits until a VM reaches a state. Checks the VM after every event about it, and also polls in case the event stream
//! is unavailable.
//!
//! ```text
//!   event about the VM ──┐
//!   poll interval over ──┴──> read the VM ──> verdict.rs (pure) ──> reached | go on | given up
//! ```
//!
//! `over_ssh.rs` then waits for what the cluster cannot see: the guest's SSH server and the end of its cloud-init.
//! `cloud_init.rs` asks the guest's agent for the latter.
//!
//! The cluster completes an accepted operation even if the wait ends. Every message about a wait that ended early must
//! say so, and show how to follow the operation.

mod cloud_init;
mod exit_codes;
mod goal;
mod interrupt;
mod over_ssh;
mod task;
mod verdict;

pub(crate) use cloud_init::{agent_answers, finished as cloud_init_result};
pub(crate) use exit_codes::{ended, together};
pub(crate) use goal::Goal;
pub(crate) use interrupt::{interrupt, is_interrupted, may_begin};
pub(crate) use over_ssh::{TimeLimit, cloud_init_done, inside};
pub(crate) use task::{PROGRESS_AGAIN, with_progress};

use crate::{
    context::Context,
    exit::Failure,
    output::{now, short_span},
    views::vm::pending,
    watch::concerns,
};
use futures::{Stream, StreamExt as _};
use std::{future::Future, time::Duration};
use tokio::time::Instant;
use verdict::{Verdict, is_settled, verdict};
use waifud_api::{
    client::{Answer, ClientError},
    event::StreamItem,
    exit::Exit,
    time::Time,
    vm::Vm,
};
use waifud_common::retry::backoff;
use waifud_model::{
    observed::VmState,
    vm::{Desired, Phase},
};

/// The default for `--timeout`: long enough to copy a template over a slow network.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a VM may fail before the wait is given up. Nodes retry by themselves, and the first attempts often fail
/// because another node is still starting.
const FAILING: Duration = Duration::from_secs(15);
/// The first poll interval; doubled each time.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LAST_PAUSE: Duration = Duration::from_secs(2);

pub(crate) fn is_missing(error: &ClientError) -> bool {
    error.exit() == Exit::NotFound
}

/// Waits for the answer to a change. After Ctrl-C, reports that the result is unknown.
pub(crate) async fn accepted<T>(
    change: impl Future<Output = Result<Answer<T>, ClientError>>,
) -> Result<Answer<T>, Failure> {
    may_begin()?;
    tokio::select! {
        answer = change => Ok(answer?),
        () = interrupt() => Err(Failure::ended(
            Exit::TimedOut,
            "interrupted before the cluster answered; the request may or may not have been accepted",
            "waifuctl events",
        )),
    }
}

/// Waits for the answer to a job of a VM, without a time limit unless `--timeout` is given.
pub(crate) async fn job<T>(
    context: &Context,
    job: impl Future<Output = Result<Answer<T>, ClientError>>,
) -> Result<T, Failure> {
    may_begin()?;
    tokio::select! {
        answer = job => Ok(context.value(answer?)),
        () = given_up(context) => {
            Err(Failure::ended(Exit::TimedOut, "stopped waiting; the task continues", "waifuctl task list"))
        }
    }
}

/// Returns after Ctrl-C, or after the time of `--timeout` if that is given.
pub(crate) async fn given_up(context: &Context) {
    tokio::time::timeout(context.timeout.unwrap_or(Duration::MAX), interrupt()).await.unwrap_or_default();
}

/// Waits until `vm` reaches `goal`, and returns its state then (for [`Goal::Gone`], its last state). Calls `seen` at
/// every check.
pub(crate) async fn until(context: &Context, vm: Vm, goal: Goal, seen: impl FnMut(&Vm)) -> Result<Vm, Failure> {
    until_within(context, vm, goal, timeout(context), seen).await
}

pub(crate) fn timeout(context: &Context) -> Duration {
    context.timeout.unwrap_or(DEFAULT_TIMEOUT)
}

/// Like [`until`], with a given time limit.
pub(crate) async fn until_within(
    context: &Context,
    vm: Vm,
    goal: Goal,
    timeout: Duration,
    seen: impl FnMut(&Vm),
) -> Result<Vm, Failure> {
    let (name, node) = (vm.name.clone(), vm.node.clone());
    tokio::select! {
        end = watch(context, vm, goal, timeout, seen) => end,
        () = interrupt() => Err(Failure::ended(
            Exit::TimedOut,
            format!("stopped waiting; {node} continues {} {name}", goal.doing()),
            goal.follow(&name),
        )),
    }
}

/// Waits until the guest is reachable, and shows the progress on a terminal.
pub(crate) async fn until_reachable(context: &Context, vm: Vm) -> Result<Vm, Failure> {
    crate::shell::needs_cluster_card(&vm)?;
    let phase = context.progress.phase(&format!("waiting for {}", vm.name));
    until(context, vm, Goal::Reachable, |vm| {
        let state = vm.status.state;
        let silent = if state == VmState::Running { ", its guest is not reachable yet" } else { "" };
        phase.doing(&format!("waiting for {}: {state}{silent}", vm.name));
    })
    .await
}

/// Lists the pending changes, and how to apply them.
pub(crate) fn list_pending(context: &Context, vm: &Vm) {
    for change in &vm.status.changes {
        context.hint(&pending(change));
    }
    if !vm.status.waits.is_empty() {
        context.hint(&format!("to apply it now:  waifuctl reboot {}", vm.name));
    }
}

async fn watch(
    context: &Context,
    mut vm: Vm,
    goal: Goal,
    timeout: Duration,
    mut seen: impl FnMut(&Vm),
) -> Result<Vm, Failure> {
    context.client.follow(&vm);
    let start = Instant::now();
    let deadline = start + timeout;
    let before = (vm.desired, vm.generation);
    let mut events = std::pin::pin!(context.client.event_stream(None));
    let mut looks = 0;
    let mut failing_since = None;
    let mut reported = None;
    let (mut was_silent, mut is_first) = (false, true);
    let mut was_unreachable = false;
    let mut has_named_libvirt = false;
    let mut host = context.client.endpoint().clone();
    loop {
        seen(&vm);
        if let Some(turn) = heard(was_silent, &vm, now()) {
            was_silent = !was_silent;
            context.hint(&turn);
        }
        let is_held = vm.status.state == VmState::Preparing && start.elapsed() >= LAST_PAUSE;
        if let Some(why) = vm.status.held.as_ref().filter(|why| is_held && reported.as_ref() != Some(*why)) {
            context.hint(&format!("{} waits: {}", vm.name, reported.insert(why.clone())));
        }
        if vm.status.state == VmState::Unknown
            && !was_silent
            && start.elapsed() >= LAST_PAUSE
            && !std::mem::replace(&mut has_named_libvirt, true)
        {
            context.hint(&format!("{} waits: libvirt on {} does not answer; see waifuctl doctor", vm.name, vm.node));
        }
        let verdict = verdict(goal, before, &vm);
        match &verdict {
            Verdict::Reached => {
                // A VM counts as stopped even if its disks cannot be used, so a change of them may still be to come.
                if let (Goal::Settled, VmState::Stopped, Some(why)) = (goal, vm.status.state, &vm.status.held) {
                    context.hint(&format!("warning: {} waits, and so does any change of its disks: {why}", vm.name));
                }
                return Ok(vm);
            }
            Verdict::Never(why) => {
                let message = format!("{} will not be {}: {why}", vm.name, goal.state());
                return Err(Failure::ended(Exit::Conflict, message, format!("waifuctl show {}", vm.name)));
            }
            // The answer to a command lacks the owner's reason, which the next look brings.
            Verdict::Failing(_) if vm.status.last_error.is_none() && std::mem::take(&mut is_first) => {}
            // Reports the first failure immediately, because the retries may take long.
            Verdict::Failing(why) if failing_since.is_none() && reported.as_ref() != Some(why) => {
                context.hint(&format!("{} has failed on {}: {why}; the node will retry", vm.name, vm.node));
                failing_since = Some(Instant::now());
                reported = Some(why.clone());
            }
            Verdict::Failing(why) if failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILING => {
                let message = format!("{} keeps failing on {}: {why}; the node continues to retry", vm.name, vm.node);
                return Err(Failure::ended(Exit::Failed, message, format!("waifuctl show {}", vm.name)));
            }
            Verdict::Silent if goal == Goal::Gone && vm.phase == Phase::Deleting => {
                let message = format!(
                    "{} is marked for deletion; {} is silent and will delete it when it is back, or when the node is \
                     removed",
                    vm.name, vm.node
                );
                return Err(Failure::ended(Exit::TimedOut, message, goal.follow(&vm.name)));
            }
            _ => {}
        }
        if !matches!(verdict, Verdict::Failing(_)) {
            failing_since = None;
        }
        if Instant::now() >= deadline {
            if vm.status.state == VmState::Stopping
                && !was_silent
                && vm.status.migration.is_none()
                && goal != Goal::Gone
            {
                return Err(still_on(&vm, start.elapsed()));
            }
            let message = format!("{} is not {} after {} ", vm.name, goal.state(), short_span(start.elapsed()))
                + &if was_silent {
                    format!("({} is silent; it was {}); {} will continue later", vm.node, vm.status.state, vm.node)
                } else if is_settled(&vm)
                    && (vm.status.state != VmState::Running
                        || matches!(goal, Goal::Stopped | Goal::Paused | Goal::Gone))
                {
                    format!("(it is {}, which is its desired state)", vm.status.state)
                } else if let Some(migration) = &vm.status.migration {
                    format!("(it is {}, and moving to {}); the operation continues", vm.status.state, migration.to)
                } else if let Some(error) = &vm.status.last_error {
                    format!("(it is {}); {} continues to retry after: {}", vm.status.state, vm.node, error.message)
                } else {
                    format!("(it is {}); the operation continues", vm.status.state)
                };
            return Err(Failure::ended(Exit::TimedOut, message, goal.follow(&vm.name)));
        }
        // The first look is immediate: after a wait for other VMs, `vm` is old.
        let pause = if looks == 0 { Duration::ZERO } else { backoff(FIRST_PAUSE, LAST_PAUSE, looks) };
        looks += 1;
        let next_look = (Instant::now() + pause).min(deadline);
        tokio::select! {
            () = tokio::time::sleep_until(next_look) => {}
            // A broken event stream is ignored; polling continues.
            () = next_event(&mut events, &vm) => {}
        }
        let read = read_again(context, &vm).await.inspect(|answer| context.show_warnings(&answer.freshness));
        if read.is_ok() && *context.client.endpoint() != host {
            let before = std::mem::replace(&mut host, context.client.endpoint().clone());
            context.hint(&format!("{before} is unreachable; going on at {host}"));
        }
        let is_unreachable = matches!(read, Err(ClientError::Unreachable(_)));
        if is_unreachable && !was_unreachable {
            context.hint(&format!(
                "{host} is unreachable; waiting until it is back, to see whether {} is {}",
                vm.name,
                goal.state()
            ));
        }
        was_unreachable = is_unreachable;
        match read {
            // Another VM may already have the name.
            Ok(answer) if answer.value.id == vm.id => vm = answer.value,
            Ok(_) if goal == Goal::Gone => return Ok(vm),
            Err(error) if goal == Goal::Gone && is_missing(&error) => return Ok(vm),
            Ok(_) => return Err(Failure::ended(Exit::NotFound, format!("{} was deleted", vm.name), "waifuctl events")),
            // A restarting node is unreachable for a moment.
            Err(ClientError::Unreachable(_)) if Instant::now() < deadline => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// The end of a wait for a guest that does not shut down.
fn still_on(vm: &Vm, waited: Duration) -> Failure {
    let (name, verb) = (&vm.name, if vm.desired == Desired::Stopped { "stop" } else { "reboot" });
    let message = format!(
        "the guest of {name} has not shut down after {}, and is still on; the {verb} stays requested. To cut its power: \
         waifuctl {verb} --force {name}",
        short_span(waited)
    );
    Failure::ended(Exit::TimedOut, message, Goal::Settled.follow(name))
}

/// Reads a VM even if it was renamed.
pub(crate) async fn read_again(context: &Context, vm: &Vm) -> Result<Answer<Vm>, ClientError> {
    match context.client.vm(&vm.name).await {
        Ok(answer) if answer.value.id == vm.id => Ok(answer),
        Err(error) if !is_missing(&error) => Err(error),
        by_name => context.client.vm(&vm.id.into()).await.or(by_name),
    }
}

/// The message if the VM's node has become silent or has come back since the last check.
fn heard(was_silent: bool, vm: &Vm, now: Time) -> Option<String> {
    let (node, name, state) = (&vm.node, &vm.name, vm.status.state);
    match (&vm.status.silent, was_silent) {
        (Some(silent), false) => {
            let since = silent.since.map(|since| format!("has been silent for {}", short_span(since.age(now))));
            let since = since.unwrap_or_else(|| "is silent".to_owned());
            let way_out = match &vm.status.replica {
                Some(replica) => {
                    format!(". To start it from its replica on {}: waifuctl failover {name}", replica.node)
                }
                None if !vm.hardware.pool.is_default() => {
                    format!(". If its disks are on Ceph or NFS: waifuctl failover {name}")
                }
                None => String::new(),
            };
            Some(format!("{node} {since}; {name} was {state} before; waiting until {node} is back{way_out}"))
        }
        (None, true) => Some(format!("{node} is back; {name} is {state}")),
        _ => None,
    }
}

/// Returns after an event about the VM or its node. A broken stream reconnects by itself; after a refused one, this
/// never returns.
async fn next_event<S>(events: &mut S, vm: &Vm)
where
    S: Stream<Item = Result<StreamItem, ClientError>> + Unpin,
{
    while let Some(item) = events.next().await {
        match item {
            Ok(item) if concerns(&item, vm) => return,
            Ok(_) | Err(ClientError::Unreachable(_)) => {}
            Err(_) => break,
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::vm;
    use expect_test::expect;
    use waifud_api::vm::Silent;

    #[test]
    fn silent_node_is_reported_once() {
        let now: Time = "2026-03-01T12:00:52Z".parse().unwrap();
        let mut silent = vm();
        silent.status.silent = Some(Silent { since: Some("2026-03-01T12:00:10Z".parse().unwrap()) });
        expect![[r#"n2 has been silent for 42s; web-1 was running before; waiting until n2 is back"#]]
            .assert_eq(&heard(false, &silent, now).unwrap());
        assert_eq!(heard(true, &silent, now), None);
        expect![[r#"n2 is back; web-1 is running"#]].assert_eq(&heard(true, &vm(), now).unwrap());
        assert_eq!(heard(false, &vm(), now), None);
    }
}
