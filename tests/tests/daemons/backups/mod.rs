//! Backups of a VM that is off, with real disks, real targets and stock restic.

mod changes;
mod copies;
mod exports;
mod failures;
mod mixed;
pub(crate) mod older_state;
mod person;
mod quorum;
mod retention;
mod schedules;
mod second_target;
mod truth;

use super::{lines::ctl, support::with_template};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use waifud_api::backup::{Backup, BackupsQuery};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::BackupTargets,
};

/// Gives the cluster the VM `db` on n2. Its root disk has 6 MiB of noise, and its data disk a file system.
pub(super) async fn with_vm(cluster: Cluster, targets: &BackupTargets) -> Result<Cluster> {
    let cluster = with_template(cluster).await?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 1G -N n2 --add-disk data=16M --label env=prod --no-start")?;
    wait("its disks", async || files(&cluster, 2, "db").await.ok()).await?;
    let [root, data] = files(&cluster, 2, "db").await?;
    let script = format!(
        "cd {}; head -c 6M /dev/urandom > noise; mkdir -p tree/etc; echo '/dev/vdb /srv ext4' > tree/etc/fstab
        /sbin/mkfs.ext4 -q -d tree data.raw 16M; qemu-img convert -n data.raw -O qcow2 {data}
        qemu-io -c 'write -q -s noise 101M 6M' {root}; qemu-img convert {root} root.raw",
        targets.text("")
    );
    cluster.host(2).exec("sh", ["-ec", &script])?;
    Ok(cluster)
}

/// The files of the root disk and the data disk of a VM without snapshots, once it has settled.
async fn files(cluster: &Cluster, node: usize, name: &str) -> Result<[String; 2]> {
    let vm = cluster.client(node).vm(&name.parse()?).await?.value;
    ensure!(!vm.status.pending && vm.node.as_str() == cluster.host(node).name(), "{vm:?}");
    let files = ["qcow2", "data0-data.qcow2"].map(|end| format!("/var/lib/waifud/volumes/{}.{end}", vm.id));
    ensure!(files.iter().all(|file| cluster.host(node).path(file).exists()), "{files:?}");
    Ok(files)
}

/// Checks that a restored VM has the content of `db`, and that its holes take no space.
pub(super) async fn check_content(cluster: &Cluster, targets: &BackupTargets, node: usize, name: &str) -> Result<()> {
    let files = wait("the restored disks", async || files(cluster, node, name).await.ok()).await?;
    for (file, wanted) in files.iter().zip(["root.raw", "data.raw"]) {
        cluster.host(node).exec("qemu-img", ["compare", file, &targets.text(wanted)])?;
        let size = fs::metadata(cluster.host(node).path(file))?.len();
        ensure!(size < 8 << 20, "{file} takes {size} bytes");
    }
    Ok(())
}

/// Adds a target, and saves its recovery sheet as `NAME.sheet`.
pub(super) fn add_target(cluster: &Cluster, targets: &BackupTargets, name: &str, arguments: &str) -> Result<()> {
    let line = format!("backup target add {name} {arguments}");
    let output = cluster.waifuctl(2, &line.split(' ').collect::<Vec<_>>())?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(fs::write(targets.path(&format!("{name}.sheet")), output.stdout)?)
}

async fn listed(cluster: &Cluster, node: usize) -> Result<Vec<Backup>> {
    Ok(cluster.client(node).backups(&BackupsQuery { vm: Some("db".parse()?) }).await?.value)
}

async fn newest(cluster: &Cluster) -> Result<Backup> {
    listed(cluster, 2).await?.pop().context("there is no backup")
}
