//! A VM with a replica on two machines: its rounds, its moves, and the loss of either machine.

use super::{
    cells::{expect, snapshots, write},
    guest::Guest,
    moves::run,
    support::{ctl, print_measurement, refused, tiny, until, with_tiny},
};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Lab, program},
};

fn on(cluster: &Cluster, node: usize, line: &str) -> Result<String> {
    ctl(cluster, node, &Vec::from_iter(line.split(' ')))
}

/// Lets the guest count, and write each number first to one disk and then to the other.
fn count(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let write = "for d in a b; do echo $n | dd bs=512 seek=200000 conv=notrunc,sync,fsync of=/dev/vd$d 2>&-; done";
    let from = counted(cluster, guest)?;
    run(cluster, guest, &format!("(setsid sh -c 'n={from}; while sleep 0.1; do n=$((n+1)); {write}; done' &)"))
        .map(drop)
}

/// The number on the first disk.
fn counted(cluster: &Cluster, guest: &Guest) -> Result<u64> {
    Ok(numbers(cluster, guest)?[0])
}

fn numbers(cluster: &Cluster, guest: &Guest) -> Result<Vec<u64>> {
    let read =
        "for d in a b; do echo 0$(dd bs=512 skip=200000 count=1 iflag=direct if=/dev/vd$d 2>&- | tr -dc 0-9); done";
    run(cluster, guest, read)?.lines().map(|line| Ok(line.trim().parse()?)).collect()
}

/// Asks for a round that compares all, and returns whether the replica was equal.
pub(crate) async fn is_equal(cluster: &Cluster, node: usize) -> Result<bool> {
    let results = || {
        let history = on(cluster, node, "history web -o json").ok()?;
        Some(["is equal", "differed"].map(|words| history.matches(words).count()))
    };
    let before = results().context("no history")?;
    on(cluster, node, "replicate web --compare")?;
    let after = wait("the comparison", async || results().filter(|now| *now != before)).await;
    Ok(after.with_context(|| on(cluster, node, "show web").unwrap_or_default())?[1] == before[1])
}

async fn two_with_replica() -> Result<(Cluster, Guest)> {
    let cluster = with_tiny(Cluster::start(Lab::new(2)?, WITH_GUESTS).await?)?;
    let web = tiny(&cluster, "web", "n1", &["--add-disk", "data=1G"]).await?;
    write(&cluster, &web, 0, 'a')?;
    on(&cluster, 1, "snapshot create web one")?;
    write(&cluster, &web, 1, 'b')?;
    on(&cluster, 1, "replicate web --every 10s")?;
    count(&cluster, &web)?;
    Ok((cluster, web))
}

