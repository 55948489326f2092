//! Without a quorum, reads are answered and writes refused, with the reason. Also: removed nodes stay out.

use super::support::{key, small, three_with_template};
use anyhow::Result;
use bytes::Bytes;
use waifud_api::{
    client::{RelayBody, RelayRequest, reqwest},
    paths,
    problem::{Problem, ProblemCode},
};
use waifud_tests::cluster::{Cluster, wait};

#[tokio::test(flavor = "multi_thread")]
async fn node_without_quorum_lists_vms_and_refuses_writes() -> Result<()> {
    let mut cluster = three_with_template().await?;
    cluster.client(1).create_vm(&small("before"), &key("before")).await?;
    cluster.daemon(2).kill9()?;
    cluster.daemon(3).kill9()?;
    wait("the survivor to notice", async || {
        let status = cluster.status(1).await.ok()?;
        (!status.quorum).then_some(())
    })
    .await?;

    let (status, problem) = readiness(&cluster, 1).await?;
    let problem: Problem = serde_json::from_str(&problem)?;
    assert_eq!((status, problem.code, problem.errors[0].field.as_str()), (503, ProblemCode::NoQuorum, "quorum"));

    let listed = cluster.client(1).vms(&Default::default()).await?;
    assert_eq!(listed.value.len(), 1);
    assert!(listed.freshness.stale.is_some(), "the list is marked as possibly stale: {:?}", listed.freshness);

    let refused = cluster.waifuctl(1, &["create", "-t", "disk", "-n", "after", "--no-start"])?;
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(4), "{stderr}");
    assert!(stderr.contains("quorum"), "{stderr}");

    // With a quorum again, writes work. The refused one was not carried out.
    cluster.start_daemon(2)?;
    let client = cluster.client(1);
    wait("a create to be accepted", async || client.create_vm(&small("again"), &key("again")).await.ok()).await?;
    wait("the survivor to be ready", async || readiness(&cluster, 1).await.ok().filter(|(status, _)| *status == 200))
        .await?;
    let names: Vec<_> = client.vms(&Default::default()).await?.value.into_iter().map(|vm| vm.name).collect();
    assert_eq!(names.iter().map(|n| n.as_str()).collect::<Vec<_>>(), ["again", "before"]);
    Ok(())
}

/// Status and body of the readiness check, as a load balancer sees them.
async fn readiness(cluster: &Cluster, index: usize) -> Result<(u16, String)> {
    let request = RelayRequest {
        method: reqwest::Method::GET,
        path: paths::READYZ.to_owned(),
        headers: reqwest::header::HeaderMap::new(),
        body: RelayBody::Whole(Bytes::new()),
    };
    let answer = cluster.client(index).relay(request).await?;
    Ok((answer.status().as_u16(), answer.text().await?))
}

/// The majority continues without the isolated leader, which refuses writes and catches up once it is reconnected.
#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_acknowledges_no_writes() -> Result<()> {
    let cluster = three_with_template().await?;
    let leader = cluster.leader(1).await?;
    let others: Vec<usize> = (1..=3).filter(|i| *i != leader).collect();
    let sides: (Vec<_>, Vec<_>) = (vec![cluster.host(leader)], others.iter().map(|i| cluster.host(*i)).collect());
    cluster.lab().wire().partition(&sides.0, &sides.1)?;

    let majority = cluster.client(others[0]);
    wait("a create by the majority", async || majority.create_vm(&small("there"), &key("there")).await.ok()).await?;
    let alone = cluster.client(leader).create_vm(&small("here"), &key("here")).await;
    let code = alone.expect_err("a minority cannot create").problem().map(|p| p.code);
    assert!(
        matches!(code, Some(ProblemCode::NoQuorum | ProblemCode::NoLeaderYet | ProblemCode::OutcomeUnknown)),
        "{code:?}"
    );

    cluster.lab().wire().heal()?;
    let client = cluster.client(leader);
    wait("the old leader to catch up", async || {
        let vms = client.vms(&Default::default()).await.ok()?.value;
        vms.iter().any(|vm| vm.name.as_str() == "there").then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_cannot_write_or_return() -> Result<()> {
    let mut cluster = three_with_template().await?;
    let leader = cluster.leader(1).await?;
    let (removed, other) = if leader == 3 { (2, 1) } else { (3, if leader == 1 { 2 } else { 1 }) };
    let name = cluster.host(removed).name().to_owned();
    let removal = cluster.waifuctl(other, &["node", "remove", &name, "--yes"])?;
    assert!(removal.status.success(), "{}", String::from_utf8_lossy(&removal.stderr));
    let client = cluster.client(other);
    wait("two members", async || (client.cluster().await.ok()?.value.members.len() == 2).then_some(())).await?;
    let refused = cluster.client(removed).create_vm(&small("x"), &key("x")).await;
    assert!(refused.is_err(), "a removed node cannot write");
    cluster.client(other).create_vm(&small("y"), &key("y")).await?;
    // It cannot come back after a restart either, whether or not it knows that it was removed.
    cluster.daemon(removed).kill9()?;
    match cluster.start_daemon(removed) {
        Ok(()) => assert!(cluster.client(removed).create_vm(&small("z"), &key("z")).await.is_err()),
        Err(_) => assert!(cluster.daemon(removed).log().contains("removed from its cluster")),
    }
    assert_eq!(cluster.status(other).await?.members.len(), 2);
    Ok(())
}
