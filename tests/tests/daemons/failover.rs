//! A failover together with an undelete, a takeover or a replica that moves, for a VM that is off.

use super::{
    lines::{attempt, ctl, shows},
    support::three_with_template,
};
use anyhow::Result;
use std::fs;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::program,
};

/// Lets a VM on n2 fail over to n1 and back, and then to n1 while n2 is off.
async fn fail_over(cluster: &mut Cluster) -> Result<()> {
    ctl(cluster, "create -t disk -n db -m 64M -d 1G -N n2 --no-start")?;
    ctl(cluster, "replicate db --to n1 --every 10s")?;
    for _ in 0..2 {
        wait("a failover", async || ctl(cluster, "failover db --force --yes").ok()).await?;
    }
    wait("the replica", async || ctl(cluster, "failover db --force --dry-run").ok()).await?;
    cluster.daemon(2).kill9()?;
    wait("the failover", async || ctl(cluster, "failover db --force --yes").ok()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn undeleted_vm_fails_over_to_its_former_node() -> Result<()> {
    let mut cluster = three_with_template().await?;
    // Now n2 remembers two failovers, which the undeleted VM must not have forgotten.
    fail_over(&mut cluster).await?;
    let id = cluster.client(1).vm(&"db".parse()?).await?.value.id;
    ctl(&cluster, "delete db --yes")?;
    cluster.start_daemon(2)?;
    let kept = cluster.host(2).path(&format!("/var/lib/waifud/volumes/deleted/{id}"));
    wait("n2 to set its disks aside", async || kept.exists().then_some(())).await?;
    ctl(&cluster, "undelete db")?;
    shows(&cluster, "migrate db --to n2", "before a failover").await?;

    ctl(&cluster, "replicate db --to n2 --every 10s")?;
    shows(&cluster, "snapshot list db", "lost-").await?;
    assert!(!kept.exists());
    wait("the drill", async || ctl(&cluster, "failover db --yes").ok()).await?;
    let vm = cluster.client(2).vm(&"db".parse()?).await?.value;
    assert_eq!((vm.node.as_str(), vm.status.state), ("n2", VmState::Stopped));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_outlasts_a_later_change_by_nodes_that_were_left_out() -> Result<()> {
    let mut cluster = three_with_template().await?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 1G -N n2 --no-start")?;
    ctl(&cluster, "replicate db --to n1 --every 10s")?;
    wait("the replica", async || ctl(&cluster, "failover db --force --dry-run").ok()).await?;
    let id = cluster.client(1).vm(&"db".parse()?).await?.value.id;
    (1..=3).try_for_each(|node| cluster.daemon(node).kill9())?;
    cluster.host(1).exec(program("waifud")?, ["recover", "--yes"])?;
    cluster.start_daemon(1)?;
    wait("the failover", async || ctl(&cluster, "failover db --force --yes").ok()).await?;

    // Otherwise the change might go to n1, which they know as their leader.
    cluster.daemon(1).terminate(SOON)?;
    (2..=3).try_for_each(|node| cluster.start_daemon(node))?;
    let label =
        async || cluster.waifuctl(2, &["label", "db", "side=left-out"]).ok().filter(|done| done.status.success());
    wait("a change", label).await?;
    let note = cluster.host(2).path(&format!("/var/lib/waifud/records/{id}.json"));
    wait("n2 to note it", async || fs::read_to_string(&note).ok().filter(|text| text.contains("left-out"))).await?;
    cluster.start_daemon(1)?;
    for node in [2, 3] {
        cluster.daemon(node).kill9()?;
        cluster.host(node).exec(program("waifud")?, ["rejoin", "--yes"])?;
        cluster.start_daemon(node)?;
    }
    shows(&cluster, "snapshot list db", "lost-").await?;
    assert!(!attempt(&cluster, "doctor -o json")?.1.contains("waifuctl adopt"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_stays_usable_until_the_next_one_is_complete() -> Result<()> {
    let mut cluster = three_with_template().await?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M -N n1 --no-start")?;
    ctl(&cluster, "replicate db --to n2 --every 1h")?;
    // A change of the disks does not wait for that hour.
    ctl(&cluster, "disk add db data 4M")?;
    let has_data = || ctl(&cluster, "failover db --force --dry-run").ok().filter(|plan| !plan.contains("data"));
    wait("a round", async || has_data()).await?;

    // n3 cannot take a replica while a directory is in the place of its note.
    let id = cluster.client(1).vm(&"db".parse()?).await?.value.id;
    let obstacle = cluster.host(3).path(&format!("/var/lib/waifud/volumes.made/{id}.replica"));
    fs::create_dir(&obstacle)?;
    ctl(&cluster, "replicate db --to n3 --no-wait")?;
    shows(&cluster, "show db", "moving to n3; the last round failed").await?;
    ctl(&cluster, "failover db --force --yes")?;
    assert_eq!(cluster.client(1).vm(&"db".parse()?).await?.value.node.as_str(), "n2");
    fs::remove_dir(&obstacle)?;

    shows(&cluster, "snapshot list db", "lost-").await?;
    ctl(&cluster, "replicate db --to n3")?;
    let replica = cluster.client(1).vm(&"db".parse()?).await?.value.status.replica;
    assert_eq!(replica.map(|of| (of.node.to_string(), of.every, of.next_node)), Some(("n3".to_owned(), 3600, None)));
    let note = cluster.host(1).path(&format!("/var/lib/waifud/volumes.made/{id}.replica"));
    wait("the old replica to go", async || (!note.exists()).then_some(())).await?;

    // It also leaves a node that is lost.
    cluster.daemon(3).kill9()?;
    ctl(&cluster, "replicate db --to n1")?;
    ctl(&cluster, "failover db --force --yes").map(drop)
}
