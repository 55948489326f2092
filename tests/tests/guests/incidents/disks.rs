//! Disks are lost, moved, truncated, not mounted, or older or newer than the cluster's state.

use crate::{
    guest::{Guest, virsh},
    support::{ctl, tiny, until},
};
use anyhow::{Context, Result, ensure};
use std::{collections::BTreeSet, ffi::OsString, fs, path::Path};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, WITHOUT_GUESTS, wait},
    lab::{Lab, program, tiny_image},
};

/// The data directory.
const DATA: &str = "/var/lib/waifud";

/// One node with the template `tiny` and one guest.
async fn one_with(name: &str) -> Result<(Cluster, Guest)> {
    let cluster = Cluster::start(Lab::new(1)?, WITH_GUESTS).await?;
    let image = tiny_image()?;
    ctl(&cluster, 1, &["template", "add", "tiny", "--file", image.to_str().context("the path is not UTF-8")?])?;
    let guest = tiny(&cluster, name, "n1", &[]).await?;
    Ok((cluster, guest))
}

/// The data directory is a mount point, and its file system is not mounted.
#[test]
fn waifud_refuses_an_unmounted_data_directory() -> Result<()> {
    let lab = Lab::plain(1)?;
    let (host, data) = (lab.host(1), format!("{DATA}/disk"));
    fs::create_dir_all(host.path(&data))?;
    fs::write(host.path("/run/waifud/fstab"), format!("/dev/sdx1 {data} ext4 defaults 0 2\n"))?;
    host.exec("mount", ["--bind", "/run/waifud/fstab", "/etc/fstab"])?;
    let node = format!("[node]\nname = \"n1\"\nadvertise = \"{}:7443\"\ndata_dir = \"{data}\"\n", host.address());
    fs::write(host.path("/etc/waifud/waifud.toml"), node + WITHOUT_GUESTS)?;
    for command in ["run", "init"] {
        let output = host.command(program("waifud")?).arg(command).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains(&format!("Mount it first: mount {data}")), "{command}: {stderr}");
        assert_eq!(output.status.code(), Some(1), "systemd restarts the daemon after this exit code: {stderr}");
    }
    host.exec("mount", ["-t", "tmpfs", "tmpfs", &data])?;
    host.exec(program("waifud")?, ["init"]).map(drop)
}

/// The state is replaced by a copy that is older than some disks. Then the state is deleted and a new cluster created.
#[tokio::test(flavor = "multi_thread")]
async fn disks_and_guests_survive_old_or_lost_state() -> Result<()> {
    let (mut cluster, old) = one_with("old").await?;
    let state = cluster.host(1).path(&format!("{DATA}/cluster"));
    let copy = state.with_extension("copy");

    cluster.daemon(1).terminate(SOON)?;
    copy_directory(&state, &copy)?;
    cluster.start_daemon(1)?;
    let young = tiny(&cluster, "young", "n1", &[]).await?;
    ctl(&cluster, 1, &["disk", "add", "old", "data", "64M"])?;
    let before = [&old, &young].map(|guest| guest.process(&cluster));
    let disks = disks(&cluster)?;
    ensure!(disks.len() == 3, "{disks:?}");

    cluster.daemon(1).terminate(SOON)?;
    fs::remove_dir_all(&state)?;
    fs::rename(&copy, &state)?;
    cluster.start_daemon(1)?;
    disks_are_kept(&mut cluster, &young).await?;
    let report = doctor(&cluster)?;
    assert!(report.contains("last known as") || report.contains("unknown VM"), "{report}");
    wait("the disk without a record", async || {
        doctor(&cluster).ok()?.contains("old (disk data of 64 MiB)").then_some(())
    })
    .await?;
    assert_eq!([&old, &young].map(|guest| guest.process(&cluster)), before, "no guest was stopped");
    addresses_are_withheld(&cluster, [&old, &young]).await?;

    cluster.daemon(1).terminate(SOON)?;
    fs::remove_dir_all(&state)?;
    cluster.host(1).exec(program("waifud")?, ["init"])?;
    cluster.start_daemon(1)?;
    for guest in [&old, &young] {
        disks_are_kept(&mut cluster, guest).await?;
    }
    assert_eq!([&old, &young].map(|guest| guest.process(&cluster)), before, "no guest was stopped");
    addresses_are_withheld(&cluster, [&old, &young]).await?;
    assert_eq!(self::disks(&cluster)?, disks);
    Ok(())
}

async fn addresses_are_withheld(cluster: &Cluster, guests: [&Guest; 2]) -> Result<()> {
    let is_reported = || Some(ctl(cluster, 1, &["events", "-o", "json"]).ok()?.matches("report_ahead").count() >= 2);
    wait("the node's reports", async || is_reported()?.then_some(())).await?;
    let image = waifud_tests::lab::tiny_image()?;
    ctl(cluster, 1, &["template", "add", "tiny", "--file", &image.display().to_string(), "--if-not-exists"])?;
    let next = tiny(cluster, "next", "n1", &[]).await?;
    ensure!(guests.iter().all(|guest| guest.ip != next.ip));
    ctl(cluster, 1, &["delete", "next", "--now", "--yes"]).map(drop)
}

