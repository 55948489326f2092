//! The disks, snapshots, deleted VM and backups of a release still have their data. The first 64 KiB of each disk are filled with
//! one byte.

use super::unpack;
use crate::lines::{ctl, shows};
use anyhow::{Context as _, Result};
use std::path::Path;
use tempfile::TempDir;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::Lab,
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

pub(super) async fn are_whole(cluster: &Cluster) -> Result<()> {
    holds(cluster, "copied", &[2, 12]).await?;
    holds(cluster, "imported", &[8]).await?;
    // A request that is refused because its node is not ready has no effect, and a successful one ends the wait.
    wait("the deleted VM", async || ctl(cluster, "undelete gone").ok()).await?;
    holds(cluster, "gone", &[4]).await?;
    for (source, bytes) in [("full@one", [1, 11]), ("full@two", [2, 12]), ("full@before-20261226-074457", [2, 12])] {
        copy_holds(cluster, source, &bytes).await?;
    }
    // Today's code continues the released tree of files, and the released repository.
    ctl(cluster, "snapshot delete full one two before-20261226-074457 --yes")?;
    copy_holds(cluster, "full", &[3, 13]).await?;
    for name in ["released", "todays"] {
        ctl(cluster, &format!("backup restore full --as {name} --no-start"))?;
        holds(cluster, name, &[3, 13]).await?;
        ctl(cluster, "backup create full")?;
    }
    ctl(cluster, "backup verify full")?;
    shows(cluster, "disk list --unclaimed -o json", "[]").await
}

async fn copy_holds(cluster: &Cluster, source: &str, bytes: &[u8]) -> Result<()> {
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
        host.exec("qemu-io", ["-r", "-U", "-c", &format!("read -P {byte} 0 64k"), &file])
            .with_context(|| name.to_owned())?;
    }
    Ok(())
}
