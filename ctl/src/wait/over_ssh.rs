//! Waits for what only the guest knows: whether its SSH server answers, and whether cloud-init has finished.

use super::{Goal, cloud_init, interrupt, timeout, until_within};
use crate::{
    context::Context,
    exit::{Failure, without_number},
    output::short_span,
    progress::Phase,
    shell::{self, SshOptions, SshTarget, answers},
};
use std::{pin::pin, process::Stdio, time::Duration};
use tokio::{
    process::Command,
    time::{Instant, timeout_at},
};
use waifud_api::{exit::Exit, vm::Vm};
use waifud_model::cloud_init::{Datasource, Imds};

/// The pause between two connection attempts to the guest's SSH server.
const PAUSE: Duration = Duration::from_millis(500);
/// The least time that cloud-init gets to end after the guest has reported. The report is one of its last steps, but
/// a busy emulated guest needs a minute just to run the command.
const END_WITHIN: Duration = Duration::from_mins(2);

enum CheckError {
    /// The SSH connection or login failed.
    NoLogin(Failure),
    Ended(Failure),
}

impl From<CheckError> for Failure {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::NoLogin(failure) | CheckError::Ended(failure) => failure,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeLimit {
    start: Instant,
    whole: Duration,
}

impl TimeLimit {
    pub(crate) fn from_now(context: &Context) -> Self {
        Self { start: Instant::now(), whole: timeout(context) }
    }

    fn end(self) -> Instant {
        self.start + self.whole
    }

