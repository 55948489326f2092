//! A restore whose client and quorum are gone when its disks are complete.

use super::{add_target, check_content, newest, with_vm};
use crate::{
    lines::{ctl, shows},
    support::three,
};
use anyhow::{Context as _, Result};
use std::{fs, time::Duration};
use waifud_api::backup::RestoreQuery;
use waifud_tests::{cluster::wait, lab::BackupTargets};

const OUTAGE: Duration = Duration::from_secs(30);
/// Lets `qemu-nbd`, which writes the disks, wait for the file `go`.
const STALL: &str = r#"cd /var/lib/waifud; mount --bind /usr/bin/qemu-nbd /usr/bin/qemu-io
printf '#!/bin/sh\nuntil [ -e /var/lib/waifud/go ]; do sleep 0.1; done\nexec qemu-io "$@"\n' > stall
chmod 755 stall; mount --bind stall /usr/bin/qemu-nbd"#;

#[tokio::test(flavor = "multi_thread")]
async fn restore_outlives_its_client_and_a_lost_quorum() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = with_vm(three().await?, &targets).await?;
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    ctl(&cluster, "backup create db")?;
    let backup = wait("the backup", async || newest(&cluster).await.ok()).await?;

    cluster.host(1).exec("sh", ["-ec", STALL])?;
    let client = cluster.client(1);
    let query = RestoreQuery { to: Some("copy".parse()?), node: Some("n1".parse()?), ..RestoreQuery::default() };
    let request = tokio::spawn(async move { client.restore_backup(backup.id, &query).await });
    let task = wait("the restore", async || {
        cluster.client(1).tasks().await.ok()?.value.into_iter().find(|task| task.kind == "restore")
    });
    let id = task.await.context("the restore has not begun")?.id;
    request.abort();
    [2, 3].into_iter().try_for_each(|node| cluster.daemon(node).kill9())?;
    fs::write(cluster.host(1).path("/var/lib/waifud/go"), "")?;
    shows(&cluster, &format!("task show {id}"), "waiting for a quorum").await?;
    tokio::time::sleep(OUTAGE).await;
    [2, 3].into_iter().try_for_each(|node| cluster.start_daemon(node))?;

    ctl(&cluster, &format!("task wait {id}"))?;
    check_content(&cluster, &targets, 1, "copy").await
}
