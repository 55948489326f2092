//! Calls `qemu-img` with limited memory, CPU time and wall time, bounded output, and access only to the files that the
//! call needs, because strangers may have made the images. Returns its standard output, or an error with its messages.
//! This module does not interpret images.

pub use super::confine::Files;

use super::confine::confined;
use std::{
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::{Child, Command},
};

/// Most bytes of output that are read; a longer report is cut. `info` and `check` of honest images stay below 10 KiB.
const OUTPUT_MAX: u64 = 1 << 20;
/// Address space of the process. `check` of a full 2 TiB image needs about 100 MiB of reference counts.
const MEMORY: u64 = 2 << 30;

/// What a process may use besides memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    cpu_seconds: u32,
    /// How long it may take in all.
    pub(super) patience: Duration,
    pub(super) file_size: Option<u64>,
}

impl Budget {
    /// For reading and writing metadata. `check` of a full 2 TiB image takes a few CPU seconds, and minutes on a slow disk.
    const METADATA: Self = Self { cpu_seconds: 120, patience: Duration::from_mins(10), file_size: None };
    /// For unpacking or converting all data. bzip2, the slowest, needs about an hour for the largest usual image.
    pub(super) const DATA: Self = Self { cpu_seconds: 3600, patience: Duration::from_hours(2), file_size: None };
}

