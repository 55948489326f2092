//! A stored state below feature level 4 is migrated: by itself on a single node, and by `recover` and `rejoin` on several.

use super::{release, stored};
use crate::support::{label, same_state, waifud};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use waifud_model::level;
use waifud_tests::cluster::{Cluster, SOON, wait};

/// Leaves a cluster of n1 alone. A takeover replaces Raft's voters, so those can stay.
const FORGET_OTHERS: &str = r#"
import sqlite3
db = sqlite3.connect('/var/lib/waifud/cluster/raft/state.db')
db.executescript("DELETE FROM nodes WHERE name != 'n1'; DELETE FROM vms WHERE node NOT IN (SELECT id FROM nodes)")
db.close()
"#;

/// Makes a node look as if it had missed the last change.
const FORGET_LAST_EVENT: &str = r"
import sqlite3
db = sqlite3.connect('/var/lib/waifud/cluster/raft/state.db')
db.executescript('DELETE FROM events WHERE at = (SELECT max(at) FROM events)')
db.close()
";

#[tokio::test(flavor = "multi_thread")]
async fn single_node_migrates_once_and_keeps_its_old_state() -> Result<()> {
    let (mut cluster, _repository) = stored(&release("415722a"), 1)?;
    cluster.host(1).exec("python3", ["-c", FORGET_OTHERS])?;
    let directory = cluster.host(1).path("/var/lib/waifud/cluster");
    let before = fs::read(directory.join("raft/state.db"))?;
    for round in 0..2 {
        cluster.start_all().await?;
        wait("a change", async || label(&cluster, 1, round).ok()).await?;
        assert_eq!(cluster.status(1).await?.feature_level, level::BASE);
        let vms = cluster.client(1).vms(&Default::default()).await?.value;
        assert_eq!(Vec::from_iter(vms.iter().map(|vm| vm.name.as_str())), ["ec2-renamed"]);
        ensure!(fs::read(directory.join("raft.before-1/state.db"))? == before, "the old state has changed");
        ensure!(!directory.join("raft.before-2").exists(), "it was migrated twice");
        cluster.daemon(1).terminate(SOON)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn takeover_on_the_wrong_node_loses_nothing() -> Result<()> {
    let (mut cluster, _repository) = stored(&release("415722a"), 3)?;
    cluster.host(3).exec("python3", ["-c", FORGET_LAST_EVENT])?;
    take_over(&mut cluster, 3).await?;
    for command in ["rejoin", "recover"] {
        let refused = cluster.waifud(1, &[command, "--yes"])?;
        let message = String::from_utf8(refused.stderr)?;
        ensure!(
            !refused.status.success() && message.contains("stop waifud on n3, and run `waifud recover`"),
            "{message}"
        );
    }
    cluster.daemon(3).terminate(SOON)?;
    take_over(&mut cluster, 1).await?;
    for node in [2, 3] {
        waifud(&cluster, node, &["rejoin", "--yes"])?;
        cluster.start_daemon(node)?;
    }
    same_state(&cluster, &[1, 2, 3]).await
}

async fn take_over(cluster: &mut Cluster, node: usize) -> Result<()> {
    waifud(cluster, node, &["recover", "--yes"])?;
    cluster.start_daemon(node)?;
    let client = cluster.client(node);
    wait("the takeover", async || client.cluster().await.ok()?.value.quorum.then_some(())).await
}

/// Does what the three daemons advise when they refuse to start.
pub(super) async fn recover_and_rejoin(cluster: &mut Cluster) -> Result<()> {
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push((refused_start(cluster, node)?, node));
    }
    nodes.sort();
    let (_, newest) = nodes.pop().context("no nodes")?;
    take_over(cluster, newest).await?;
    for (_, node) in nodes {
        waifud(cluster, node, &["rejoin", "--yes"])?;
        cluster.start_daemon(node)?;
    }
    cluster.settle().await
}

/// Returns the term and the number of the node's last change, as its message has them.
fn refused_start(cluster: &Cluster, node: usize) -> Result<(u64, u64)> {
    let files = || cluster.host(node).exec("sh", ["-c", "find /var/lib/waifud -type f -exec cksum {} + | sort"]);
    let before = files()?;
    let output = cluster.waifud(node, &["run"])?;
    let message = String::from_utf8(output.stderr)?;
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert_eq!(files()?, before);

    let mut rest = message.as_str();
    for advice in ["waifud 0.4.0", "waifuctl cluster upgrade", "waifud recover", "waifud rejoin"] {
        rest = rest.split_once(advice).with_context(|| format!("{advice:?} is missing or too early: {message}"))?.1;
    }
    let after = |words: &str| -> Option<u64> { message.split_once(words)?.1.split([',', '.']).next()?.parse().ok() };
    after("it is term ").zip(after(", number ")).with_context(|| format!("no last change in: {message}"))
}