#[tokio::test(flavor = "multi_thread")]
async fn rounds_survive_all_that_happens_to_a_vm() -> Result<()> {
    let (mut cluster, web) = two_with_replica().await?;
    assert!(is_equal(&cluster, 1).await?);
    for node in [1, 2] {
        run(&cluster, &web, "dd if=/dev/urandom of=/dev/vdb bs=1M seek=500 count=20 conv=fsync")?;
        on(&cluster, 1, "replicate web --compare")?;
        let (client, sends) = (cluster.client(1), |task: &waifud_api::task::Task| task.kind == "replication");
        wait("a round", async || client.tasks().await.ok()?.value.iter().any(sends).then_some(())).await?;
        cluster.daemon(node).kill9()?;
        cluster.start_daemon(node)?;
        assert!(is_equal(&cluster, 1).await?, "after n{node} was killed");
    }
    on(&cluster, 1, "disk grow web data 2G")?;
    run(&cluster, &web, "dd if=/dev/urandom of=/dev/vdb bs=1M seek=1500 count=1 conv=fsync")?;
    on(&cluster, 1, "snapshot create web two")?;
    run(&cluster, &web, "dd if=/dev/zero of=/dev/vdb bs=1M seek=505 count=5 conv=fsync")?;
    web.kill(&cluster)?;
    assert!(is_equal(&cluster, 1).await?, "after a resize and a crash");

    on(&cluster, 1, "snapshot restore web one --yes")?;
    on(&cluster, 1, "snapshot delete web two --yes")?;
    expect(&cluster, &web, "a").await?;
    assert!(is_equal(&cluster, 1).await?, "after a restore");
    let said = on(&cluster, 1, "migrate web --dry-run")?;
    ensure!(said.contains("it has the replica"), "{said}");
    for (cell, letter, node, letters) in [(1, 'c', 2, "ac"), (2, 'd', 1, "acd")] {
        write(&cluster, &Guest::named(&cluster, "web")?, cell, letter)?;
        print_measurement(&super::support::says(&cluster, &["migrate", "web"])?);
        let web = Guest::named(&cluster, "web")?;
        assert_eq!(web.owner, node);
        expect(&cluster, &web, letters).await?;
        assert!(is_equal(&cluster, 1).await?, "after the move to n{node}");
    }
    write(&cluster, &web, 3, 'e')?;
    on(&cluster, 1, "failover web")?;
    let web = Guest::named(&cluster, "web")?;
    expect(&cluster, &web, "acde").await?;
    on(&cluster, 1, "snapshot restore web one --yes")?;
    expect(&cluster, &web, "a").await?;
    assert_eq!(on(&cluster, 1, "disk list --unclaimed -o name")?, "");

    on(&cluster, 1, "replicate web --off --yes")?;
    let is_empty = || {
        let names = fs::read_dir(cluster.host(1).path("/var/lib/waifud/volumes")).ok()?.flatten();
        (!names.into_iter().any(|entry| entry.file_name().to_string_lossy().contains(&web.id))).then_some(())
    };
    wait("the replica to be deleted", async || is_empty()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_of_two_takes_over() -> Result<()> {
    let (mut cluster, web) = two_with_replica().await?;
    let promised = counted(&cluster, &web)?;
    assert!(is_equal(&cluster, 1).await?);
    on(&cluster, 1, "replicate web --every 1h")?;
    assert!(is_equal(&cluster, 1).await?);
    write(&cluster, &web, 2, 'x')?;
    cluster.host(1).cut_power()?;

    let is_silent = || on(&cluster, 2, "failover --from-node n1 --dry-run").ok()?.contains("fell silent").then_some(());
    wait("n1 to be silent", async || is_silent()).await?;
    refused(&cluster, 2, &["failover", "web", "--yes"], "waifud recover")?;
    cluster.daemon(2).terminate(SOON)?;
    cluster.host(2).exec(program("waifud")?, ["recover", "--yes"])?;
    cluster.start_daemon(2)?;
    refused(&cluster, 2, &["node", "remove", "n1", "--force", "--yes"], "failover --from-node n1")?;
    refused(&cluster, 2, &["delete", "web", "--yes"], "may be its only copy")?;
    on(&cluster, 2, "failover --from-node n1 --yes")?;
    let new = Guest { owner: 2, ..web.clone() };
    expect(&cluster, &new, "ab").await?;
    let found = numbers(&cluster, &new)?;
    assert!(found[1] >= promised.saturating_sub(1) && (found[1]..=found[1] + 1).contains(&found[0]), "{found:?}");

    // The old owner has a quorum of its own, and its state says that the VM is its.
    cluster.boot(1)?;
    wait("n1 to hold back", async || on(&cluster, 1, "show web").ok()?.contains("has taken it over").then_some(()))
        .await?;
    assert_eq!(web.process(&cluster), None);
    cluster.daemon(1).terminate(SOON)?;
    cluster.host(1).exec(program("waifud")?, ["rejoin", "--yes"])?;
    cluster.start_daemon(1)?;
    let is_lost = |name: &String| name.starts_with("lost-");
    let lost = wait("the lost writes", async || snapshots(&cluster, &new).ok()?.into_iter().find(is_lost)).await?;
    assert!(is_equal(&cluster, 2).await?);
    on(&cluster, 2, &format!("copy web@{lost} found"))?;
    on(&cluster, 2, "start found")?;
    expect(&cluster, &Guest::named(&cluster, "found")?, "abx").await?;
    on(&cluster, 2, "delete found --yes")?;
    guest_that_is_cut_off_is_destroyed(&cluster).await?;
    owner_that_boots_alone_waits(&mut cluster).await
}

async fn guest_that_is_cut_off_is_destroyed(cluster: &Cluster) -> Result<()> {
    on(cluster, 2, "migrate web --to n1")?;
    let old = Guest::named(cluster, "web")?;
    cluster.lab().wire().cut(cluster.host(1), cluster.host(2))?;
    let is_silent = || on(cluster, 2, "failover web --dry-run").ok()?.contains("fell silent").then_some(());
    wait("n1 to be silent", async || is_silent()).await?;
    on(cluster, 2, "failover web --yes")?;
    assert!(old.process(cluster).is_some());
    cluster.lab().wire().heal()?;
    wait("the old guest to end", async || old.process(cluster).is_none().then_some(())).await?;
    assert!(is_equal(cluster, 2).await?);
    Ok(())
}

async fn owner_that_boots_alone_waits(cluster: &mut Cluster) -> Result<()> {
    let web = Guest::named(cluster, "web")?;
    (1..=2).try_for_each(|node| cluster.host(node).cut_power())?;
    cluster.boot(2)?;
    wait("n2 to hold back", async || on(cluster, 2, "show web").ok()?.contains("has not confirmed").then_some(()))
        .await?;
    assert_eq!(web.process(cluster), None);
    on(cluster, 2, "start web")?;
    until(&cluster.client(2), "web", VmState::Running).await.map(drop)
}
