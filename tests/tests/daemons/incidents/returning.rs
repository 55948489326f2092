//! Nodes return after the cluster has changed without them.

use crate::{
    https_ca::admin,
    support::{key, label, node_ca, run, small, three, with_template},
};
use anyhow::{Result, ensure};
use std::{io::ErrorKind, process::Command, time::Duration};
use waifud_api::node::NodeRole;
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{Lab, eventually},
};

/// How long a daemon may take to hand over leadership and stop.
const STOP: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn node_returns_to_a_leader_it_does_not_know() -> Result<()> {
    return_to_a_new_leader(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_returns_to_a_leader_with_an_unknown_ca() -> Result<()> {
    return_to_a_new_leader(true).await
}

async fn return_to_a_new_leader(replaces_ca: bool) -> Result<()> {
    let mut cluster = with_template(Cluster::start_on(Lab::plain(5)?, 3, WITHOUT_GUESTS).await?).await?;
    cluster.client(1).create_vm(&small("before"), &key("before")).await?;
    cluster.daemon(3).kill9()?;
    if replaces_ca {
        let old = node_ca(&cluster, 1)?;
        admin(&cluster, &["cluster", "ca", "replace", "--nodes"])?;
        for node in [1, 2] {
            wait("a new certificate", async || (node_ca(&cluster, node).ok()? != old).then_some(())).await?;
        }
    }
    for index in [4, 5] {
        cluster.join_through(index, 1, WITHOUT_GUESTS)?;
    }
    let client = cluster.client(4);
    wait("the new nodes to vote", async || {
        let members = client.cluster().await.ok()?.value.members;
        (members.iter().filter(|member| member.role != NodeRole::Learner).count() == 5).then_some(())
    })
    .await?;
    // Any other node may become the leader, so this may take several tries.
    loop {
        let leader = cluster.leader(4).await?;
        if leader > 3 {
            break;
        }
        cluster.daemon(leader).terminate(STOP)?;
        wait("another leader", async || (cluster.leader(4).await.ok()? != leader).then_some(())).await?;
        cluster.start_daemon(leader)?;
    }
    // A node that has just started has no quorum for a moment.
    let before = "before".parse()?;
    wait("the deletion", async || client.delete_vm(&before).await.ok()).await?;

    cluster.start_daemon(3)?;
    let returned = cluster.client(3);
    wait("the returned node to catch up", async || {
        let vms = returned.vms(&Default::default()).await.ok()?;
        (vms.value.is_empty() && vms.freshness.stale.is_none()).then_some(())
    })
    .await?;
    // Its vote must count: of the five voters, only three are left.
    cluster.daemon(1).kill9()?;
    cluster.daemon(2).kill9()?;
    wait("a change with its vote", async || returned.create_vm(&small("after"), &key("after")).await.ok()).await?;
    Ok(())
}

/// No node that the returned one knows is left, so an administrator introduces it to the new ones with a token.
#[tokio::test(flavor = "multi_thread")]
async fn node_rejoins_by_token_after_all_peers_were_replaced() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::plain(4)?, 2, WITHOUT_GUESTS).await?;
    cluster.daemon(2).kill9()?;
    for index in [3, 4] {
        cluster.join_through(index, 1, WITHOUT_GUESTS)?;
    }
    let client = cluster.client(3);
    wait("the new nodes to vote", async || {
        let members = client.cluster().await.ok()?.value.members;
        (members.iter().filter(|member| member.role != NodeRole::Learner).count() == 3).then_some(())
    })
    .await?;
    let removed = cluster.waifuctl(3, &["node", "remove", "n1", "--yes"])?;
    assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
    cluster.daemon(1).terminate(STOP)?;

    cluster.start_daemon(2)?;
    let daemon = cluster.daemon(2);
    eventually("unknown nodes to be refused", SOON, || daemon.log().contains("is not a member").then_some(()))?;
    cluster.introduce(2, 3)?;
    let returned = cluster.client(2);
    wait("the returned node to know the new ones", async || {
        let members = returned.cluster().await.ok()?.value.members;
        (members.len() == 3 && members.iter().all(|member| member.alive)).then_some(())
    })
    .await
}

/// The system disk of a machine was restored from last week's image.
#[tokio::test(flavor = "multi_thread")]
async fn node_restored_from_an_older_copy_catches_up() -> Result<()> {
    let mut cluster = three().await?;
    let directory = cluster.host(3).path("/var/lib/waifud");
    let copy = |from: &str, to: &str| {
        std::fs::remove_dir_all(directory.join(to)).or_else(|error| match error.kind() {
            ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        })?;
        run(Command::new("cp").arg("--archive").args([directory.join(from), directory.join(to)]))
    };
    cluster.daemon(3).terminate(STOP)?;
    copy("cluster", "copy")?;
    cluster.start_daemon(3)?;
    for round in 1..20 {
        label(&cluster, 3, round)?;
    }
    let leader = cluster.leader(1).await?;

    cluster.daemon(3).terminate(STOP)?;
    copy("copy", "cluster")?;
    cluster.start_daemon(3)?;
    let n3 = "n3".parse()?;
    wait("the restored node to catch up", async || {
        let seen = cluster.client(3).node(&n3).await.ok()?;
        (seen.value.labels.get("round")? == "19" && seen.freshness.stale.is_none()).then_some(())
    })
    .await?;
    ensure!(leader == 3 || cluster.leader(1).await? == leader, "the restored follower has deposed the leader");
    // Entries that were committed with the vote of the restored node are on two disks again.
    cluster.daemon(if leader == 1 { 1 } else { 2 }).kill9()?;
    label(&cluster, 3, 20)
}
