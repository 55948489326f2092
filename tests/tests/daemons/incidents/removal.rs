//! Nodes are removed one after the other, and the remaining ones always keep a quorum.

use anyhow::{Result, ensure};
use waifud_api::node::NodeRole;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

/// Runs `waifuctl node remove` through a node, and returns whether it succeeded and its stderr.
fn remove(cluster: &Cluster, at: usize, name: &str, more: &str) -> Result<(bool, String)> {
    let output = cluster.waifuctl(at, &["node", "remove", name, more])?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// Tries again while the vote cannot move yet, as the message advises: a node that has just started may need longer.
async fn removed(cluster: &Cluster, at: usize, name: &str) -> Result<()> {
    let is_busy = |(_, printed): &(bool, String)| printed.contains("[busy]");
    let attempt = async || Some(remove(cluster, at, name, "--yes")).filter(|end| !end.as_ref().is_ok_and(is_busy));
    let (done, printed) = wait(&format!("the vote of {name} to move"), attempt).await??;
    ensure!(done, "{name} was not removed: {printed}");
    Ok(())
}

/// Waits until the cluster accepts a change through each of these nodes.
async fn accept_changes(cluster: &Cluster, through: &[usize], round: &str) -> Result<()> {
    for at in through {
        let change = || cluster.waifuctl(*at, &["node", "label", &format!("n{at}"), &format!("round={round}")]);
        wait(&format!("a change through n{at}, {round}"), async || {
            change().is_ok_and(|output| output.status.success()).then_some(())
        })
        .await?;
    }
    Ok(())
}

/// Waits until the node `at` sees all nodes alive except for `silent`.
async fn sees_all_but(cluster: &Cluster, at: usize, silent: &[&str]) -> Result<()> {
    wait(&format!("n{at} to miss {silent:?} only"), async || {
        let status = cluster.status(at).await.ok()?;
        let missing: Vec<_> = status.members.iter().filter(|member| !member.alive).map(|m| m.name.as_str()).collect();
        (missing == silent && status.quorum && status.leader.is_some()).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_shrinks_from_four_nodes_to_one() -> Result<()> {
    let mut cluster = Cluster::start(Lab::plain(4)?, WITHOUT_GUESTS).await?;
    cluster.daemon(1).kill9()?;
    sees_all_but(&cluster, 4, &["n1"]).await?;
    ensure!(cluster.waifuctl(4, &["cluster", "token", "create"])?.status.success());
    removed(&cluster, 4, "n2").await?;
    let tokens = cluster.client(4).join_tokens().await?.value;
    ensure!(tokens.is_empty(), "the removed machine may know these join tokens, so they must be deleted: {tokens:?}");
    removed(&cluster, 4, "n1").await?;
    cluster.daemon(2).kill9()?;
    accept_changes(&cluster, &[3, 4], "two").await?;

    // `voter` has one of the two votes, so it cannot be removed while `other` is down.
    let members = cluster.status(4).await?.members;
    let voter = if members.iter().any(|m| m.name.as_str() == "n3" && m.role != NodeRole::Learner) { 3 } else { 4 };
    let other = 7 - voter;
    let (voter_name, other_name) = (format!("n{voter}"), format!("n{other}"));
    cluster.daemon(other).kill9()?;
    sees_all_but(&cluster, voter, &[&other_name]).await?;
    for how in ["--dry-run", "--yes"] {
        let (done, printed) = remove(&cluster, voter, &voter_name, how)?;
        ensure!(!done && printed.contains(&format!("node remove {other_name}")), "{how}: {printed}");
    }
    cluster.start_daemon(other)?;
    sees_all_but(&cluster, voter, &[]).await?;

    removed(&cluster, voter, &voter_name).await?;
    cluster.daemon(voter).kill9()?;
    accept_changes(&cluster, &[other], "one").await?;
    let left: Vec<_> = cluster.status(other).await?.members.into_iter().map(|member| member.name.to_string()).collect();
    ensure!(left == [other_name], "{left:?}");
    stays_out_after_a_restart(&mut cluster, 1).await
}

/// The node was down when it was removed. After its start it learns this from the others, and then serves only its local API socket.
async fn stays_out_after_a_restart(cluster: &mut Cluster, index: usize) -> Result<()> {
    cluster.start_daemon(index)?;
    wait("the removed node to report its removal", async || {
        let status = cluster.status(index).await.ok()?;
        status.advice.iter().any(|advice| advice.code == "removed").then_some(())
    })
    .await?;
    let url = "https://127.0.0.1:7443/healthz";
    // Exit code 7 of curl means that the connection was refused.
    wait("HTTPS to be closed", async || {
        let answer =
            cluster.host(index).exec("curl", ["--insecure", "--silent", "--show-error", "--max-time", "2", url]);
        answer.err().filter(|error| error.to_string().contains("(7)"))
    })
    .await
    .map(drop)
}
