//! What a host needs before it first uses a pool of the cluster. Each refusal names the steps that it lacks.

use super::PoolSettings;
use crate::{mounts, room::Room, volumes::CephAccess};
use rustix::thread::{CapabilitySet, capabilities};
use std::{
    env,
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
};
use tokio::{process::Command, task::spawn_blocking};
use waifud_common::shell::quote;
use waifud_model::storage::SourceKind;

/// An account other than root, as that of QEMU is.
const ANOTHER_ACCOUNT: u32 = 1;
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Returns the room of a directory. A share must be mounted.
pub(super) async fn check(settings: &PoolSettings) -> Result<Option<Room>, String> {
    let Some(source) = &settings.source else { return Ok(None) };
    match (source.kind, &settings.ceph) {
        (_, Some(access)) => lacks(ceph(access)).map(|()| None),
        (SourceKind::Zfs, _) => zfs(&source.place).await.map(|()| None),
        _ => {
            let share = source.share();
            let dir = share.as_ref().map_or_else(|| PathBuf::from(&source.place), |share| share.mount_point());
            let checked = spawn_blocking(move || directory(&dir, share.is_some()));
            checked.await.map_err(|error| error.to_string())?.map(Some)
        }
    }
}

fn lacks(steps: Vec<String>) -> Result<(), String> {
    if steps.is_empty() { Ok(()) } else { Err(format!("it lacks these steps: {}", steps.join("; then "))) }
}

fn has_program(name: &str) -> bool {
    env::var_os("PATH").is_some_and(|all| env::split_paths(&all).any(|dir| dir.join(name).exists()))
}

/// The directory is not created, because a host that lacks the drive would then fill its root file system.
fn directory(dir: &Path, is_share: bool) -> Result<Room, String> {
    let shown = quote(&dir.to_string_lossy()).to_string();
    mounts::check(dir).map_err(|error| error.to_string())?;
    if !dir.is_dir() {
        return Err(format!("it has no directory {shown}; mount its drive there, or run: mkdir -p {shown}"));
    }
    let real = dir.canonicalize().map_err(|error| format!("could not find {shown}: {error}"))?;
    // The usual places in memory. A drive may be mounted below them.
    let is_in_memory = rustix::fs::statfs(dir).is_ok_and(|of| of.f_type == TMPFS_MAGIC);
    if is_in_memory && (real.starts_with("/run") || real == Path::new("/dev/shm")) {
        return Err(format!("{shown} is in memory, so a reboot would lose its disks; choose a directory on a drive"));
    }
    let is_closed = |dir: &&Path| dir.metadata().is_ok_and(|of| (of.uid(), of.gid(), of.mode() & 1) == (0, 0, 0));
    if let Some(closed) = real.ancestors().find(is_closed) {
        return Err(format!("QEMU could not reach its disks; run: chmod o+x {}", quote(&closed.to_string_lossy())));
    }
    let remedy = match is_share {
        true => "export the share to this host with rw and no_root_squash",
        false => "choose another directory; waifud may not write below /home, /root, /etc or /usr",
    };
    let file = tempfile::tempfile_in(dir).map_err(|error| format!("could not write to {shown}: {error}; {remedy}"))?;
    if is_share {
        // libvirt gives each disk to QEMU's account.
        fchown(&file, Some(ANOTHER_ACCOUNT), None)
            .map_err(|error| format!("root may not change the owners of files there: {error}; {remedy}"))?;
    }
    Room::of(dir).map_err(|error| format!("could not look at {shown}: {error}"))
}

async fn zfs(dataset: &str) -> Result<(), String> {
    let mut steps = Vec::new();
    if !has_program("zfs") {
        steps.push("apt install linux-headers-generic zfsutils-linux zfs-dkms (from Debian's contrib)".to_owned());
    }
    if !capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_ADMIN)) {
        steps.push(
            "mkdir -p /etc/systemd/system/waifud.service.d && ln -s /usr/share/waifud/zfs.conf \
             /etc/systemd/system/waifud.service.d/ && systemctl daemon-reload && systemctl restart waifud"
                .to_owned(),
        );
    }
    lacks(steps)?;
    let listed = Command::new("zfs").args(["list", "-Ho", "name", dataset]).kill_on_drop(true).output().await;
    let listed = listed.map_err(|error| format!("could not run zfs: {error}"))?;
    let create =
        if dataset.contains('/') { format!("zfs create {dataset}") } else { format!("zpool create {dataset} DRIVE") };
    let said = String::from_utf8_lossy(&listed.stderr);
    listed.status.success().ok_or_else(|| format!("{}; import its zpool, or run: {create}", said.trim()))
}

fn ceph(CephAccess { config, keyring, .. }: &CephAccess) -> Vec<String> {
    let driver = format!("/usr/lib/{}-linux-gnu/qemu/block-rbd.so", env::consts::ARCH);
    let mut steps = Vec::new();
    if !has_program("rbd") || !Path::new(&driver).exists() {
        steps.push("apt install ceph-common qemu-block-extra".to_owned());
    }
    let missing = [config, keyring].into_iter().filter(|file| !file.exists());
    steps.extend(missing.map(|file| format!("copy {} from Ceph, as ceph.md describes", file.display())));
    steps
}
