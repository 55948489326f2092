//! Nodes of a released version and of this one list and cancel each other's tasks.

use super::{add_target, with_vm};
use crate::lines::ctl;
use anyhow::Result;
use waifud_api::backup::BackupQuery;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of a released version; tests/lab/upgrade.sh runs it"]
async fn tasks_are_listed_and_cancelled_across_versions() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = Cluster::start_released(Lab::plain(3)?, WITHOUT_GUESTS).await?;
    let mut cluster = with_vm(cluster, &targets).await?;
    add_target(&cluster, &targets, "nas", &format!("{} --rate 64K", targets.text("nas")))?;
    cluster.upgrade(1, WITHOUT_GUESTS)?;
    cancel_backup_through_n1(&cluster).await?;
    cluster.downgrade(1)?;
    cluster.upgrade(2, WITHOUT_GUESTS)?;
    cancel_backup_through_n1(&cluster).await
}

async fn cancel_backup_through_n1(cluster: &Cluster) -> Result<()> {
    wait("a quorum", async || ctl(cluster, "label db seen=yes").ok()).await?;
    let client = cluster.client(2);
    let name = "db".parse()?;
    let request = tokio::spawn(async move { client.create_backup(Some(&name), &BackupQuery::default()).await });
    let running = async || ctl(cluster, "task list kind=backup -o name").ok();
    let id = wait("the backup", async || running().await.filter(|ids| ids.trim().len() == 16)).await?;
    assert!(ctl(cluster, &format!("task show {}", id.trim()))?.contains("vm/db"));
    ctl(cluster, &format!("task cancel {}", id.trim()))?;
    assert!(request.await?.is_err_and(|error| error.to_string().contains("cancelled")));
    wait("its end", async || running().await.filter(String::is_empty)).await.map(drop)
}
