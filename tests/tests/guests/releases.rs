//! An upgrade from a real build of a released version while a guest runs, and the way back before the feature level has risen.

use super::{
    cells::{expect, merged, snapshots, write},
    guest::Guest,
    moves::move_live,
    replicas::is_equal,
    shell::Shell,
    support::{ctl, tiny, until, with_tiny},
};
use anyhow::{Result, ensure};
use waifud_model::{level, observed::VmState};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{BackupTargets, Lab},
};

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    ctl(cluster, 1, &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of a released version; tests/lab/upgrade.sh runs it"]
async fn guest_and_its_data_survive_upgrade_and_downgrade() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = with_tiny(Cluster::start_released(Lab::new(2)?, WITH_GUESTS).await?)?;
    let guest = tiny(&cluster, "web", "n2", &["--add-disk", "data=1G"]).await?;
    let process = guest.process(&cluster);
    let talkers = connect(&cluster, &guest).await?;
    write(&cluster, &guest, 0, 'a')?;
    protect(&cluster, &guest, &targets).await?;
    install(&mut cluster, |cluster, node| cluster.upgrade(node, WITH_GUESTS)).await?;
    write(&cluster, &guest, 1, 'b')?;
    store_with_this_version(&cluster, &guest)?;
    install(&mut cluster, Cluster::downgrade).await?;
    expect(&cluster, &guest, "ab").await?;
    read_with_the_release(&cluster).await?;

    install(&mut cluster, |cluster, node| cluster.upgrade(node, WITH_GUESTS)).await?;
    wait("the newest level", async || run(&cluster, "cluster upgrade --yes").ok()).await?;
    assert_eq!(cluster.status(1).await?.feature_level, level::NEWEST);
    for list in ["snapshot schedule", "backup schedule"] {
        assert!(run(&cluster, list)?.contains("web"), "{list}");
    }
    assert_eq!((guest.process(&cluster), guest.boots(&cluster)), (process, 1), "the guest has kept running");
    for talker in &talkers {
        let flows = "n=$(wc -c < /echoed); until [ $(wc -c < /echoed) -gt $n ]; do sleep 1; done";
        assert!(Shell::open(&cluster, talker)?.run(flows)?.succeeded(), "the connection of {}", talker.name);
    }
    // The network that the release started still has guests.
    tiny(&cluster, "foreign", "n2", &["--address", "10.77.9.9"]).await?;
    write(&cluster, &guest, 2, 'c')?;
    run(&cluster, "snapshot restore web first --yes")?;
    expect(&cluster, &guest, "a").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of a released version; tests/lab/upgrade.sh runs it"]
async fn moves_and_rounds_work_between_the_versions() -> Result<()> {
    let mut cluster = with_tiny(Cluster::start_released(Lab::new(2)?, WITH_GUESTS).await?)?;
    cluster.upgrade(2, WITH_GUESTS)?;
    let mut web = tiny(&cluster, "web", "n1", &["--add-disk", "data=1G"]).await?;
    for (cell, letter, node, letters) in [(0, 'a', 2, "a"), (1, 'b', 1, "ab")] {
        write(&cluster, &web, cell, letter)?;
        web = move_live(&cluster, &web, node).await?;
        expect(&cluster, &web, letters).await?;
    }

    // A move to the replica sends only what the rounds have not, and the old owner becomes the replica.
    run(&cluster, "replicate web --every 1h")?;
    for (cell, letter, node, letters) in [(2, 'c', 2, "abc"), (3, 'd', 1, "abcd")] {
        write(&cluster, &web, cell, letter)?;
        assert!(is_equal(&cluster, 1).await?, "after a round to n{node}");
        web = move_live(&cluster, &web, node).await?;
        expect(&cluster, &web, letters).await?;
    }
    let members = cluster.status(1).await?.members;
    assert_ne!(members[0].version, members[1].version);
    Ok(())
}

/// Starts a guest on each node, with a connection to `server` that is never opened again.
async fn connect(cluster: &Cluster, server: &Guest) -> Result<[Guest; 2]> {
    let (far, near) = tokio::try_join!(tiny(cluster, "far", "n1", &[]), tiny(cluster, "near", "n2", &[]))?;
    for (talker, port) in [(&far, 7001), (&near, 7002)] {
        let listen = format!("(nc -l -p {port} -e cat &); until netstat -ltn | grep -q {port}; do sleep 1; done");
        ensure!(Shell::open(cluster, server)?.run(&listen)?.succeeded());
        let talk = format!("(while echo x; do sleep 1; done | nc {} {port} > /echoed &)", server.ip);
        ensure!(Shell::open(cluster, talker)?.run(&talk)?.succeeded());
    }
    Ok([far, near])
}

/// Changes the version of one node after the other.
async fn install(cluster: &mut Cluster, change: impl Fn(&mut Cluster, usize) -> Result<()>) -> Result<()> {
    for node in [2, 1] {
        change(cluster, node)?;
        wait("a change", async || run(cluster, &format!("node label n{node} installed=yes")).ok()).await?;
        until(&cluster.client(node), "web", VmState::Running).await?;
    }
    until(&cluster.client(2), "web", VmState::Running).await.map(drop)
}

/// Takes a snapshot, and waits for the first results of both kinds of schedule.
async fn protect(cluster: &Cluster, guest: &Guest, targets: &BackupTargets) -> Result<()> {
    wait("the node's pool", async || run(cluster, "snapshot create web first").ok()).await?;
    run(cluster, &format!("backup target add nas {} --yes", targets.text("nas")))?;
    run(cluster, "snapshot schedule web --every 1w --keep 2w")?;
    run(cluster, "backup schedule web --every 1w --keep 2w")?;
    wait("a backup", async || run(cluster, "backup list web -o name").ok().filter(|list| !list.is_empty())).await?;
    wait("a scheduled snapshot", async || {
        snapshots(cluster, guest).ok()?.into_iter().find(|name| name.starts_with("auto-"))
    })
    .await?;
    merged(cluster, guest, 6).await
}

fn store_with_this_version(cluster: &Cluster, guest: &Guest) -> Result<()> {
    assert_eq!(snapshots(cluster, guest)?[0], "first");
    ["snapshot create web second", "backup create web", "copy web@first gone --no-start", "delete gone --yes"]
        .into_iter()
        .try_for_each(|line| run(cluster, line).map(drop))
}

async fn read_with_the_release(cluster: &Cluster) -> Result<()> {
    for (line, name, letters) in [
        ("copy web@second twin --no-start", "twin", "ab"),
        ("backup restore web --as restored --no-start", "restored", "ab"),
        ("undelete gone", "gone", "a"),
    ] {
        run(cluster, line)?;
        run(cluster, &format!("start {name} --no-wait"))?;
        expect(cluster, &Guest::of(cluster, &until(&cluster.client(1), name, VmState::Running).await?)?, letters)
            .await?;
        run(cluster, &format!("delete {name} --now --yes"))?;
    }
    Ok(())
}
