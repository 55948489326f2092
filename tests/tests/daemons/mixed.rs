//! Upgrades with real builds of the last release and of this version.

use super::{
    lines::ctl,
    released::{LAST, release, releases, state, stored},
    support::{key, label, refused, same_state, small, text, waifud, with_template},
};
use anyhow::{Context, Result, ensure};
use std::{fs, path::Path, time::Instant};
use tokio::task::JoinSet;
use waifud_api::{
    node::{NodeRole, NodeUpdate},
    problem::ProblemCode,
};
use waifud_model::{labels::LabelPatch, level};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::Lab,
};

const NODES: usize = 6;

/// Enough entries for the log to be truncated, so that a node that lacks the first ones needs a snapshot. The consensus settings
/// truncate after 10,000.
const ENTRIES: usize = 13_000;
const WRITERS: usize = 100;

/// Two nodes are off meanwhile and come back with the old version.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the released version; tests/lab/upgrade.sh runs it"]
async fn rolling_upgrade_from_the_released_version() -> Result<()> {
    let cluster = Cluster::start_released(Lab::plain(NODES)?, WITHOUT_GUESTS).await?;
    let mut cluster = with_template(cluster).await?;
    for index in 1..=NODES {
        let name = format!("old-{index}");
        cluster.client(index).create_vm(&small(&name), &key(&name)).await?;
    }
    let status = cluster.status(1).await?;
    let released = status.members[0].version.clone().context("no version")?;
    let learner = status.members.iter().position(|member| member.role == NodeRole::Learner).context("no learner")? + 1;
    let voter = (1..=NODES).find(|index| *index != learner).context("no voter")?;
    let absent = [learner, voter];
    for index in absent {
        cluster.daemon(index).kill9()?;
    }

    let settings = format!("{WITHOUT_GUESTS}[cluster]\nupgrade_after = \"20s\"\n");
    let online: Vec<usize> = (1..=NODES).filter(|index| !absent.contains(index)).collect();
    for (count, index) in online.iter().enumerate() {
        cluster.upgrade(*index, &settings)?;
        for at in &online {
            wait("a change", async || label(&cluster, *at, count).ok()).await?;
        }
        same_state(&cluster, &online).await?;
        let name = format!("new-{index}");
        cluster.client(*index).create_vm(&small(&name), &key(&name)).await?;
        cluster.client(online[0]).start_vm(&name.parse()?).await?;
        if let Some(next) = online.get(count + 1) {
            let obstacle = format!("n{next}: it runs {released}");
            wait(&obstacle, async || {
                let early = cluster.waifuctl(*index, &["cluster", "upgrade", "--yes"]).ok()?;
                assert_eq!(early.status.code(), Some(7), "the upgrade must be refused: {early:?}");
                String::from_utf8_lossy(&early.stderr).contains(&obstacle).then_some(())
            })
            .await?;
        }
    }
    wait("the cluster to enable the new features", async || {
        (cluster.status(online[0]).await.ok()?.feature_level == level::NEWEST).then_some(())
    })
    .await?;
    same_state(&cluster, &online).await?;

    returns_with_old_version(&mut cluster, learner, online[0], &settings).await?;
    fill_log(&cluster, online[0]).await?;
    returns_with_old_version(&mut cluster, voter, online[1], &settings).await?;
    same_state(&cluster, &(1..=NODES).collect::<Vec<_>>()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the released version; tests/lab/upgrade.sh runs it"]
async fn stored_states_and_their_backups_upgrade_through_the_release() -> Result<()> {
    for release in releases()? {
        upgrade_and_restore(&release).await.with_context(|| release.display().to_string())?;
    }
    Ok(())
}

/// No release has stored a backup of the cluster's state for the tests, so the last one makes it before the level rises.
async fn upgrade_and_restore(release: &Path) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let backup = dir.path().join("cluster.age");
    let password = dir.path().join("password");
    fs::write(&password, "correct horse")?;

    let (mut cluster, _repository) = stored(release, 3)?;
    cluster.set_released(1..=3);
    cluster.start_all().await?;
    // The first stored state has a VM that is being deleted.
    let is_deleted = |list: &String| !list.contains(r#""phase": "deleting""#);
    wait("the end of deletions", async || ctl(&cluster, "list -o json").ok().filter(is_deleted)).await?;
    ctl(&cluster, &format!("cluster backup {} --password-file {}", text(&backup), text(&password)))?;
    wait("the release's level", async || ctl(&cluster, "cluster upgrade --yes").ok()).await?;
    same_state(&cluster, &[1, 2, 3]).await?;
    for node in 1..=3 {
        upgrade_next(&mut cluster, node).await?;
    }
    state::is_whole(&mut cluster, release).await?;
    drop(cluster);

    let (mut spare, _repository) = stored(release, 0)?;
    spare.configure(1, WITHOUT_GUESTS)?;
    waifud(&spare, 1, &["restore", text(&backup), "--password-file", text(&password), "--yes"])?;
    spare.start_daemon(1)?;
    spare.leader(1).await?;
    state::has_same_vms(&spare, release)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the released version; tests/lab/upgrade.sh runs it"]
async fn older_copy_is_not_recovered_while_another_node_runs() -> Result<()> {
    let (mut cluster, _repository) = stored(&release("79fd8a8"), 3)?;
    cluster.set_released(1..=3);
    cluster.start_all().await?;
    for node in [1, 2] {
        cluster.daemon(node).terminate(SOON)?;
    }
    cluster.set_released([3]);
    refuses_to_replace_state(&cluster, "recover", "waifud still runs on n3")
}

/// A leader with the release would send its log from the start, which this version cannot apply.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the released version; tests/lab/upgrade.sh runs it"]
async fn join_and_rejoin_wait_until_all_nodes_are_upgraded() -> Result<()> {
    let (mut cluster, _repository) = stored(&release(LAST), 3)?;
    cluster.set_released(1..=3);
    cluster.start_all().await?;
    // It has one use, which no refusal may take.
    let create = async || cluster.waifuctl(1, &["cluster", "token", "create"]).ok().filter(|run| run.status.success());
    let token = String::from_utf8(wait("a join token", create).await?.stdout)?;
    let join = ["join", token.trim()];
    cluster.configure(4, WITHOUT_GUESTS)?;

    for (next, refusal, older) in [(2, "runs waifud 0.4", "n2, n3"), (3, "first upgrade waifud on n3", "n3")] {
        refused(&cluster, 4, &join, refusal)?;
        ensure!(!cluster.host(4).path("/var/lib/waifud/cluster").exists(), "n4 takes itself for a member");
        assert_eq!(cluster.status(1).await?.members.len(), 3);

        stop_n1(&mut cluster, next).await?;
        cluster.set_released(next..=3);
        refuses_to_replace_state(&cluster, "rejoin", &format!("first upgrade waifud on {older},"))?;
        cluster.start_daemon(1)?;
        same_state(&cluster, &[1, 2, 3]).await?;
        upgrade_next(&mut cluster, next).await?;
    }

    stop_n1(&mut cluster, 0).await?;
    waifud(&cluster, 1, &["rejoin", "--yes"])?;
    cluster.start_daemon(1)?;
    same_state(&cluster, &[1, 2, 3]).await?;
    waifud(&cluster, 4, &join)?;
    cluster.start_daemon(4)?;
    same_state(&cluster, &[1, 2, 3, 4]).await?;
    assert_eq!(cluster.status(4).await?.feature_level, level::BASE);
    Ok(())
}

/// Upgrades one of three nodes, after those with lower numbers. Waits until all three see that, and have a quorum.
async fn upgrade_next(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.upgrade(node, WITHOUT_GUESTS)?;
    for at in 1..=3 {
        let client = cluster.client(at);
        wait(&format!("n{at} to see the upgrade of n{node}"), async || {
            let status = client.cluster().await.ok()?.value;
            let alive = status.members.iter().filter(|member| member.alive);
            let versions = Vec::from_iter(alive.filter_map(|member| member.version.as_deref()));
            let upgraded = versions.iter().filter(|version| **version == env!("CARGO_PKG_VERSION")).count();
            (status.quorum && versions.len() == 3 && upgraded == node).then_some(())
        })
        .await?;
    }
    Ok(())
}

/// Waits until the other nodes work without it.
async fn stop_n1(cluster: &mut Cluster, round: usize) -> Result<()> {
    cluster.daemon(1).terminate(SOON)?;
    wait("a change without n1", async || label(cluster, 2, round).ok()).await
}

/// Runs `recover` or `rejoin` on n1.
fn refuses_to_replace_state(cluster: &Cluster, command: &str, words: &str) -> Result<()> {
    refused(cluster, 1, &[command, "--yes"], words)?;
    ensure!(!cluster.host(1).path("/var/lib/waifud/cluster/raft.before-1").exists(), "the state was replaced");
    Ok(())
}

/// A node returns with the old version. It must not apply new entries, and the others report that it needs an upgrade. After the upgrade
/// it is a normal member.
async fn returns_with_old_version(cluster: &mut Cluster, index: usize, witness: usize, settings: &str) -> Result<()> {
    cluster.start_daemon(index)?;
    let remedy = format!("install waifud {} on n{index}", env!("CARGO_PKG_VERSION"));
    wait(&remedy, async || {
        let advice = cluster.status(witness).await.ok()?.advice;
        advice.iter().any(|advice| advice.remedy.as_ref() == Some(&remedy)).then_some(())
    })
    .await?;
    let listed = cluster.waifuctl(witness, &["node", "list"])?;
    let needs = format!("needs waifud {}", env!("CARGO_PKG_VERSION"));
    ensure!(String::from_utf8_lossy(&listed.stdout).contains(&needs), "{listed:?}");
    let old = cluster.status(index).await?;
    ensure!(old.feature_level < level::NEWEST, "the old version has applied new entries: {old:?}");
    label(cluster, witness, index)?;
    cluster.upgrade(index, settings)?;
    same_state(cluster, &[index, witness]).await
}

async fn fill_log(cluster: &Cluster, at: usize) -> Result<()> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cluster.client(at);
        writers.spawn(async move {
            for round in 0..ENTRIES / WRITERS {
                let labels = LabelPatch([("round".to_owned(), Some(format!("{writer}-{round}")))].into());
                let (node, update) = (format!("n{at}").parse()?, NodeUpdate { labels });
                // So many writers overload a busy machine, which then answers late. Users get the same errors, which
                // tell them to try again.
                let deadline = Instant::now() + SOON;
                while let Err(error) = client.update_node(&node, &update).await {
                    let is_late = error
                        .problem()
                        .is_none_or(|problem| problem.code.is_momentary() || problem.code == ProblemCode::NoQuorum);
                    ensure!(is_late && Instant::now() < deadline, error);
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer??;
    }
    Ok(())
}
