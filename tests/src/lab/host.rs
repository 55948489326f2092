//! One host of a lab: running programs on it, its files, its libvirtd and its network link.

use serde_json::Value;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, io};
use waifud_model::ids::VmId;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use super::{Process, checked, eventually, holder};

/// libvirtd's PID file. The default path is outside the directories that each host has for itself.
const LIBVIRTD_PID: &str = "/run/libvirt/libvirtd.pid";
const LIBVIRTD_LOG: &str = "/var/log/libvirt/libvirtd.log";
/// After SIGTERM, libvirtd waits up to 30 s for its threads (`virNetDaemonRun`) and then exits without them.
const LIBVIRTD_GRACE: Duration = Duration::from_secs(45);
/// The limit for the kernel to remove a killed process on a busy machine.
const DEATH: Duration = Duration::from_secs(20);
/// Prints where the threads of process `$0` wait in the kernel and, if gdb is installed, their backtraces.
const WHEREABOUTS: &str = r#"
for task in /proc/$0/task/*; do echo "$(cat "$task/comm"): $(cat "$task/wchan")"; done
! command -v gdb > /dev/null || timeout 30 gdb -p "$0" -batch -ex 'thread apply all backtrace' 2> /dev/null"#;

#[derive(Debug)]
pub struct Host {
    name: String,
    address: Ipv4Addr,
    /// The host's own files, and the logs of its programs.
    directory: PathBuf,
    holder: String,
    started: AtomicU32,
}

impl Host {
    pub(super) fn open(lab: &Path, index: usize) -> Result<Self> {
        let name = format!("n{index}");
        let directory = lab.join(&name);
        let last = u8::try_from(index).context("a lab has at most 99 hosts")?;
        fs::create_dir_all(directory.join("log"))?;
        let holder = holder(&directory)?;
        Ok(Self { name, address: Ipv4Addr::new(192, 0, 2, last), directory, holder, started: AtomicU32::new(0) })
    }

    /// The host's name, such as `n1`, which is also its host name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The id of the host's first process. No host of any other lab has it.
    pub fn pid(&self) -> &str {
        &self.holder
    }

    /// The address on the lab's network.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Translates a path on the host to the path outside. This works for the directories that each host has for itself: those of
    /// waifud and libvirt in `/etc`, `/run` and `/var/lib`, and those of libvirt in `/var/log` and `/var/cache`.
    pub fn path(&self, path: &str) -> PathBuf {
        self.directory.join(path.trim_start_matches('/'))
    }

    /// A command that runs on this host, in its root directory, when it is started.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--target", &self.holder, "--net", "--mount", "--uts", "--wd=/"])
            .arg(format!("--pid=/proc/{}/ns/pid_for_children", self.holder))
            .arg("--")
            .arg(program);
        command
    }

    /// Runs a program to its end and returns its output. If the program fails, the error contains its output.
    pub fn exec<A: AsRef<OsStr>>(
        &self,
        program: impl AsRef<OsStr>,
        args: impl IntoIterator<Item = A>,
    ) -> Result<String> {
        checked(self.command(program).args(args))
    }

    /// Starts a program that runs until it is stopped or the handle is dropped. Its output goes to a log file. Fails if the
    /// program ends immediately.
    pub fn spawn<A: AsRef<OsStr>>(
        &self,
        program: impl AsRef<OsStr>,
        args: impl IntoIterator<Item = A>,
    ) -> Result<Process> {
        let program = program.as_ref();
        let base = Path::new(program).file_name().unwrap_or(program).to_string_lossy();
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let log = self.directory.join("log").join(format!("{number:03}-{base}"));
        let mut command = self.command("sh");
        command.args(["-c", r#""$@"; exit $?"#, "sh"]).arg(program).args(args);
        Process::start(command, log)
    }

    /// The files of a VM's first root disk in the default pool, from the one that a guest writes to downwards, without the image.
    pub fn root_files(&self, vm: VmId) -> Result<Vec<String>> {
        let (pool, first) = ("/var/lib/waifud/volumes", format!("{vm}.qcow2"));
        let path = self.path(&format!("{pool}/{vm}.tree.json"));
        let tree: Value = if path.exists() { serde_json::from_slice(&std::fs::read(path)?)? } else { Value::Null };
        let top = tree["disks"][&first].as_str().unwrap_or(&first);
        let chain = std::iter::successors(Some(top), |file| tree["files"][file]["parent"].as_str());
        Ok(chain.map(|file| format!("{pool}/{file}")).collect())
    }

    /// The IPv4 addresses that a name server returns to this host for a name.
    pub fn resolve(&self, name: &str, server: &str) -> Result<Vec<String>> {
        let answer = self.exec("drill", [&format!("@{server}"), name, "A"])?;
        // Records have the form `name. TTL IN A address`; all other lines are comments.
        let records = answer.lines().filter(|line| !line.starts_with(';')).map(str::split_whitespace);
        Ok(records.filter_map(|mut words| (words.nth(3)? == "A").then(|| words.next())?).map(str::to_owned).collect())
    }

    /// Whether one of its interfaces has this address.
    pub fn has_address(&self, address: &str) -> bool {
        self.exec("ip", ["address", "show", "to", address]).is_ok_and(|found| !found.is_empty())
    }

    /// Disconnects the host's network cable: its interface loses the carrier.
    pub fn link_down(&self) -> Result<()> {
        self.link("down")
    }

    /// Reconnects the network cable.
    pub fn link_up(&self) -> Result<()> {
        self.link("up")
    }

    fn link(&self, state: &str) -> Result<()> {
        let wire = self.directory.with_file_name("lan");
        super::wire::on_the_wire(&holder(&wire)?, ["ip", "link", "set", &self.name, state])
    }

    /// Kills libvirtd, like a crash. Guests keep running.
    pub fn libvirtd_kill(&self) -> Result<()> {
        self.stop_libvirtd(Signal::SIGKILL)
    }

    pub fn libvirtd_signal(&self, signal: Signal) -> Result<()> {
        self.signal(&self.libvirtd_pid()?, signal)
    }

    fn libvirtd_pid(&self) -> Result<String> {
        Ok(fs::read_to_string(self.path(LIBVIRTD_PID)).context("libvirtd does not run")?.trim().to_owned())
    }

    /// With the shell's builtin `kill`, because a small machine may have no other.
    fn signal(&self, pid: &str, signal: Signal) -> Result<()> {
        let name = signal.as_str().trim_start_matches("SIG");
        self.exec("sh", ["-c", &format!("kill -s {name} {pid}")]).map(drop)
    }

    /// Starts libvirtd and waits until it answers. Gives up after 20 s.
    pub fn libvirtd_start(&self) -> Result<()> {
        self.exec("libvirtd", ["--daemon", "--pid-file", LIBVIRTD_PID])?;
        eventually(&format!("libvirtd of {}", self.name), Duration::from_secs(20), || {
            self.exec("virsh", ["--quiet", "--connect", "qemu:///system", "version"]).ok()
        })?;
        Ok(())
    }

    /// Restarts libvirtd, like an upgrade. If libvirtd does not end in time, it is killed, like a service manager does. In that
    /// case, its backtraces and log are written to standard error, even if the test succeeds.
    pub fn libvirtd_restart(&self) -> Result<()> {
        self.stop_libvirtd(Signal::SIGTERM)?;
        self.libvirtd_start()
    }

    fn stop_libvirtd(&self, signal: Signal) -> Result<()> {
        let pid = self.libvirtd_pid()?;
        let send = |signal| self.signal(&pid, signal);
        let ends_within = |limit| {
            eventually(&format!("the end of libvirtd of {}", self.name), limit, || {
                self.exec("test", ["!", "-d", &format!("/proc/{pid}")]).ok()
            })
        };
        send(signal)?;
        if signal != Signal::SIGKILL && ends_within(LIBVIRTD_GRACE).is_err() {
            let threads = self.exec("sh", ["-c", WHEREABOUTS, &pid]).unwrap_or_else(|error| format!("{error:#}"));
            let log = tail(&self.path(LIBVIRTD_LOG));
            // Written directly to stderr, because the test runner shows captured output only for failed tests.
            writeln!(
                io::stderr(),
                "libvirtd of {} did not end within {LIBVIRTD_GRACE:?} and is killed. Its threads:\n{threads}\n\
                 Its log:\n{log}",
                self.name
            )?;
            send(Signal::SIGKILL)?;
        }
        ends_within(DEATH).map(drop)
    }

    /// The last lines of all logs, for the report of a failed test.
    pub(super) fn log_tails(&self) -> String {
        let mut tails = String::new();
        let Ok(logs) = fs::read_dir(self.directory.join("log")) else { return tails };
        let mut logs: Vec<PathBuf> = logs.flatten().map(|entry| entry.path()).collect();
        logs.sort();
        logs.push(self.path(LIBVIRTD_LOG));
        for log in logs.into_iter().filter(|log| log.exists()) {
            let file = log.file_name().unwrap_or_default().to_string_lossy();
            let _into_a_string = writeln!(tails, "--- {} {file}, last lines ---\n{}", self.name, tail(&log));
        }
        tails
    }
}

/// The last lines of a log.
fn tail(log: &Path) -> String {
    let text = String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}