/// Waits until the node has logged that it keeps the disks of this unknown VM, and the doctor lists them.
async fn disks_are_kept(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    let log = cluster.daemon(1).log();
    let is_logged = |log: &str| log.lines().any(|line| line.contains(&guest.id) && line.contains("its disks are kept"));
    if !is_logged(&log) {
        let daemon = cluster.daemon(1);
        waifud_tests::lab::eventually("the log entry of kept disks", SOON, || is_logged(&daemon.log()).then_some(()))?;
    }
    let file = format!("{}.qcow2 (", guest.id);
    wait("the doctor to list the disk", async || doctor(cluster).ok()?.contains(&file).then_some(())).await
}

fn doctor(cluster: &Cluster) -> Result<String> {
    let output = cluster.waifuctl(1, &["doctor", "-o", "json"])?;
    Ok(String::from_utf8(output.stdout)?)
}

fn disks(cluster: &Cluster) -> Result<Vec<String>> {
    let files = fs::read_dir(cluster.host(1).path(&format!("{DATA}/volumes")))?;
    let mut names =
        files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect::<Result<Vec<_>>>()?;
    names.retain(|name| name != "deleted" && name != "pool-id" && name != "pool-owner");
    names.sort();
    Ok(names)
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    let done = std::process::Command::new("cp").arg("--archive").args([from, to]).status()?;
    ensure!(done.success(), "{} cannot be copied", from.display());
    Ok(())
}

/// An image is deleted, the disks' file system is not mounted at boot, a disk is truncated, and all data moves to another directory.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn guests_recover_from_missing_images_and_disks() -> Result<()> {
    let (mut cluster, guest) = one_with("web-1").await?;
    an_image_is_deleted(&cluster, &guest).await?;
    the_disks_are_not_mounted(&mut cluster, &guest).await?;
    a_disk_is_truncated(&mut cluster, &guest).await?;
    all_data_moves(&mut cluster, &guest).await
}

/// QEMU still has the file open, so the node can restore it from there.
async fn an_image_is_deleted(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let images = cluster.host(1).path(&format!("{DATA}/images"));
    let before = names(&images)?;
    for name in &before {
        fs::remove_file(images.join(name))?;
    }
    ctl(cluster, 1, &["reboot", "web-1", "--no-wait"])?;
    wait("the reboot", async || (guest.boots(cluster) == 2).then_some(())).await?;
    until(&cluster.client(1), &guest.name, VmState::Running).await?;
    assert!(names(&images)?.is_superset(&before), "the image is restored");
    Ok(())
}

fn names(directory: &Path) -> Result<BTreeSet<OsString>> {
    let files = fs::read_dir(directory)?;
    Ok(files.map(|file| Ok(file?.file_name())).collect::<std::io::Result<_>>()?)
}

/// Has the same effect as a reboot: after a restart libvirtd does not know why a guest is off.
fn shut_down(cluster: &mut Cluster) -> Result<()> {
    cluster.daemon(1).terminate(SOON)?;
    cluster.host(1).exec(program("waifud")?, ["stop-guests"])?;
    cluster.host(1).libvirtd_restart()
}

async fn the_disks_are_not_mounted(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    shut_down(cluster)?;
    virsh(cluster.host(1), &["undefine", &guest.id, "--nvram"])?;
    let volumes = cluster.host(1).path(&format!("{DATA}/volumes"));
    let aside = volumes.with_extension("aside");
    fs::rename(&volumes, &aside)?;
    cluster.start_daemon(1)?;
    let client = cluster.client(1);
    let held = until(&client, &guest.name, VmState::Failed).await?.status.held.unwrap_or_default();
    let (mount, lost) = (held.find("mounted?"), held.find("Only if its disks are lost"));
    assert!(mount.is_some() && mount < lost, "the likely cause comes first: {held}");
    assert_eq!(disks(cluster)?, Vec::<String>::new(), "no new disk is created");
    fs::remove_dir(&volumes)?;
    fs::rename(&aside, &volumes)?;
    until(&client, &guest.name, VmState::Running).await?;
    guest.serves(cluster).await
}

async fn a_disk_is_truncated(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    shut_down(cluster)?;
    let disk = guest.disk(cluster);
    let whole = disk.with_extension("whole");
    fs::copy(&disk, &whole)?;
    fs::OpenOptions::new().write(true).open(&disk)?.set_len(100_000)?;
    cluster.start_daemon(1)?;
    let client = cluster.client(1);
    let name = guest.name.parse()?;
    let file = format!("{}.qcow2 is cut off", guest.id);
    let refused = async || client.vm(&name).await.ok()?.value.status.last_error.filter(|e| e.message.contains(&file));
    wait("the truncated disk to be reported", refused).await?;
    fs::rename(&whole, &disk)?;
    until(&client, &guest.name, VmState::Running).await?;
    guest.serves(cluster).await
}

async fn all_data_moves(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    shut_down(cluster)?;
    let data = cluster.host(1).path(DATA);
    let larger = data.join("larger");
    fs::create_dir(&larger)?;
    for file in fs::read_dir(&data)? {
        let file = file?;
        if file.path() != larger {
            fs::rename(file.path(), larger.join(file.file_name()))?;
        }
    }
    let settings = cluster.host(1).path("/etc/waifud/waifud.toml");
    let before = fs::read_to_string(&settings)?;
    fs::write(&settings, before.replacen("[node]", &format!("[node]\ndata_dir = \"{DATA}/larger\""), 1))?;
    cluster.start_daemon(1)?;
    until(&cluster.client(1), &guest.name, VmState::Running).await?;
    wait("the guest's page", async || guest.page(cluster)).await?;
    let disks = guest.virsh(cluster, &["domblklist", &guest.id])?;
    assert!(disks.contains("/larger/volumes/"), "{disks}");
    Ok(())
}
