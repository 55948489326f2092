//! Runs commands in guests.
//!
//! The agent returns captured output only after the end of a command, and libvirt loses answers above 4 MiB. So a small
//! script sends the output to files, which are read while they grow:
//!
//! ```text
//!   command ──> pipe ──> cat ──> file in /tmp ──> guest-file-read ──> ExecOutput
//! ```
//!
//! The pipe is needed because scripts write to `/dev/stderr`, which would truncate a file. The agent reports the end of
//! the command once both `cat` have ended, so nothing is missing then. As with `ssh`, a background process that keeps
//! the output open delays the end.

use super::{Agent, AgentError, Hypervisor, PIECE};
use bytes::Bytes;
use futures::stream;
use serde::Deserialize;
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use waifud_api::agent::{Base64, ExecOutput, ExecRequest};
use waifud_common::retry::backoff;
use waifud_model::ids::VmId;

/// How many pieces of output may wait for a slow client. Then the output stays in the guest.
const QUEUE: usize = 4;
/// The pause between two looks at a command: at first, and at most.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// How long one of our own scripts may take. Each makes a few system calls.
const SCRIPT_WITHIN: Duration = Duration::from_secs(10);
/// How long a command may take to end after a signal.
const SIGNAL_WITHIN: Duration = Duration::from_secs(5);
/// The exit code of a command whose end the agent does not explain.
const UNKNOWN: i32 = 255;

/// Starts the command `$3…` with its output in the new directory `$1`, and its input from the file `$2`, if given.
/// The files `out` and `err` exist only after all pipes are open, so the directory can be removed as soon as they do.
/// The command gets a session of its own, so that a signal can reach all its processes.
const START: &str = r#"
dir=$1
input=$2
shift 2
if [ -n "$input" ]; then
    exec <"$input"
    rm "$input"
fi
mask=$(umask)
umask 077
mkdir "$dir" && mkfifo "$dir/1" "$dir/2" || exit 125
(cat <"$dir/1" >"$dir/out" &)
(cat <"$dir/2" >"$dir/err" &)
exec 3>"$dir/1" 4>"$dir/2"
umask "$mask"
HOME=${HOME:-/root}
export HOME
if command -v setsid >/dev/null 2>&1; then
    set -- setsid "$@"
fi
exec "$@" >&3 2>&4 3>&- 4>&-
"#;

/// Removes the files of a command.
const REMOVE: &str = r#"rm -rf "$1" "$1.in""#;

/// Sends the signal `$2` to the command's session, or to the command alone if it has none.
const SIGNAL: &str = r#"kill "-$2" "-$1" 2>/dev/null || kill "-$2" "$1""#;

#[derive(Deserialize)]
struct Started {
    pid: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Status {
    exited: bool,
    exitcode: Option<i32>,
    signal: Option<i32>,
    err_data: Option<Base64>,
}

impl Status {
    fn code(&self) -> i32 {
        // As shells report it.
        self.exitcode.or(self.signal.map(|signal| 128 + signal)).unwrap_or(UNKNOWN)
    }

    /// What our own script wrote to its standard error.
    fn message(&self) -> String {
        let printed = self.err_data.as_ref().map(|data| String::from_utf8_lossy(&data.0).trim().to_owned());
        printed.filter(|text| !text.is_empty()).unwrap_or_else(|| format!("exit code {}", self.code()))
    }
}

impl Agent<'_> {
    /// Starts a script with these arguments, and returns its process id.
    async fn start(self, script: &str, words: &[&str], input: Vec<u8>) -> Result<i64, AgentError> {
        let mut arguments = vec!["-c", script, "sh"];
        arguments.extend(words);
        let arguments = json!({
            "path": "/bin/sh",
            "arg": arguments,
            "input-data": Base64(input),
            "capture-output": true,
        });
        self.ask::<Started>("guest-exec", arguments).await.map(|started| started.pid)
    }

    async fn status(self, pid: i64) -> Result<Status, AgentError> {
        self.ask("guest-exec-status", json!({ "pid": pid })).await
    }

    /// Runs a short script. The inner error is its message if it failed. [`AgentError::Refused`] means that the guest
    /// has no `/bin/sh`.
    pub(super) async fn script(self, script: &str, words: &[&str]) -> Result<Result<(), String>, AgentError> {
        let pid = self.start(script, words, Vec::new()).await?;
        let status = self.patient().end(pid, SCRIPT_WITHIN).await?.ok_or(AgentError::Unanswered)?;
        Ok(if status.code() == 0 { Ok(()) } else { Err(status.message()) })
    }

    /// Waits for the end of a process; none if it runs longer than this.
    async fn end(self, pid: i64, within: Duration) -> Result<Option<Status>, AgentError> {
        let until = Instant::now() + within;
        let mut looks = 0;
        loop {
            let status = self.status(pid).await?;
            if status.exited {
                return Ok(Some(status));
            }
            if Instant::now() >= until {
                return Ok(None);
            }
            looks += 1;
            sleep(backoff(PAUSE.0, PAUSE.1, looks)).await;
        }
    }
}

