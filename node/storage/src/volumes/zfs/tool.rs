//! Runs `zfs`, reads its lists, and waits for the devices of volumes.

use crate::volumes::{
    VolumeError,
    error::at,
    work::{Result, on_thread},
};
use std::{
    fs,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    process::Command,
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

/// The user properties. A dataset is ours if it has our cluster, and a volume only if it also names a disk or an image.
pub(super) const CLUSTER: &str = "waifud:cluster";
pub(super) const VM: &str = "waifud:vm";
pub(super) const DISK: &str = "waifud:disk";
pub(super) const SNAPSHOT: &str = "waifud:snapshot";

/// Commands hang while a pool is suspended.
const WITHIN: Duration = Duration::from_secs(100);
/// How long "dataset is busy" is retried. udev opens each volume after it was created or closed.
const BUSY_FOR: Duration = Duration::from_secs(20);
const BUSY_AGAIN: Duration = Duration::from_millis(200);
/// How long to wait for a device, before and after udev is triggered.
const DEVICE_WITHIN: Duration = Duration::from_secs(10);
const DEVICE_AGAIN: Duration = Duration::from_millis(10);
/// More commands at once would only wait for the same transaction group.
static AT_ONCE: Semaphore = Semaphore::const_new(8);

/// A file system, a volume or a snapshot.
#[derive(Debug, Clone)]
pub(super) struct Dataset {
    pub(super) name: String,
    pub(super) is_file_system: bool,
    pub(super) size: u64,
    pub(super) used: u64,
    /// In seconds since 1970.
    pub(super) created: u64,
    /// A snapshot that ZFS destroys with its last clone.
    pub(super) is_deferred: bool,
    pub(super) cluster: String,
    pub(super) disk: Option<String>,
    pub(super) snapshot: Option<String>,
}

impl Dataset {
    fn parse(line: &str) -> Option<Self> {
        let [name, kind, size, used, created, deferred, cluster, disk, snapshot] =
            line.split('\t').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let given = |value: &str| (value != "-").then(|| value.to_owned());
        Some(Self {
            name: name.to_owned(),
            is_file_system: kind == "filesystem",
            size: given(size).map_or(Ok(0), |size| size.parse()).ok()?,
            used: used.parse().ok()?,
            created: created.parse().ok()?,
            is_deferred: deferred == "on",
            cluster: cluster.to_owned(),
            disk: given(disk),
            snapshot: given(snapshot),
        })
    }

    pub(super) fn is_snapshot(&self) -> bool {
        self.name.contains('@')
    }

    /// Its name, or that of the volume that it is a snapshot of.
    pub(super) fn volume(&self) -> &str {
        self.name.split('@').next().unwrap_or_default()
    }

    /// The last part of its name.
    pub(super) fn leaf(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or_default()
    }

    /// Whether `other` is one of its snapshots or descendants.
    pub(super) fn contains(&self, other: &Self) -> bool {
        other.name.strip_prefix(&self.name).is_some_and(|rest| rest.starts_with(['@', '/']))
    }
}

pub(super) async fn zfs(arguments: &[&str]) -> Result<String> {
    let _turn = AT_ONCE.acquire().await;
    let until = Instant::now() + BUSY_FOR;
    loop {
        match run("zfs", arguments).await {
            Err(message) if message.contains("is busy") && Instant::now() < until => sleep(BUSY_AGAIN).await,
            other => return other.map_err(|message| failed(arguments[0], message)),
        }
    }
}

/// Runs `zfs list` for one dataset without waiting for other commands; none if the dataset does not exist.
pub(super) async fn properties(dataset: &str, columns: &str) -> Result<Option<String>> {
    if_exists(run("zfs", &["list", "-Hp", "-o", columns, dataset]).await.map_err(|message| failed("list", message)))
}

/// A dataset with everything below it.
pub(super) async fn list(dataset: &str) -> Result<Vec<Dataset>> {
    let columns = format!("name,type,volsize,used,creation,defer_destroy,{CLUSTER},{DISK},{SNAPSHOT}");
    let text = if_exists(zfs(&["list", "-Hpr", "-t", "filesystem,volume,snapshot", "-o", &columns, dataset]).await)?;
    text.unwrap_or_default().lines().map(|line| Dataset::parse(line).ok_or_else(|| unexpected(line))).collect()
}

pub(super) fn unexpected(output: &str) -> VolumeError {
    failed("list", format!("unexpected output: {output}"))
}

pub(super) fn failed(command: &str, message: String) -> VolumeError {
    VolumeError::Zfs { command: command.to_owned(), message }
}

pub(super) fn if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(VolumeError::Zfs { message, .. }) if message.contains("dataset does not exist") => Ok(None),
        other => other.map(Some),
    }
}

