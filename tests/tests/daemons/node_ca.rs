//! The CA that signs the nodes' certificates for each other is replaced while a node is off.

use super::{
    https_ca::{STOP, admin},
    support::node_ca as ca,
};
use anyhow::Result;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

#[tokio::test(flavor = "multi_thread")]
async fn node_that_was_off_returns_after_the_ca_was_replaced() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::plain(4)?, 3, WITHOUT_GUESTS).await?;
    let old = ca(&cluster, 1)?;
    let token = admin(&cluster, &["cluster", "token", "create", "--valid", "1d"])?;
    assert!(!token.is_empty());
    cluster.daemon(3).terminate(STOP)?;

    admin(&cluster, &["cluster", "ca", "replace", "--nodes"])?;
    assert_eq!(admin(&cluster, &["cluster", "token", "list", "-o", "name"])?, "", "join tokens name the old CA");
    for node in [1, 2] {
        wait("a new certificate", async || (ca(&cluster, node).ok()? != old).then_some(())).await?;
    }
    // All connections are opened again: between the others with new certificates, and by n3 with its old one.
    cluster.daemon(2).terminate(STOP)?;
    cluster.start_daemon(2)?;
    cluster.start_daemon(3)?;
    for node in 1..=3 {
        wait("all nodes to see each other", async || {
            let status = cluster.status(node).await.ok()?;
            (status.quorum && status.members.iter().all(|member| member.alive)).then_some(())
        })
        .await?;
    }
    let new = ca(&cluster, 1)?;
    wait("the new certificate of n3", async || (ca(&cluster, 3).ok()? == new).then_some(())).await?;
    cluster.join_through(4, 3, WITHOUT_GUESTS)?;
    assert_eq!(ca(&cluster, 4)?, new);
    Ok(())
}
