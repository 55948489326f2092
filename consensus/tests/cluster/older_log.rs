//! Tests in which a node returns with an older copy of its log, as from a backup.

use crate::{
    commands::write,
    harness::{Cluster, TIMEOUT},
};
use std::{path::Path, process::Command};
use tokio::time::sleep;
use waifud_consensus::Role;

fn copy(from: &Path, to: &Path) {
    let done = Command::new("cp").arg("-rT").args([from, to]).status().unwrap();
    assert!(done.success());
}

/// Node 3 acknowledges entries that node 2 does not have, and is then restored to an earlier state.
async fn returned_with_older_log(cluster: &mut Cluster) {
    let backup = tempfile::tempdir().unwrap();
    cluster.kill(3).await;
    copy(&cluster.dir(3), backup.path());
    cluster.start(3).await;
    cluster.cut(2);
    for n in 0..5 {
        cluster.propose(1, write(n)).await.unwrap();
    }
    cluster.gossip();
    cluster.kill(3).await;
    std::fs::remove_dir_all(cluster.dir(3)).unwrap();
    copy(backup.path(), &cluster.dir(3));
}

/// A cluster that is led by node 1.
async fn led_by_the_first() -> Cluster {
    let cluster = Cluster::simulated().grown(3).await;
    assert_eq!(cluster.leader().await, 1, "the first node of a cluster leads it");
    cluster
}

#[tokio::test(start_paused = true)]
async fn older_log_is_updated_by_the_same_leader() {
    let mut cluster = led_by_the_first().await;
    let term = cluster.node(1).status().borrow().term;
    returned_with_older_log(&mut cluster).await;
    cluster.start(3).await;
    cluster.propose(1, write(9)).await.unwrap();
    cluster.reconnect(2);
    cluster.digest().await;
    let status = cluster.node(1).status().borrow().clone();
    assert_eq!((status.role, status.term, status.halted), (Role::Leader, term, None));
}

#[tokio::test(start_paused = true)]
async fn log_is_lost_twice_before_gossip_notices() {
    let mut cluster = led_by_the_first().await;
    let _silent = cluster.stop_gossip_to(1);
    for n in 0..2 {
        cluster.propose(1, write(n)).await.unwrap();
        cluster.digest().await;
        cluster.kill(3).await;
        std::fs::remove_dir_all(cluster.dir(3)).unwrap();
        cluster.start(3).await;
    }
    cluster.digest().await;
    assert_eq!(cluster.node(1).status().borrow().halted, None);
}

#[tokio::test(start_paused = true)]
async fn node_with_older_log_cannot_elect_a_leader() {
    let mut cluster = led_by_the_first().await;
    returned_with_older_log(&mut cluster).await;
    // Nodes 2 and 3 are a majority, but neither has all committed entries.
    cluster.kill(1).await;
    cluster.reconnect(2);
    cluster.start(3).await;
    sleep(TIMEOUT).await;
    for node in [2, 3] {
        assert!(!cluster.node(node).status().borrow().is_led, "node {node}");
    }
    cluster.start(1).await;
    assert!(cluster.propose(2, write(4)).await.unwrap().replayed, "it was agreed on before");
    cluster.digest().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_contradicts_an_older_majority_halts() {
    let mut cluster = led_by_the_first().await;
    let images = [2, 3].map(|node| (node, tempfile::tempdir().unwrap()));
    for (node, image) in &images {
        cluster.kill(*node).await;
        copy(&cluster.dir(*node), image.path());
        cluster.start(*node).await;
        cluster.digest().await;
    }
    for n in 0..5 {
        cluster.propose(cluster.leader().await, write(n)).await.unwrap();
    }
    cluster.digest().await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    for (node, image) in &images {
        std::fs::remove_dir_all(cluster.dir(*node)).unwrap();
        copy(image.path(), &cluster.dir(*node));
        cluster.start(*node).await;
    }
    cluster.propose(cluster.leader().await, write(9)).await.unwrap();
    cluster.start(1).await;
    tokio::time::timeout(TIMEOUT, cluster.node(1).outvoted()).await.unwrap();
    cluster.until(1, "its halt", |status| status.halted.as_ref().is_some_and(|why| why.contains("leader lacks"))).await;
}