async fn run(program: &str, arguments: &[&str]) -> std::result::Result<String, String> {
    let output =
        Command::new(program).args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(WITHIN, output)
        .await
        .map_err(|_| format!("no answer within {} s; see zpool status", WITHIN.as_secs()))?;
    let output = output.map_err(|error| format!("{error}; is {program} installed?"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    let is_denied = ["ermission denied", "not permitted"].iter().any(|words| message.contains(words));
    Err(if is_denied { format!("{message}; waifud.service needs its drop-in for ZFS (storage.md)") } else { message })
}

pub(super) fn device(volume: &str) -> PathBuf {
    Path::new("/dev/zvol").join(volume)
}

/// Waits until udev has created the link to a volume's device.
pub(super) async fn wait_for_device(volume: &str) -> Result<PathBuf> {
    let path = device(volume);
    let appears = async || {
        while !path.exists() {
            sleep(DEVICE_AGAIN).await;
        }
    };
    if timeout(DEVICE_WITHIN, appears()).await.is_ok() {
        return Ok(path);
    }
    tokio::select! {
        biased;
        () = appears() => return Ok(path.clone()),
        result = repeat_events() => if let Err(error) = result {
            tracing::warn!(error, "udevadm failed");
        }
    }
    timeout(DEVICE_WITHIN, appears()).await.map(|()| path.clone()).map_err(|_| VolumeError::NoDevice(path.clone()))
}

/// Lets udev catch up, and then makes it read the name of every volume again. Only the missing link would tell which device
/// to ask for.
async fn repeat_events() -> std::result::Result<(), String> {
    run("udevadm", &["settle"]).await?;
    let devices = fs::read_dir("/sys/block").map_err(|error| format!("cannot list /sys/block: {error}"))?;
    let names = devices.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    // One at a time: when many are opened at once, some fail, and udev removes their links (OpenZFS issues 756 and 12484).
    for name in names.filter(|name| name.starts_with("zd")).collect::<Vec<_>>() {
        let only = ["--subsystem-match=block", "--sysname-match", &name];
        run("udevadm", &[&["trigger", "--settle", "--action=change"][..], &only].concat()).await?;
    }
    Ok(())
}

/// Whether a QEMU has a volume open. It uses a device node of its own, so its locks cannot be seen on ours.
pub(super) async fn is_open(volume: &str) -> Result<bool> {
    on_thread(&device(volume), |path| {
        let Ok(device) = fs::metadata(path) else { return Ok(false) };
        let processes =
            fs::read_dir("/proc").map_err(at("list", Path::new("/proc")))?.flatten().map(|entry| entry.path());
        let guests = processes.filter(|dir| fs::read(dir.join("comm")).is_ok_and(|name| name.starts_with(b"qemu")));
        let open = guests.filter_map(|dir| fs::read_dir(dir.join("fd")).ok()).flatten().flatten();
        let mut open = open.filter_map(|entry| fs::metadata(entry.path()).ok());
        Ok(open.any(|file| file.file_type().is_block_device() && file.rdev() == device.rdev()))
    })
    .await
}