    fn over(self, goal: Goal, vm: &Vm, why: &str) -> Failure {
        let spent = short_span(self.whole);
        let message = match goal {
            Goal::CloudInit => {
                format!("cloud-init of {} has not finished after {spent} ({why}); the guest keeps running", vm.name)
            }
            _ => format!("no SSH server answers in {} after {spent} ({why}); the guest keeps running", vm.name),
        };
        Failure::ended(Exit::TimedOut, message, goal.follow(&vm.name))
    }
}

/// Waits until cloud-init has finished: as reported by the guest to its node, or as checked through the guest's agent,
/// whichever comes first. Not every guest reports, and not every guest has an agent. Without an agent, checks over SSH
/// as well, which can fail because the user or the key is not known here. If the guest may still report, the wait
/// continues.
pub(crate) async fn cloud_init_done(
    context: &Context,
    phase: &Phase,
    vm: &Vm,
    options: &SshOptions,
    limit: TimeLimit,
) -> Result<(), Failure> {
    let left = limit.end().saturating_duration_since(Instant::now());
    let mut reported = pin!(until_within(context, vm.clone(), Goal::CloudInit, left, |_| ()));
    let checked = async {
        phase.doing(&format!("waiting for {}: its cloud-init", vm.name));
        if let Some(result) = cloud_init::finished(context, vm, None).await {
            return result.map_err(CheckError::Ended);
        }
        let target = shell::find(context, vm, options).await.map_err(CheckError::Ended)?;
        ask(context, phase, vm, &target, Goal::CloudInit, limit).await
    };
    let checked = tokio::select! {
        biased;
        reported = &mut reported => {
            reported?;
            return result_after_report(context, vm, options, limit).await;
        }
        checked = checked => checked,
    };
    match checked {
        Err(CheckError::NoLogin(failure)) if may_report(vm) => {
            context.hint(&format!("{failure}; waiting for the guest to report"));
            phase.doing(&format!("waiting for {}: its cloud-init", vm.name));
            reported.await?;
            result_after_report(context, vm, options, limit).await
        }
        // cloud-init may have installed the agent in the meantime.
        Err(CheckError::NoLogin(failure)) => timeout_at(limit.end(), cloud_init::finished(context, vm, None))
            .await
            .ok()
            .flatten()
            .unwrap_or(Err(failure)),
        ended => Ok(ended?),
    }
}

/// Whether cloud-init has succeeded. The guest's report only shows that it has ended, so this asks the agent, or else
/// uses SSH. Fails if neither gives the result.
async fn result_after_report(
    context: &Context,
    vm: &Vm,
    options: &SshOptions,
    limit: TimeLimit,
) -> Result<(), Failure> {
    let end = limit.end().max(Instant::now() + END_WITHIN);
    let asked = async {
        let slow_until = if options.are_given() { None } else { Some(end + PAUSE) };
        let result = cloud_init::finished(context, vm, slow_until).await;
        if result.is_some() {
            return result;
        }
        let target = shell::find(context, vm, options).await.ok()?;
        answers(&target).await.ok()?;
        match cloud_init_over_ssh(context, vm, &target).await {
            Err(CheckError::NoLogin(_)) => None,
            ended => Some(ended.map_err(Failure::from)),
        }
    };
    let name = &vm.name;
    let again = Goal::CloudInit.follow(name);
    let (exit, cause, hint) = match timeout_at(end, asked).await {
        Ok(Some(result)) => return result,
        Ok(None) => {
            let hint = format!("{again} -l USER -i KEY; or read its console: waifuctl logs {name}");
            (Exit::Failed, "neither a guest agent nor SSH could be asked", hint)
        }
        Err(_) => (Exit::TimedOut, "the guest has not answered in time", again),
    };
    Err(Failure::ended(exit, format!("cloud-init of {name} has ended, but its result is unknown: {cause}"), hint))
}

/// Whether the guest may have been configured to report. The cluster's own vendor-data can also prevent it, but is not
/// known here.
const fn may_report(vm: &Vm) -> bool {
    !matches!(vm.datasource, Datasource::Ec2) && matches!(vm.imds, Imds::Any) && vm.network_config.is_none()
}

/// Waits for a state that can only be checked inside the guest, until the time limit or Ctrl-C.
pub(crate) async fn inside(
    context: &Context,
    phase: &Phase,
    vm: &Vm,
    options: &SshOptions,
    goal: Goal,
    limit: TimeLimit,
) -> Result<(), Failure> {
    let target = shell::find(context, vm, options).await?;
    let asked = async {
        shell::explain_closed(context, vm, &target).await;
        ask(context, phase, vm, &target, goal, limit).await
    };
    tokio::select! {
        end = asked => Ok(end?),
        () = interrupt() => Err(Failure::ended(
            Exit::TimedOut,
            format!("stopped waiting; the guest of {} keeps running", vm.name),
            goal.follow(&vm.name),
        )),
    }
}

async fn ask(
    context: &Context,
    phase: &Phase,
    vm: &Vm,
    target: &SshTarget,
    goal: Goal,
    limit: TimeLimit,
) -> Result<(), CheckError> {
    phase.doing(&format!("waiting for {}: its SSH server", vm.name));
    loop {
        let why = match answers(target).await {
            Ok(()) => break,
            Err(why) => without_number(&why).to_owned(),
        };
        phase.doing(&format!("waiting for {}: its SSH server ({why})", vm.name));
        if Instant::now() + PAUSE >= limit.end() {
            return Err(CheckError::Ended(limit.over(goal, vm, &why)));
        }
        tokio::time::sleep(PAUSE).await;
    }
    if goal == Goal::CloudInit {
        phase.doing(&format!("waiting for {}: its cloud-init", vm.name));
        let asked = cloud_init_over_ssh(context, vm, target);
        tokio::time::timeout_at(limit.end(), asked)
            .await
            .unwrap_or_else(|_| Err(CheckError::Ended(limit.over(goal, vm, "cloud-init is still running"))))?;
    }
    Ok(())
}

/// Runs `cloud-init status --wait` in the guest, which returns when cloud-init has finished.
async fn cloud_init_over_ssh(context: &Context, vm: &Vm, target: &SshTarget) -> Result<(), CheckError> {
    let line = target.line(&["BatchMode=yes", "LogLevel=ERROR"], &cloud_init::COMMAND.map(str::to_owned));
    let mut command = Command::new("ssh");
    command.args(&line[1..]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let ended = command.output().await.map_err(|source| CheckError::NoLogin(Failure::Io { what: "ssh", source }))?;
    if let Some(result) = ended.status.code().and_then(|code| cloud_init::result(context, vm, code)) {
        return result.map_err(CheckError::Ended);
    }
    // The login failed, or something else than cloud-init answered. Cloud images tell root to log in as another user.
    let printed = if ended.stderr.is_empty() { ended.stdout } else { ended.stderr };
    let message = format!(
        "could not check cloud-init of {} over SSH: {}",
        vm.name,
        String::from_utf8_lossy(&printed).trim().lines().next().unwrap_or_default()
    );
    Err(CheckError::NoLogin(Failure::ended(Exit::Failed, message, format!("waifuctl shell {}", vm.name))))
}
