//! Several hosts on one machine, for tests that run real daemons.
//!
//! A lab has a number of hosts, with or without libvirtd, and a network between them that can be partitioned, disconnected, slow
//! or lossy. `tests/lab/hosts.sh` creates the hosts from namespaces and describes their network. This module only wraps it, so
//! that people and tests create hosts in the same way.
//!
//! ```text
//! Lab ── stdin ──▶ hosts.sh run ──▶ a first process for each host ──▶ libvirtd, waifud, QEMU …
//!                  ends with its      ends with hosts.sh               end with their host
//!                  standard input
//! ```
//!
//! So after a panic or even a `kill -9` of the test, no process, mount or interface of its hosts remains. This module must not
//! depend on waifud.

mod backup_targets;
mod ceph;
mod clock;
mod deadline;
mod disk;
mod host;
mod image;
mod latency;
mod power;
mod process;
mod redis;
mod registry;
mod ssh;
mod tailscaled;
mod tmux;
mod tofu;
mod web_server;
mod wire;

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};

pub use backup_targets::{BackupTargets, WEBHOOK};
pub use ceph::Ceph;
pub use clock::ShiftedClock;
pub(crate) use deadline::pause;
pub use deadline::{eventually, promptly};
pub use host::Host;
pub use image::{apps_image, debian_13_image, debian_image, live_image, probe_image, tiny_image};
pub use latency::AddedLatency;
pub use process::{Process, program};
pub use redis::Redis;
pub use registry::{Registry, app_servers, debian_mirror, docker_packages};
pub use ssh::SshKey;
pub use tailscaled::Tailscaled;
pub use tmux::Tmux;
pub use tofu::{Applying, Tofu};
pub use web_server::WebServer;
pub use wire::Wire;

const HOSTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/hosts.sh");
const RUNNING: &str = "/run/waifud-lab";

/// Hosts and the network between them, removed when dropped.
///
/// Labs are isolated from each other: parallel tests use the same addresses in different networks.
#[derive(Debug)]
pub struct Lab {
    name: String,
    hosts: Vec<Host>,
    wire: Wire,
    supervisor: Child,
    /// The supervisor ends when this is closed, which happens at the latest when this process ends.
    stdin: Option<ChildStdin>,
}

impl Lab {
    /// Starts `count` hosts, each with its own libvirtd, and waits until these answer. Needs root, and the tools from
    /// `tests/lab/install.sh`.
    pub fn new(count: usize) -> Result<Self> {
        Self::start(count, &[])
    }

    /// Starts `count` hosts without libvirtd. This is five times as fast, and enough for daemons on `test:///default`. Needs
    /// root.
    pub fn plain(count: usize) -> Result<Self> {
        Self::start(count, &["--plain"])
    }

    fn start(count: usize, options: &[&str]) -> Result<Self> {
        if !nix::unistd::geteuid().is_root() {
            bail!("hosts are made of namespaces, which needs root: run tests/lab/test.sh");
        }
        sweep();
        let name = fresh_name();
        let mut supervisor = Command::new(HOSTS)
            .args(["run", &count.to_string(), "--name", &name])
            .args(options)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot run {HOSTS}"))?;
        let stdin = supervisor.stdin.take();
        let mut first_line = String::new();
        if let Some(stdout) = supervisor.stdout.take() {
            BufReader::new(stdout).read_line(&mut first_line)?;
        }
        if first_line.trim_end() != "ready" {
            let mut reason = String::new();
            if let Some(mut stderr) = supervisor.stderr.take() {
                stderr.read_to_string(&mut reason)?;
            }
            bail!("the hosts did not start ({}): {reason}", supervisor.wait()?);
        }
        let directory = Path::new(RUNNING).join(&name);
        let hosts = (1..=count).map(|index| Host::open(&directory, index)).collect::<Result<_>>()?;
        let wire = Wire::open(&directory)?;
        Ok(Self { name, hosts, wire, supervisor, stdin })
    }

    /// The host `n<index>`, counted from 1 like its name and address.
    pub fn host(&self, index: usize) -> &Host {
        &self.hosts[index - 1]
    }

    /// Lets each host report 128 GiB of memory, so that its node accepts hundreds of VMs. They must not be started.
    pub fn with_much_memory(self) -> Result<Self> {
        let script = "mkdir -p /run/waifud; cd /run/waifud
            sed 's/^MemTotal:.*/MemTotal: 134217728 kB/' /proc/meminfo > meminfo; mount --bind meminfo /proc/meminfo";
        for host in self.hosts() {
            host.exec("sh", ["-ec", script])?;
        }
        Ok(self)
    }

    /// All hosts, n1 first.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// The network between the hosts.
    pub fn wire(&self) -> &Wire {
        &self.wire
    }

    fn stop(&mut self) -> Result<()> {
        drop(self.stdin.take());
        if eventually("the end of the hosts", Duration::from_secs(15), || self.supervisor.try_wait().ok()?).is_err() {
            self.supervisor.kill()?;
            self.supervisor.wait()?;
            down(&self.name)?;
        }
        Ok(())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let mut text = String::new();
        if std::thread::panicking() {
            text = self.hosts.iter().map(Host::log_tails).collect();
        }
        if let Err(error) = self.stop() {
            text += &format!("the lab {} could not be removed: {error:#}\n", self.name);
        }
        report(&text);
    }
}

/// Prints information about a failed test to the output that the test runner captures.
#[allow(clippy::print_stderr, reason = "the standard error of a test is its report")]
fn report(text: &str) {
    if !text.is_empty() {
        eprint!("{text}");
    }
}

/// A name that contains this process's id, so that `sweep` can find labs whose test has ended.
fn fresh_name() -> String {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    format!("t{}-{}", std::process::id(), COUNTER.fetch_add(1, Ordering::Relaxed))
}

/// Removes the files of labs whose tests were killed together with their supervisors. Failures are ignored, because leftover
/// files only cost disk space.
fn sweep() {
    let Ok(entries) = std::fs::read_dir(RUNNING) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let owner = name.strip_prefix('t').and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        if owner.is_some_and(|pid| !Path::new("/proc").join(pid.to_string()).exists()) {
            let _left_for_the_next_test = down(&name);
        }
    }
}

fn down(name: &str) -> Result<()> {
    checked(Command::new(HOSTS).args(["down", "--name", name])).map(drop)
}

/// Runs a command to its end and returns its output. If it fails, the error contains the output.
fn checked(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{command:?} failed ({}): {}{}", output.status, stdout.trim(), stderr.trim());
    }
    Ok(stdout)
}

/// Reads the id of the process that holds the namespaces of a host or of the network.
fn holder(directory: &Path) -> Result<String> {
    let path: PathBuf = directory.join("holder");
    Ok(std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?.trim().to_owned())
}