#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("cannot run {program}; is it installed?")]
    Start { program: &'static str, source: io::Error },
    #[error("{program} {command} did not end within {after:?}")]
    Timeout { program: &'static str, command: String, after: Duration },
    #[error("{program} {command} failed ({status}): {message}")]
    Failed {
        program: &'static str,
        command: String,
        status: ExitStatus,
        /// Its standard error, on one line.
        message: String,
    },
    #[error("{program} {command} gave an answer that cannot be read")]
    Answer { program: &'static str, command: String, source: serde_json::Error },
}

/// How a call ended, and what it printed.
#[derive(Debug)]
pub struct Output {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    /// Standard error, on one line.
    pub message: String,
}

/// The program and what may be changed about its cage.
#[derive(Debug, Clone)]
pub struct QemuImg {
    program: PathBuf,
    budget: Budget,
}

impl Default for QemuImg {
    fn default() -> Self {
        Self { program: PathBuf::from("qemu-img"), budget: Budget::METADATA }
    }
}

const NAME: &str = "qemu-img";

impl QemuImg {
    /// Another program in its place, with less patience: for tests of what happens when it misbehaves.
    #[cfg(test)]
    pub(crate) fn replaced(program: impl Into<PathBuf>, patience: Duration) -> Self {
        Self { program: program.into(), budget: Budget { patience, ..Budget::METADATA } }
    }

    /// The program for copying or merging all data of a VM's disk, which may have terabytes.
    pub(crate) fn for_whole_disks() -> Self {
        const WEEK_S: u32 = 7 * 24 * 3600;
        Self::default().with(Budget {
            cpu_seconds: WEEK_S,
            patience: Duration::from_secs(WEEK_S.into()),
            file_size: None,
        })
    }

    pub(super) fn with(&self, budget: Budget) -> Self {
        Self { budget, ..self.clone() }
    }

    /// Runs a sub-command, which can open only `files`, and gives its output, however it ended. It is killed if it does not
    /// end in time.
    pub async fn run(&self, command: &str, arguments: &[&str], files: Files<'_>) -> Result<Output, ToolError> {
        let start = |source| ToolError::Start { program: NAME, source };
        let arguments = [&[command], arguments].concat();
        let mut child = spawn(&self.program, &arguments, files, self.budget).await.map_err(start)?;
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let whole = async { tokio::join!(child.wait(), drain(stdout), drain(stderr)) };
        let (status, stdout, stderr) = tokio::time::timeout(self.budget.patience, whole).await.map_err(|_| {
            ToolError::Timeout { program: NAME, command: command.to_owned(), after: self.budget.patience }
        })?;
        status.and_then(|status| Output::new(status, stdout?, &stderr?)).map_err(start)
    }

    /// Runs a sub-command that has to succeed.
    pub async fn succeed(&self, command: &str, arguments: &[&str], files: Files<'_>) -> Result<Vec<u8>, ToolError> {
        let output = self.run(command, arguments, files).await?;
        if output.status.success() { Ok(output.stdout) } else { Err(output.failed(command)) }
    }
}

/// Starts a confined program with its output in pipes. It is killed when the result is dropped.
pub(super) async fn spawn(program: &Path, arguments: &[&str], files: Files<'_>, budget: Budget) -> io::Result<Child> {
    spawn_with(program, arguments, files, budget, [Stdio::null(), Stdio::piped()]).await
}

/// Runs `qemu-nbd` with its socket on standard output, and ends it if standard input closes without a line. While it starts, it
/// would forget a SIGTERM.
///
/// It may not create a socket, so it gets one as from systemd: as descriptor 3 (sd_listen_fds(3)). With these thresholds,
/// malloc reuses the buffer of a request instead of mapping new pages for each (mallopt(3)).
const NBD_SCRIPT: &str = "exec 3<&1 4<&0 < /dev/null >&2
    { read -r _ <&4 || kill -KILL $$; } 3<&- &
    export MALLOC_MMAP_THRESHOLD_=33554432 MALLOC_TRIM_THRESHOLD_=67108864 LISTEN_PID=$$ LISTEN_FDS=1
    exec qemu-nbd \"$@\" 4<&-";

/// Starts `qemu-nbd` for one client of `listener`. Without `files`, it is not confined.
///
/// It ends when that client disconnects, but only after a handshake. Otherwise it would outlive a daemon that crashes, with
/// its locks on the files. So it also ends when its input closes, until the caller has written a line there.
pub(crate) async fn serve_nbd(arguments: &[&str], files: Option<Files<'_>>, listener: OwnedFd) -> io::Result<Child> {
    let arguments = [&["-c", NBD_SCRIPT, "sh"], arguments].concat();
    let Some(files) = files else {
        let mut call = Command::new("sh");
        return call
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(listener)
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
    };
    let budget = QemuImg::for_whole_disks().budget;
    spawn_with(Path::new("sh"), &arguments, files, budget, [Stdio::piped(), listener.into()]).await
}

async fn spawn_with(
    program: &Path,
    arguments: &[&str],
    files: Files<'_>,
    budget: Budget,
    [input, output]: [Stdio; 2],
) -> io::Result<Child> {
    // prlimit sets the limits between fork and exec for us; the alternative is unsafe code of our own.
    let mut call = Command::new("prlimit");
    call.args([format!("--as={MEMORY}"), format!("--cpu={}", budget.cpu_seconds), "--core=0".to_owned()])
        .args(budget.file_size.map(|size| format!("--fsize={size}")))
        .arg(program)
        .args(arguments)
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| name == "PATH"))
        .env("LC_ALL", "C")
        .stdin(input)
        .stdout(output)
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let (child, restricted) = confined(program, files, move || call.spawn()).await?;
    if let Err(error) = restricted {
        // The doctor reports this with its consequences.
        tracing::debug!(error = &error as &dyn std::error::Error, ?program, "a program is not confined");
    }
    child
}

impl Output {
    /// The output of a process from [`spawn`]; an error if its program could not be run.
    pub(super) fn new(status: ExitStatus, stdout: Vec<u8>, stderr: &[u8]) -> io::Result<Self> {
        let message = String::from_utf8_lossy(stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        if matches!(status.code(), Some(126 | 127)) {
            // These codes are those of prlimit. The programs themselves use lower ones.
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        }
        Ok(Self { status, stdout, message })
    }

    pub fn failed(self, command: &str) -> ToolError {
        ToolError::Failed { program: NAME, command: command.to_owned(), status: self.status, message: self.message }
    }

    pub fn json<T: serde::de::DeserializeOwned>(&self, command: &str) -> Result<T, ToolError> {
        serde_json::from_slice(&self.stdout).map_err(|source| ToolError::Answer {
            program: NAME,
            command: command.to_owned(),
            source,
        })
    }
}

/// Reads a pipe to its end, so that the process never blocks on it, and keeps the beginning.
pub(crate) async fn drain(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut kept = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe).take(OUTPUT_MAX).read_to_end(&mut kept).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const PATIENCE: Duration = Budget::METADATA.patience;

