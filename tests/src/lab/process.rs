//! A program that runs on a host until the test stops it, and the paths of this workspace's programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::eventually;

/// A running program, killed when dropped.
///
/// There are two processes between the test and the program. `nsenter` is needed because a process cannot enter another process
/// namespace itself, only its children can. A shell is needed because nsenter stops together with its child and would miss the
/// child's end. Both end with the program, and the shell returns its status, or 128 plus the signal.
#[derive(Debug)]
pub struct Process {
    nsenter: Child,
    program: Pid,
    log: PathBuf,
}

impl Process {
    pub(super) fn start(mut command: Command, log: PathBuf) -> Result<Self> {
        let file = fs::File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let mut nsenter = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("cannot run {command:?}"))?;
        let found = eventually("the program's process", Duration::from_secs(5), || {
            if let Some(status) = nsenter.try_wait().transpose() {
                return Some(Err(anyhow!("{command:?} ended at once ({status:?}): {}", read(&log))));
            }
            let shell = first_child(i32::try_from(nsenter.id()).ok()?)?;
            first_child(shell).map(Ok)
        })?;
        Ok(Self { nsenter, program: Pid::from_raw(found?), log })
    }

    /// The program's process id in this process's namespace, for `/proc`.
    pub fn pid(&self) -> i32 {
        self.program.as_raw()
    }

    /// The program's output until now, including standard error.
    pub fn log(&self) -> String {
        read(&self.log)
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.nsenter.try_wait(), Ok(None))
    }

    /// Sends a signal to the program: `SIGSTOP` freezes it, `SIGCONT` resumes it.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        // The process id cannot be reused while the shell runs, because the shell ends as soon as it has reaped the program.
        if !self.is_running() {
            bail!("the program ended before {signal}: {}", self.log());
        }
        kill(self.program, signal).with_context(|| format!("cannot send {signal}"))
    }

    /// Kills the program, like a crash or the kernel's OOM killer, and waits for its end. Fails if it had already ended,
    /// because a test that kills a program expects it to run.
    pub fn kill9(&mut self) -> Result<()> {
        self.signal(Signal::SIGKILL)?;
        let status = self.wait(Duration::from_secs(10))?;
        if status.code() != Some(128 + Signal::SIGKILL as i32) {
            bail!("the program ended by itself ({status}): {}", self.log());
        }
        Ok(())
    }

    /// Sends SIGTERM, like a service manager, and waits for the program's end. Fails if it had already ended.
    pub fn terminate(&mut self, limit: Duration) -> Result<ExitStatus> {
        self.signal(Signal::SIGTERM)?;
        self.wait(limit)
    }

    /// Waits for the program's end.
    pub fn wait(&mut self, limit: Duration) -> Result<ExitStatus> {
        eventually("the end of the program", limit, || self.nsenter.try_wait().transpose())?
            .context("cannot wait for the program")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() && kill(self.program, Signal::SIGKILL).is_ok() {
            // The process is already dead; this reaps it.
            let _reaped = self.nsenter.wait();
        }
    }
}

/// The path of a program of this workspace, for [`super::Host::spawn`]. It is in the nearest directory above the running
/// test. For a test, cargo builds only the programs of the test's own crate.
pub fn program(name: &str) -> Result<PathBuf> {
    let test = std::env::current_exe().context("this program has no path")?;
    let found = test.ancestors().skip(1).map(|directory| directory.join(name)).find(|path| path.is_file());
    found.with_context(|| format!("{name} is in no directory above {}: run tests/lab/build.sh", test.display()))
}

fn first_child(pid: i32) -> Option<i32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next()?.parse().ok()
}

fn read(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned()
}
