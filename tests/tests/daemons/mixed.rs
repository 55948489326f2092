//! A rolling upgrade with real builds of two versions. Two nodes are off meanwhile and come back with the old version.

use super::support::{key, label, small, with_template};
use anyhow::{Context, Result, ensure};
use std::{collections::BTreeSet, time::Instant};
use tokio::task::JoinSet;
use waifud_api::{
    node::{NodeRole, NodeUpdate},
    problem::ProblemCode,
};
use waifud_model::{labels::LabelPatch, level};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{Lab, program},
};

const NODES: usize = 6;

/// Enough entries for the log to be truncated, so that a node that lacks the first ones needs a snapshot. The consensus settings
/// truncate after 10,000.
const ENTRIES: usize = 13_000;
const WRITERS: usize = 100;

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

/// An older member would take it for a host without capacity.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the released version; tests/lab/upgrade.sh runs it"]
async fn witness_joins_only_a_release_that_knows_witnesses() -> Result<()> {
    let cluster = Cluster::start_released(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    let release_has_witnesses = cluster.status(1).await?.feature_level >= level::THIRD;
    let token = String::from_utf8(cluster.waifuctl(1, &["cluster", "token", "create"])?.stdout)?;
    let join = "join --witness --name w --data-dir /var/lib/waifud/w --listen [::]:7444 --advertise 192.0.2.1:7444";
    let join = join.split(' ').chain([token.trim()]);
    let joined = cluster.host(1).exec(program("waifud-witness")?, join);
    if release_has_witnesses {
        return joined.map(drop);
    }
    let refusal = joined.err().context("it has joined")?;
    ensure!(format!("{refusal:#}").contains("waifuctl cluster upgrade"), "{refusal:#}");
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

/// Waits until all these nodes have the same state at the same log index.
async fn same_state(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    wait(&format!("equal states on {nodes:?}"), async || {
        let mut states = BTreeSet::new();
        for index in nodes {
            let state = cluster.status(*index).await.ok()?.state;
            states.insert((state.index, state.digest));
        }
        (states.len() == 1).then_some(())
    })
    .await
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
