//! The disks, snapshots, deleted VM, backups and replica of a release still have their data. The first 64 KiB of each disk are
//! filled with one byte.

use super::{text, unpack};
use crate::lines::{ctl, shows};
use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use std::{
    fs::{self, File},
    path::Path,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;
use waifud_api::task::Task;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{Host, Lab},
};

/// Where the released state expects its backup target.
const TARGET: &str = "/mnt/waifud-fixture";

/// Gives all hosts the release's backup target, if it has one.
pub(super) fn mount_repository(lab: &Lab, release: &Path) -> Result<Option<TempDir>> {
    if !release.join("state/repository.tar.zst").exists() {
        return Ok(None);
    }
    let dir = tempfile::tempdir()?;
    unpack(release, "repository", dir.path())?;
    for host in lab.hosts() {
        host.exec("mount", ["--bind".as_ref(), "--mkdir".as_ref(), dir.path().as_os_str(), TARGET.as_ref()])?;
    }
    Ok(Some(dir))
}

/// An archive keeps whole seconds, so waifud would take the files of snapshots for changed. This puts the fractions back.
pub(super) fn restore_times(host: &Host) -> Result<()> {
    let pool = host.path("/var/lib/waifud/volumes");
    if !pool.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(&pool)? {
        let path = entry?.path();
        if !path.to_string_lossy().ends_with(".tree.json") {
            continue;
        }
        let tree: Value = serde_json::from_slice(&fs::read(path)?)?;
        for (file, stamp) in tree["stamps"].as_object().into_iter().flatten() {
            let written = Duration::from_nanos(stamp["written_ns"].as_u64().context("a stamp has no time")?);
            File::open(pool.join(file))?.set_modified(UNIX_EPOCH + written)?;
        }
    }
    Ok(())
}

pub(super) async fn are_whole(cluster: &Cluster) -> Result<()> {
    holds(cluster, "copied", &[2, 12]).await?;
    holds(cluster, "imported", &[8]).await?;
    // A request that is refused because its node is not ready has no effect, and a successful one ends the wait.
    wait("the deleted VM", async || ctl(cluster, "undelete gone").ok()).await?;
    holds(cluster, "gone", &[4]).await?;
    let snapshots = ctl(cluster, "snapshot list full -o name")?;
    let before = snapshots.lines().find(|name| name.starts_with("before-")).context("no snapshot of a restore")?;
    for (snapshot, bytes) in [("one", [1, 11]), ("two", [2, 12]), (before, [2, 12])] {
        copy_holds(cluster, &format!("full@{snapshot}"), &bytes).await?;
    }
    // Today's code continues the released tree of files, and the released repository.
    ctl(cluster, &format!("snapshot delete full one two {before} --yes"))?;
    copy_holds(cluster, "full", &[3, 13]).await?;
    for name in ["released", "todays"] {
        ctl(cluster, &format!("backup restore full --as {name} --no-start"))?;
        holds(cluster, name, &[3, 13]).await?;
        ctl(cluster, "backup create full")?;
    }
    ctl(cluster, "backup verify full")?;
    let only_moved = |names: &String| names.lines().all(|name| name.starts_with("moved.moved-"));
    wait("no unclaimed disk but the copy that a move has left", async || {
        ctl(cluster, "disk list --unclaimed -o name").ok().filter(only_moved)
    })
    .await
    .map(drop)
}

pub(super) async fn moved_vm_is_whole(cluster: &Cluster) -> Result<()> {
    shows(cluster, "disk list --unclaimed -o name", "moved.moved-").await?;
    copy_holds(cluster, "moved", &[32]).await?;
    copy_holds(cluster, "moved@before", &[31]).await
}

pub(super) async fn incremental_backups_are_whole(cluster: &Cluster, release: &Path) -> Result<()> {
    // No command reads a checkpoint. Its file is below the disk's own, and that of the replica's point.
    let kept = cluster.client(1).vm(&"kept".parse()?).await?.value.id;
    file_holds(cluster.host(1), &cluster.host(1).root_files(kept)?[2], 23)?;

    ctl(cluster, "backup create kept")?;
    let tasks: Vec<Task> = serde_json::from_str(&ctl(cluster, "task list --all -o json")?)?;
    let reads = tasks.iter().flat_map(|task| &task.log).filter(|line| line.text.starts_with("read "));
    let read = &reads.max_by_key(|line| line.at.0).context("no backup has logged what it read")?.text;
    assert!(read.ends_with("MiB"), "today's backup does not continue from the checkpoint: {read}");

    let listed: Vec<Value> = serde_json::from_str(&text(release, "state/backup-list.json")?)?;
    let of_kept = listed.iter().filter(|backup| backup["vm"] == "kept");
    let ids: Vec<&str> = of_kept.filter_map(|backup| backup["id"].as_str()?.get(..8)).collect();
    let [first, second, third] = ids[..] else { bail!("the release has other backups of kept: {ids:?}") };
    for (backup, byte) in [(first, 22), (second, 22), (third, 23), ("kept", 24)] {
        ctl(cluster, &format!("backup restore {backup} --as from-{backup} --no-start"))?;
        holds(cluster, &format!("from-{backup}"), &[byte]).await?;
    }
    Ok(())
}

/// The owner is off during the failover, because it would send a round first.
pub(super) async fn replica_is_whole(cluster: &mut Cluster) -> Result<()> {
    cluster.daemon(1).kill9()?;
    let through_n3 =
        |option| cluster.waifuctl(3, &["failover", "kept", option]).ok().filter(|run| run.status.success());
    let is_silent = || String::from_utf8(through_n3("--dry-run")?.stdout).ok()?.contains("fell silent").then_some(());
    wait("n1 to be silent", async || is_silent()).await?;
    wait("the failover", async || through_n3("--yes")).await?;
    cluster.start_daemon(1)?;
    let client = cluster.client(1);
    let kept = "kept".parse()?;
    wait("n1 to see the VM on n3", async || {
        let vm = client.vm(&kept).await.ok()?.value;
        let has_arrived = vm.node.as_str() == "n3" && vm.status.silent.is_none() && !vm.status.pending;
        (has_arrived && client.cluster().await.ok()?.value.quorum).then_some(())
    })
    .await?;
    copy_holds(cluster, "kept", &[24]).await?;
    copy_holds(cluster, "kept@early", &[21]).await
}

pub(super) async fn copy_holds(cluster: &Cluster, source: &str, bytes: &[u8]) -> Result<()> {
    let name = format!("of-{}", source.replace('@', "-"));
    ctl(cluster, &format!("copy {source} {name} --no-start"))?;
    holds(cluster, &name, bytes).await
}

/// Checks the root disk, and the disk `data` if there is a second byte. The VM must have no snapshots.
async fn holds(cluster: &Cluster, name: &str, bytes: &[u8]) -> Result<()> {
    let vm = cluster.client(1).vm(&name.parse()?).await?.value;
    let host = cluster.lab().hosts().iter().find(|host| host.name() == vm.node.as_str()).context("no such node")?;
    for (disk, byte) in ["", ".data0-data"].iter().zip(bytes) {
        let file = format!("/var/lib/waifud/volumes/{}{disk}.qcow2", vm.id);
        wait(&file, async || host.path(&file).exists().then_some(())).await?;
        file_holds(host, &file, *byte).with_context(|| name.to_owned())?;
    }
    Ok(())
}

fn file_holds(host: &Host, file: &str, byte: u8) -> Result<()> {
    host.exec("qemu-io", ["-r", "-U", "-c", &format!("read -P {byte} 0 64k"), file]).map(drop)
}