    #[tokio::test]
    async fn a_failure_carries_what_was_said() {
        let error = QemuImg::default().succeed("info", &["/nonexistent/x"], Files::default()).await.unwrap_err();
        assert!(error.to_string().contains("No such file or directory"), "{error}");
    }

    #[tokio::test]
    async fn a_missing_program_is_named() {
        let missing = QemuImg::replaced("/nonexistent/qemu-img", PATIENCE);
        let error = missing.run("info", &[], Files::default()).await.unwrap_err();
        assert!(matches!(error, ToolError::Start { .. }), "{error}");
    }

    #[tokio::test]
    async fn what_hangs_is_killed() {
        let hanging = QemuImg::replaced("sleep", Duration::from_millis(50));
        let error = hanging.run("1000", &[], Files::default()).await.unwrap_err();
        assert!(matches!(error, ToolError::Timeout { .. }), "{error}");
    }

    #[tokio::test]
    async fn nbd_server_does_not_outlive_a_client_without_handshake() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, socket) = (dir.path().join("disk"), dir.path().join("socket"));
        fs::write(&disk, [0; 512]).unwrap();
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let (arguments, files) = (["-r", "-f", "raw", disk.to_str().unwrap()], Files { read: &[&disk], write: &[] });
        let mut server = serve_nbd(&arguments, Some(files), listener.into()).await.unwrap();
        tokio::net::UnixStream::connect(&socket).await.unwrap().read_exact(&mut [0; 8]).await.unwrap();
        drop(server.stdin.take());
        tokio::time::timeout(PATIENCE, server.wait()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn the_limits_are_in_force() {
        let script = "ulimit -v; ulimit -t; ulimit -c";
        let output = QemuImg::replaced("sh", PATIENCE).run("-c", &[script], Files::default()).await.unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("{}\n120\n0\n", MEMORY >> 10));
    }

    #[tokio::test]
    async fn endless_output_is_cut() {
        let zeros = Files { read: &[Path::new("/dev/zero")], write: &[] };
        let output = QemuImg::replaced("head", PATIENCE).run("-c", &["3000000", "/dev/zero"], zeros).await.unwrap();
        assert_eq!(output.stdout.len() as u64, OUTPUT_MAX);
    }

    #[tokio::test]
    async fn images_cannot_make_qemu_img_read_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let (secret, image) = (dir.path().join("secret"), dir.path().join("image"));
        fs::write(&secret, [7; 4096]).unwrap();
        let (secret_name, name) = (secret.to_str().unwrap(), image.to_str().unwrap());
        let create = ["create", "-q", "-f", "qcow2", "-F", "raw", "-b", secret_name, name];
        assert!(std::process::Command::new("qemu-img").args(create).status().unwrap().success());

        let (tool, chain) = (QemuImg::default(), ["-f", "qcow2", "--backing-chain", name]);
        let both = Files { read: &[&secret], write: &[&image] };
        tool.succeed("info", &chain, both).await.unwrap();
        let error = tool.succeed("info", &chain, Files { read: &[&image], write: &[] }).await.unwrap_err();
        assert!(error.to_string().contains("Permission denied"), "{error}");
    }

    #[tokio::test]
    async fn only_the_named_file_can_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "old").unwrap();
        let shell = QemuImg::replaced("sh", PATIENCE);
        let write = ["printf new > \"$0\"", path.to_str().unwrap()];
        shell.succeed("-c", &write, Files { read: &[&path], write: &[] }).await.unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        shell.succeed("-c", &write, Files { read: &[], write: &[&path] }).await.unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
    }

    #[tokio::test]
    async fn process_has_no_capabilities() {
        let proc = Files { read: &[Path::new("/proc")], write: &[] };
        let status = QemuImg::replaced("grep", PATIENCE).succeed("CapPrm", &["/proc/self/status"], proc).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&status), "CapPrm:\t0000000000000000\n");
    }

    #[tokio::test]
    async fn sockets_and_changed_permissions_are_refused() {
        let perl = QemuImg::replaced("perl", PATIENCE);
        for call in ["socket(my $s, AF_UNIX, SOCK_STREAM, 0) or die $!", "chmod(0600, '/nonexistent') or die $!"] {
            let error = perl.succeed("-MSocket", &["-e", call], Files::default()).await.unwrap_err();
            assert!(error.to_string().contains("Operation not permitted"), "{call}: {error}");
        }
    }
}
