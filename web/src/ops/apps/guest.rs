//! Calls the program of an app's guest. A guest is not trusted, so the time and the size of its answers are limited.

use super::Job;
use crate::{
    app::App,
    problem::{Failure, conflict},
};
use futures::StreamExt as _;
use serde::{Deserialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waifud_api::{
    agent::{Base64, ExecOutput, ExecRequest},
    app::{self as wire, AppLine, PROGRAM},
    problem::ProblemCode,
};
use waifud_control::{ports::AgentError, view::vm_status};
use waifud_model::{
    observed::VmState,
    vm::{Desired, Vm},
};

/// How long a guest may take to boot, and a verb that waits for nothing else to end. An emulated guest on a busy host needs it.
pub(super) const SOON: Duration = Duration::from_mins(10);
/// How long pulling and building may take.
const FETCH_WITHIN: Duration = Duration::from_hours(4);
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(500);
const ANSWER_MAX: usize = 1 << 20;
/// The lines of a job wait in memory for a slow client.
const LINES_MAX: usize = 5000;
const LINE_MAX: usize = 1000;

/// The program has given no result, or its result is a failure.
#[derive(Debug)]
pub(super) enum GuestError {
    Agent(AgentError),
    Refused(Refused),
}

#[derive(Debug, Deserialize)]
pub(super) struct Refused {
    pub(super) error: String,
    remedy: Option<String>,
}

impl GuestError {
    fn refused(error: impl Into<String>) -> Self {
        Self::Refused(Refused { error: error.into(), remedy: None })
    }

    pub(super) fn about(self, vm: &Vm) -> Failure {
        let name = &vm.name;
        match self {
            Self::Agent(AgentError::Absent | AgentError::Silent | AgentError::Unanswered) => {
                let remedy = format!("its console may say why: waifuctl logs {name}");
                conflict(ProblemCode::NotRunning, format!("the guest of {name} does not answer"), remedy)
            }
            Self::Agent(error) => Failure::Agent { vm: name.clone(), error },
            Self::Refused(Refused { error, remedy }) => {
                let remedy = remedy.unwrap_or_else(|| "waifuctl compose ps -n NAME".to_owned());
                let words = plain(&remedy).split(' ').map(|word| with_name(word, vm)).collect::<Vec<_>>();
                conflict(ProblemCode::AppFailed, plain(&error), words.join(" "))
            }
        }
    }
}

/// `NAME` is the VM in a word such as `NAME:/srv`, but not in `HOSTNAME`.
fn with_name(word: &str, vm: &Vm) -> String {
    let rest = word.strip_prefix("NAME").filter(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'));
    rest.map_or_else(|| word.to_owned(), |rest| format!("{}{rest}", vm.name))
}

/// A guest's text as one short line.
pub(super) fn plain(text: &str) -> String {
    text.trim_end().chars().map(|c| if c.is_control() { ' ' } else { c }).take(LINE_MAX).collect()
}

/// Runs a command to its end, and returns its exit code and its standard output. `on_line` gets its standard error.
pub(super) async fn execute(
    app: &App,
    vm: &Vm,
    request: ExecRequest,
    mut on_line: impl FnMut(String),
) -> Result<(i32, Vec<u8>), GuestError> {
    let mut output = app.agents.exec(vm.id, request).await.map_err(GuestError::Agent)?;
    let (mut answer, mut line) = (Vec::new(), Vec::new());
    let mut end_line = |line: &mut Vec<u8>| {
        let text = plain(&String::from_utf8_lossy(&std::mem::take(line)));
        if !text.is_empty() {
            on_line(text);
        }
    };
    loop {
        match output.next().await {
            Some(ExecOutput::Stdout { data }) if answer.len() + data.0.len() <= ANSWER_MAX => answer.extend(data.0),
            Some(ExecOutput::Stdout { .. }) => return Err(GuestError::refused("the guest's answer is too long")),
            Some(ExecOutput::Stderr { data }) => {
                for byte in data.0 {
                    if matches!(byte, b'\n' | b'\r') {
                        end_line(&mut line);
                    } else if line.len() < LINE_MAX {
                        line.push(byte);
                    }
                }
            }
            Some(ExecOutput::Exited { code }) => {
                end_line(&mut line);
                return Ok((code, answer));
            }
            Some(ExecOutput::Other) => {}
            Some(ExecOutput::Lost { .. }) | None => return Err(GuestError::Agent(AgentError::Unanswered)),
        }
    }
}

async fn call<T: DeserializeOwned>(
    app: &App,
    vm: &Vm,
    (words, stdin): (&[&str], Option<Vec<u8>>),
    within: Duration,
    on_line: impl FnMut(String),
) -> Result<T, GuestError> {
    let command = [PROGRAM].iter().chain(words).map(ToString::to_string).collect();
    let ended = timeout(within, execute(app, vm, ExecRequest { command, stdin: stdin.map(Base64) }, on_line)).await;
    let (code, answer) = ended.map_err(|_| GuestError::Agent(AgentError::Unanswered))??;
    // The parser's message could quote a secret.
    let unclear = |_| GuestError::refused(format!("the guest gave no answer to {}; its exit code is {code}", words[0]));
    match code {
        0 => serde_json::from_slice(&answer).map_err(unclear),
        // A signal has ended it, as at a shutdown.
        129.. => Err(GuestError::Agent(AgentError::Unanswered)),
        _ => Err(serde_json::from_slice(&answer).map_or_else(unclear, GuestError::Refused)),
    }
}

pub(super) async fn status(app: &App, vm: &Vm, within: Duration) -> Result<wire::App, GuestError> {
    call(app, vm, (&["status"], None), within, drop).await
}

/// Whether the guest that runs is that of this record. After a restore, the previous one runs for some more seconds.
pub(super) fn is_current(app: &App, vm: &Vm) -> bool {
    let status = vm_status(vm, &app.observed());
    vm.desired == Desired::Running && status.state == VmState::Running && !status.pending
}

impl Job {
    /// Calls a verb, and passes its progress on to the client.
    pub(super) async fn call<T: DeserializeOwned>(
        &mut self,
        words: &[&str],
        stdin: Option<Vec<u8>>,
        within: Duration,
    ) -> Result<T, GuestError> {
        let Self { app, vm, client, lines, .. } = self;
        let pass_on = |text| {
            *lines += 1;
            if *lines <= LINES_MAX {
                client.send(AppLine::Output { text }).ok();
            }
        };
        call(app, vm, (words, stdin), within, pass_on).await
    }

    /// The same for a verb that `task cancel` ends.
    pub(super) async fn call_long<T: DeserializeOwned>(
        &mut self,
        words: &[&str],
        within: Duration,
    ) -> Result<T, GuestError> {
        let task = self.task.clone();
        let ended = task.cancellable(self.call(words, None, within)).await;
        ended.unwrap_or_else(|_| Err(GuestError::refused("the task was cancelled")))
    }

    /// The same for a verb that pulls and builds images.
    pub(super) async fn download<T: DeserializeOwned>(&mut self, verb: &str) -> Result<T, Failure> {
        self.call_long(&[verb], FETCH_WITHIN).await.map_err(|mut error| {
            let outside = self.vm.spec.outside;
            if let GuestError::Refused(Refused { remedy: Some(remedy), .. }) = &mut error
                && !outside.is_all()
            {
                *remedy += &format!(". It has --outside {outside}, and a registry in the LAN needs --outside all");
            }
            error.about(&self.vm)
        })
    }

    /// The same for a short verb without a result.
    pub(super) async fn tell(&mut self, verb: &str) -> Result<(), Failure> {
        self.call::<serde::de::IgnoredAny>(&[verb], None, SOON).await.map(drop).map_err(|error| error.about(&self.vm))
    }

    /// Waits until the guest of the present record answers. The inner error is the last one before the time was over.
    pub(super) async fn reach(&mut self) -> Result<Result<wire::App, GuestError>, Failure> {
        let mut until = Instant::now() + SOON;
        loop {
            self.reread().await?;
            if self.vm.desired != Desired::Running {
                return Err(GuestError::Agent(AgentError::Off).about(&self.vm));
            }
            let error = match is_current(&self.app, &self.vm) {
                true => match status(&self.app, &self.vm, SOON).await {
                    Ok(status) => return Ok(Ok(status)),
                    Err(error) => error,
                },
                false => GuestError::Agent(AgentError::Absent),
            };
            if vm_status(&self.vm, &self.app.observed()).state == VmState::Fetching {
                until = Instant::now() + SOON;
            }
            if Instant::now() >= until {
                return Ok(Err(error));
            }
            sleep(ASK_AGAIN).await;
        }
    }

    pub(super) async fn status(&mut self) -> Result<wire::App, Failure> {
        self.reach().await?.map_err(|error| error.about(&self.vm))
    }
}
