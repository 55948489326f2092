//! Runs Ceph's programs. Its library is not linked, so that nodes without Ceph need none of it.

use crate::volumes::{VolumeError, work::Result};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::{
    fmt::Debug,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{io::AsyncWriteExt as _, process::Command, sync::Semaphore, time::timeout};

/// Without these, the programs wait for ever while Ceph hangs. A guest's QEMU must not get them: it has to wait.
const DEADLINES: [&str; 3] = ["--client-mount-timeout=10", "--rados-mon-op-timeout=10", "--rados-osd-op-timeout=10"];
/// A command also waits for the guest that has the image's lock, and half a minute for a frozen one.
const WITHIN: Duration = Duration::from_secs(90);
/// For commands that visit each object of an image.
const WHOLE_IMAGE_WITHIN: Duration = Duration::from_hours(24);
const AT_ONCE: usize = 8;
/// The verbs that change nothing.
const READING: [&str; 10] = ["ls", "list", "info", "status", "du", "diff", "df", "get", "getomapval", "listomapkeys"];
const READ_TRIES: u32 = 3;

/// How this node logs in to a Ceph cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CephAccess {
    /// Without `client.`.
    pub user: String,
    pub config: PathBuf,
    pub keyring: PathBuf,
}

/// An image on Ceph by its present name, which changes with its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// `pool/image`, or `pool/image@snapshot`.
    pub image: String,
    pub access: CephAccess,
}

impl Remote {
    /// Its name for QEMU's tools.
    pub(in crate::volumes) fn for_qemu(&self) -> String {
        let CephAccess { user, config, keyring } = &self.access;
        let [config, keyring] = [config, keyring].map(|path| path.display());
        format!("rbd:{}:id={user}:conf={config}:keyring={keyring}:client_mount_timeout=10", self.image)
    }
}

/// Whether this stands for a disk on Ceph, and is no file.
pub fn is_on_ceph(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().starts_with(b"rbd:")
}

/// Runs `rbd`, `rados` or `ceph` for one pool. The simulation has its own.
#[async_trait]
pub(super) trait Client: Send + Sync + Debug {
    /// After an error, the command may still take effect.
    async fn run(&self, command: &[&str], input: &[u8]) -> Result<Vec<u8>>;
}

#[derive(Debug)]
pub(super) struct Programs {
    pool: String,
    access: CephAccess,
    turns: Semaphore,
}

const NEW_KEY: &str =
    "this client of Ceph cannot read a key of the type aes256k; use one of the type aes, or a newer client (ceph.md)";

impl Programs {
    pub(super) fn new(pool: String, access: CephAccess) -> Self {
        Self { pool, access, turns: Semaphore::new(AT_ONCE) }
    }

    /// A key begins with the number of its type. In base64, that is `AQ` for `aes`, and `Ag` for `aes256k`.
    async fn has_new_key(&self) -> bool {
        let keyring = tokio::fs::read_to_string(&self.access.keyring).await.unwrap_or_default();
        keyring
            .lines()
            .filter_map(|line| line.split_once('='))
            .any(|(name, key)| name.trim() == "key" && key.trim().starts_with("Ag"))
    }

    async fn output(&self, command: &[&str], input: &[u8]) -> std::io::Result<std::process::Output> {
        let CephAccess { user, config, keyring } = &self.access;
        let mut call = Command::new(command[0]);
        call.args(["--id", user]).arg("--conf").arg(config).arg("--keyring").arg(keyring).args(DEADLINES);
        match command[0] {
            "rbd" => call.args(["--rbd-default-pool", &self.pool]),
            "rados" => call.args(["--pool", &self.pool]),
            _ => &mut call,
        };
        call.args(&command[1..]).env("LC_ALL", "C").kill_on_drop(true);
        let mut child = call.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let stdin = child.stdin.take();
        let give = async move {
            futures::future::OptionFuture::from(stdin.map(async |mut to| to.write_all(input).await)).await
        };
        let (given, output) = tokio::join!(give, child.wait_with_output());
        // A program that has failed does not read its input. Its own error says more than the broken pipe.
        output.and_then(|output| given.filter(|_| output.status.success()).transpose().map(|_| output))
    }
}