/// Runs a command in a guest, and returns its output and its end. The command is ended when the receiver is dropped.
/// `name` is part of a file's name in the guest: it must be unique, and no user of the guest may guess it. After an error, the
/// command has not run.
pub async fn exec(
    hypervisor: Arc<dyn Hypervisor>,
    vm: VmId,
    name: &str,
    request: ExecRequest,
) -> Result<mpsc::Receiver<ExecOutput>, AgentError> {
    let (sender, output) = mpsc::channel(QUEUE);
    let dir = format!("/tmp/waifud-{name}");
    let pid = match begin(Agent::new(&*hypervisor, vm), &dir, request).await {
        Ok(pid) => pid,
        // It may run, so this must not look like a refusal, which clients may answer with a second attempt.
        Err(error @ (AgentError::Unanswered | AgentError::Hypervisor(_))) => {
            // The receiver exists and its queue is empty.
            let _ = sender.send(lost(&error)).await;
            return Ok(output);
        }
        Err(error) => return Err(error),
    };
    tokio::spawn(async move {
        let agent = Agent::new(&*hypervisor, vm).patient();
        Running { agent, dir, pid, files: None, removal: None }.run(&sender).await;
    });
    Ok(output)
}

async fn begin(agent: Agent<'_>, dir: &str, request: ExecRequest) -> Result<i64, AgentError> {
    let ExecRequest { command, stdin } = request;
    let mut stdin = stdin.unwrap_or_default().0;
    let mut file = String::new();
    if stdin.len() > PIECE {
        file = format!("{dir}.in");
        let contents = stream::iter([Ok(Bytes::from(std::mem::take(&mut stdin)))]);
        agent.write_file(&file, None, contents).await?;
    }
    let mut words = vec![dir, file.as_str()];
    words.extend(command.iter().map(String::as_str));
    agent.start(START, &words, stdin).await
}

fn lost(error: &AgentError) -> ExecOutput {
    ExecOutput::Lost { detail: error.to_string() }
}

struct Running<'a> {
    agent: Agent<'a>,
    dir: String,
    pid: i64,
    /// The open files with the standard output and the standard error, once they exist.
    files: Option<[i64; 2]>,
    /// The process that removes the directory. The agent remembers it until its end was read.
    removal: Option<i64>,
}

impl Running<'_> {
    async fn run(mut self, client: &mpsc::Sender<ExecOutput>) {
        let end = tokio::select! {
            end = self.follow(client) => Some(end),
            () = client.closed() => None,
        };
        match end {
            Some(end) => {
                // The client may have left in this moment.
                let _ = client.send(end.unwrap_or_else(|error| lost(&error))).await;
            }
            None => self.kill().await,
        }
        self.clean_up().await;
    }

    /// Passes the output on until the command ends.
    async fn follow(&mut self, client: &mpsc::Sender<ExecOutput>) -> Result<ExecOutput, AgentError> {
        let mut looks = 1;
        loop {
            let status = self.agent.status(self.pid).await?;
            if self.files.is_none() {
                self.open().await?;
            }
            let wrote = self.pass_on(client, status.exited).await?;
            if status.exited {
                if self.files.is_none() {
                    return Ok(ExecOutput::Lost { detail: format!("it did not start: {}", status.message()) });
                }
                let code = status.code();
                // For example, the guest's disk was too full for the output.
                if let Some(data) = status.err_data.filter(|data| !data.0.is_empty()) {
                    let _ = client.send(ExecOutput::Stderr { data }).await;
                }
                return Ok(ExecOutput::Exited { code });
            }
            looks = if wrote { 1 } else { looks + 1 };
            sleep(backoff(PAUSE.0, PAUSE.1, looks)).await;
        }
    }

    /// Opens the files with the output if they exist, and removes their directory, so that nothing is left in the guest
    /// even if this node fails.
    async fn open(&mut self) -> Result<(), AgentError> {
        let mut files = [0; 2];
        for (file, name) in files.iter_mut().zip(["out", "err"]) {
            match self.agent.open(&format!("{}/{name}", self.dir), "r").await {
                Ok(handle) => *file = handle,
                Err(AgentError::Refused(_)) => {
                    if name == "err" {
                        self.agent.close(files[0]).await;
                    }
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        self.files = Some(files);
        self.removal = self.agent.start(REMOVE, &[&self.dir], Vec::new()).await.ok();
        Ok(())
    }

    /// Passes new output on: one piece of each file, or everything after the end of the command. True if there was any.
    async fn pass_on(&self, client: &mpsc::Sender<ExecOutput>, all: bool) -> Result<bool, AgentError> {
        let Some([out, err]) = self.files else { return Ok(false) };
        let mut wrote = false;
        for file in [out, err] {
            loop {
                let data = Base64(self.agent.read(file).await?);
                if data.0.is_empty() {
                    break;
                }
                wrote = true;
                let output = if file == out { ExecOutput::Stdout { data } } else { ExecOutput::Stderr { data } };
                // If the client has left, `run` stops this.
                let _ = client.send(output).await;
                if !all {
                    break;
                }
            }
        }
        Ok(wrote)
    }

    /// Ends the command, if necessary by force.
    async fn kill(&self) {
        let pid = self.pid.to_string();
        for signal in ["TERM", "KILL"] {
            let ended = async {
                // An error means that there is no such process any more.
                let _ = self.agent.script(SIGNAL, &[&pid, signal]).await?;
                self.agent.end(self.pid, SIGNAL_WITHIN).await
            };
            match ended.await {
                Ok(None) => {}
                Ok(Some(_)) => return,
                Err(error) => {
                    return tracing::debug!(vm = %self.agent.vm, %error, "could not end a command in a guest");
                }
            }
        }
    }

    async fn clean_up(&self) {
        match self.files {
            Some(files) => {
                for file in files {
                    self.agent.close(file).await;
                }
            }
            None => drop(self.agent.script(REMOVE, &[&self.dir]).await),
        }
        if let Some(removal) = self.removal {
            drop(self.agent.status(removal).await);
        }
    }
}
