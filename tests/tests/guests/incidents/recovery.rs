//! Most nodes are lost, and then the whole state of the cluster. In both cases one command restores control, and the remaining guests keep
//! running.

use crate::{
    guest::Guest,
    support::{ctl, three_with_tiny, tiny},
};
use anyhow::{Result, ensure};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::program,
};

const BACKUP: &str = "/run/waifud/cluster.age";
const PASSWORD: &str = "/run/waifud/password";

#[tokio::test(flavor = "multi_thread")]
async fn guests_keep_running_during_recovery_and_restore() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let old = tiny(&cluster, "old", "n3", &[]).await?;
    fs::write(cluster.host(3).path(PASSWORD), "correct horse\r\n")?;
    let outside = [BACKUP, PASSWORD].map(|path| cluster.host(3).path(path).display().to_string());
    ctl(&cluster, 3, &["cluster", "backup", &outside[0], "--password-file", &outside[1]])?;
    for line in [&["stop", "old", "--force"][..], &["start", "old"], &["disk", "add", "old", "logs", "16M"]] {
        ctl(&cluster, 3, line)?;
    }
    old.serves(&cluster).await?;
    let young = tiny(&cluster, "young", "n3", &[]).await?;
    let guests = [&old, &young];
    let before = guests.map(|guest| guest.process(&cluster));

    for lost in [1, 2] {
        cluster.daemon(lost).kill9()?;
        fs::remove_dir_all(cluster.host(lost).path("/var/lib/waifud"))?;
    }
    wait("n3 to lose its quorum", async || (!cluster.status(3).await.ok()?.quorum).then_some(())).await?;
    cluster.daemon(3).terminate(SOON)?;
    cluster.host(3).exec(program("waifud")?, ["recover", "--yes"])?;
    cluster.start_daemon(3)?;
    can_be_changed(&cluster, "young").await?;
    keep_running(&cluster, guests, &before).await?;

    cluster.daemon(3).terminate(SOON)?;
    fs::remove_dir_all(cluster.host(3).path("/var/lib/waifud/cluster"))?;
    cluster.host(3).exec(program("waifud")?, ["restore", BACKUP, "--password-file", PASSWORD])?;
    cluster.start_daemon(3)?;
    can_be_changed(&cluster, "old").await?;
    let unclaimed = wait("the disk that the backup lacks", async || {
        let listed = ctl(&cluster, 3, &["disk", "list", "--unclaimed"]).ok()?;
        listed.contains(&young.id).then_some(listed)
    });
    ensure!(!unclaimed.await?.contains(&old.id), "the backup knows this VM");
    keep_running(&cluster, guests, &before).await?;

    wait("the report", async || ctl(&cluster, 3, &["adopt", "young"]).ok()).await?;
    can_be_changed(&cluster, "young").await?;
    keep_running(&cluster, guests, &before).await?;
    // Its node is ahead of its record.
    ctl(&cluster, 3, &["stop", "old", "--force"])?;
    ensure!(old.process(&cluster).is_none());
    ctl(&cluster, 3, &["start", "old"])?;
    ctl(&cluster, 3, &["adopt"])?;
    ensure!(ctl(&cluster, 3, &["show", "old"])?.contains("logs"));
    ensure!(!ctl(&cluster, 3, &["disk", "list", "--unclaimed"])?.contains(&old.id));
    Ok(())
}

/// Waits until the cluster accepts a change of this VM.
async fn can_be_changed(cluster: &Cluster, vm: &str) -> Result<()> {
    wait("a change", async || ctl(cluster, 3, &["label", vm, "seen=yes", "--no-wait"]).ok()).await.map(drop)
}

async fn keep_running(cluster: &Cluster, guests: [&Guest; 2], before: &[Option<String>; 2]) -> Result<()> {
    ensure!(guests.map(|guest| guest.process(cluster)) == *before, "a guest was stopped");
    for guest in guests {
        guest.serves(cluster).await?;
    }
    Ok(())
}
