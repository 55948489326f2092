//! Tests that the remaining nodes keep a quorum when nodes are removed: first the vote is moved, then the record is
//! deleted.

use crate::{
    commands::{id, remove_node, write},
    harness::{Cluster, TIMEOUT},
};
use futures::future::join_all;
use std::collections::BTreeSet;
use waifud_consensus::{ProposeError, RemovalError};
use waifud_model::reject::Reject;

/// Removes a node like the web API does, through node `at`.
async fn remove(cluster: &Cluster, at: u64, n: u64) -> Result<(), RemovalError> {
    cluster.node(at).prepare_removal(id(n), TIMEOUT).await?;
    cluster.propose(at, remove_node(n)).await.unwrap();
    Ok(())
}

/// Checks that the remaining nodes can commit changes and agree on the members after the removed nodes are switched
/// off.
async fn goes_on(mut cluster: Cluster, removed: &[u64]) {
    for n in removed {
        cluster.kill(*n).await;
        cluster.declare_dead(*n);
    }
    let staying: BTreeSet<_> = cluster.running().into_iter().map(id).collect();
    let at = cluster.running()[0];
    let mut tries = 0;
    while let Err(error) = cluster.propose(at, write(1)).await {
        tries += 1;
        assert!(tries < 5, "no write after the removal of {removed:?}: {error:?}");
    }
    let leader = cluster.leader().await;
    cluster
        .until(leader, "only those who stay", |status| {
            &status.voters | &status.learners == staying && !status.membership_changing
        })
        .await;
    cluster.digest().await;
}

#[tokio::test(start_paused = true)]
async fn only_voter_of_two_can_be_removed() {
    for at in [1, 2] {
        let cluster = Cluster::simulated().grown(2).await;
        assert_eq!(cluster.leader().await, 1);
        remove(&cluster, at, 1).await.unwrap();
        goes_on(cluster, &[1]).await;
    }
}

/// As after a change of the leader, which knows nothing of a preparation.
#[tokio::test(start_paused = true)]
async fn removal_without_preparation_moves_the_vote() {
    let cluster = Cluster::simulated().grown(2).await;
    cluster.propose(2, remove_node(1)).await.unwrap();
    goes_on(cluster, &[1]).await;
}

#[tokio::test(start_paused = true)]
async fn two_of_three_nodes_can_be_removed() {
    let cluster = Cluster::simulated().grown(3).await;
    remove(&cluster, 3, 1).await.unwrap();
    remove(&cluster, 3, 2).await.unwrap();
    goes_on(cluster, &[1, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn three_of_five_nodes_can_be_removed_at_once() {
    let cluster = Cluster::simulated().grown(5).await;
    let removals = [1, 2, 3].map(|n| remove(&cluster, 4, n));
    for removed in join_all(removals).await {
        removed.unwrap();
    }
    goes_on(cluster, &[1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn node_can_be_removed_while_another_is_off() {
    let mut cluster = Cluster::simulated().grown(3).await;
    cluster.kill(3).await;
    cluster.declare_dead(3);
    remove(&cluster, 1, 2).await.unwrap();
    cluster.kill(2).await;
    cluster.declare_dead(2);
    cluster.propose(1, write(1)).await.unwrap();
    cluster.start(3).await;
    cluster.digest().await;
}

#[tokio::test(start_paused = true)]
async fn removal_that_breaks_quorum_names_silent_nodes() {
    let mut cluster = Cluster::simulated().grown(5).await;
    for n in [4, 5] {
        cluster.kill(n).await;
        cluster.declare_dead(n);
    }
    let at = 1;
    remove(&cluster, at, 3).await.unwrap();
    let silent = RemovalError::Blocked { silent: BTreeSet::from([id(4), id(5)]) };
    assert_eq!(cluster.node(at).check_removal(id(2), TIMEOUT).await, Err(silent.clone()));
    assert_eq!(cluster.node(at).prepare_removal(id(2), TIMEOUT).await, Err(silent));
    let refused = cluster.propose(at, remove_node(2)).await;
    let Err(ProposeError::Rejected { reject: Reject::BadSpec { why, .. }, .. }) = refused else {
        panic!("the proposal must be refused too: {refused:?}")
    };
    assert!(why.contains("node4, node5"), "{why}");
    remove(&cluster, at, 4).await.unwrap();
    remove(&cluster, at, 2).await.unwrap();
    cluster.kill(2).await;
    cluster.kill(3).await;
    cluster.propose(1, write(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn interrupted_removal_returns_the_vote() {
    let cluster = Cluster::simulated().grown(3).await;
    let leader = cluster.leader().await;
    let node = (1..=3).find(|n| *n != leader).unwrap();
    cluster.node(leader).prepare_removal(id(node), TIMEOUT).await.unwrap();
    assert!(!cluster.node(leader).status().borrow().voters.contains(&id(node)));
    cluster.until(leader, "three voters", |status| status.voters.len() == 3 && !status.membership_changing).await;
}