#[async_trait]
impl Client for Programs {
    async fn run(&self, command: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        let is_long = matches!(command, ["rbd", "rm" | "diff" | "du", ..]);
        // The list shows whether Ceph answers, so it waits for no other command.
        let _turn = if is_long || command[1] == "ls" { None } else { self.turns.acquire().await.ok() };
        // The programs of Ceph 16 sometimes crash while they end. Reading again does no harm.
        let tries = if command[1..].iter().take(2).any(|word| READING.contains(word)) { READ_TRIES } else { 1 };
        let run = async {
            for _ in 1..tries {
                match self.output(command, input).await {
                    Ok(output) if output.status.code().is_none() => {}
                    ended => return ended,
                }
            }
            self.output(command, input).await
        };
        let message = match timeout(if is_long { WHOLE_IMAGE_WITHIN } else { WITHIN }, run).await {
            Ok(Ok(output)) if output.status.success() => return Ok(output.stdout),
            // It has printed hundreds of lines of its log.
            Ok(Ok(output)) if output.status.code().is_none() => format!("it crashed ({}); try again", output.status),
            Ok(Ok(output))
                if String::from_utf8_lossy(&output.stderr).contains("Malformed input") && self.has_new_key().await =>
            {
                NEW_KEY.to_owned()
            }
            Ok(Ok(output)) => reason(&String::from_utf8_lossy(&output.stderr)),
            Ok(Err(error)) => format!("{error}; is ceph-common installed?"),
            Err(_) => "it did not end in time".to_owned(),
        };
        Err(failed(command, message))
    }
}

/// The programs' own lines, without those of their log, which begin with the time.
fn reason(errors: &str) -> String {
    let own: Vec<_> = errors.lines().filter(|line| !line.is_empty() && !line.starts_with(char::is_numeric)).collect();
    let hint = match errors {
        _ if errors.contains("timed out") => {
            "; Ceph does not answer, or takes no writes: see ceph status, and the network to it. If it shows \
             laggy placement groups, make their OSD peer again: ceph osd down ID"
        }
        _ if errors.contains("EACCES") => {
            "; the pool's key lacks a right, such as that to change the blocklist (ceph.md)"
        }
        _ if errors.contains("keyring") || errors.contains("not permitted") || errors.contains("ermission denied") => {
            "; check the pool's user and keyring (ceph.md)"
        }
        _ => "",
    };
    format!("{}{hint}", if own.is_empty() { errors.trim().to_owned() } else { own.join("; ") })
}

pub(super) fn failed(command: &[&str], message: String) -> VolumeError {
    VolumeError::Ceph { command: command[..2].join(" "), message }
}

/// None if `rados` says that its object does not exist. A missing pool or keyring has the same code, but other words.
pub(super) fn if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    let is_absent = |message: &str| {
        ["error getting", "error removing"].iter().any(|words| message.contains(words))
            && message.contains("(2) No such file or directory")
    };
    match result {
        Err(VolumeError::Ceph { message, .. }) if is_absent(&message) => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_reading_is_repeated_after_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let (program, mark) = (dir.path().join("rbd"), dir.path().join("rbd.ran"));
        let script = "#!/bin/sh\n[ -e $0.ran ] || { touch $0.ran; echo log >&2; kill -KILL $$; }\necho fine";
        // A file that this process has had open for writing may be busy.
        let write = ["-c", "echo \"$1\" > $0 && chmod +x $0", program.to_str().unwrap(), script];
        assert!(Command::new("sh").args(write).status().await.unwrap().success());
        let client =
            Programs::new("vms".into(), CephAccess { user: "a".into(), config: "b".into(), keyring: "c".into() });
        assert_eq!(client.run(&[write[2], "snap", "ls"], b"").await.unwrap(), b"fine\n");
        std::fs::remove_file(mark).unwrap();
        let error = client.run(&[write[2], "snap", "rm"], b"").await.unwrap_err().to_string();
        assert!(error.ends_with("it crashed (signal: 9 (SIGKILL)); try again"), "{error}");
    }
}
