//! Measures what a round for a replica sends, a live move with a replica beside one without, and both kinds of failover.

use super::{
    moves::{Stage, boot, left, median, stage, timed},
    scale::Scale,
    table::{Figure, Table},
};
use anyhow::{Context as _, Result, ensure};
use std::time::{Duration, Instant};
use waifud_api::{
    migration::MigrateQuery,
    replica::{FailoverQuery, ReplicateQuery},
};
use waifud_model::failover::FailoverPolicy;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Ceph, Host, Lab, promptly},
};

/// The guest writes so many blocks of [`BLOCK_KIB`], each into another cluster of its file.
const BLOCKS: u64 = 1000;
const BLOCK_KIB: u64 = 16;

/// All that a host has sent to the others, with the headers of its packets.
fn sent_by(host: &Host) -> Result<u64> {
    Ok(host.exec("cat", ["/sys/class/net/eth0/statistics/tx_bytes"])?.trim().parse()?)
}

/// Moves the guest there and back, so often.
async fn moves(Stage { cluster, vm, events, .. }: &Stage, times: usize) -> Result<Vec<[Duration; 2]>> {
    let (client, mut all) = (cluster.client(3), Vec::new());
    for (from, to) in [(0, 1), (1, 0)].repeat(times) {
        let query = MigrateQuery { to: Some(format!("n{}", to + 1).parse()?), ..MigrateQuery::default() };
        let work = async { Ok(client.migrate_vm(&vm.name, &query).await.map(drop)?) };
        all.push(timed([&events[from], &events[to]], work).await?);
        left(cluster.host(from + 1), vm).await?;
        // The first round in the other direction follows.
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    Ok(all)
}

/// Asks for a round by another interval, and returns the bytes that the owner has sent until it is complete.
async fn round(Stage { cluster, vm, .. }: &Stage, every: u32) -> Result<u64> {
    let (client, before) = (cluster.client(3), sent_by(cluster.host(1))?);
    let query = ReplicateQuery { to: Some("n2".parse()?), every: Some(every), ..ReplicateQuery::default() };
    let last = client.replicate_vm(&vm.name, &query).await?.value.status.replica.context("no replica")?.at;
    wait("a round", async || (client.vm(&vm.name).await.ok()?.value.status.replica?.at != last).then_some(())).await?;
    Ok(sent_by(cluster.host(1))? - before)
}

/// The time from the power cut of a node until its guest on Ceph runs on another one.
async fn automatic_failover() -> Result<Duration> {
    let lab = Lab::new(3)?;
    let settings = format!("{WITH_GUESTS}{}", Ceph(lab.host(3)).start()?);
    let cluster = Cluster::start(lab, &settings).await?;
    let has_pools = async || Some(cluster.client(3).nodes().await.ok()?.value.iter().all(|node| node.pools.len() == 2));
    wait("the pools", async || has_pools().await?.then_some(())).await?;
    let pool = "ceph".parse()?;
    let vm = boot(&cluster, |vm| (vm.pool, vm.failover) = (pool, FailoverPolicy::Automatic)).await?;
    cluster.host(1).cut_power()?;
    let began = Instant::now();
    let runs_on = |host| {
        cluster.host(host).exec("virsh", ["domstate", &vm.id.to_string()]).is_ok_and(|state| state.contains("running"))
    };
    while !runs_on(2) && !runs_on(3) {
        ensure!(began.elapsed() < Duration::from_mins(5), "the VM did not fail over");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    Ok(began.elapsed())
}

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    progress("waifud: a guest on Ceph whose node loses power");
    table.part("An automatic failover on Ceph".to_owned(), "");
    table.row(
        "from the owner's death until the new guest runs",
        Figure::seconds(automatic_failover().await?),
        None,
        "<= 45 s",
    );

    let (stage, times) = (stage(scale).await?, scale.boots.div_ceil(2));
    let Stage { cluster, vm, device, events } = &stage;
    progress("waifud: a guest that moves without a replica, and with one");
    let without = moves(&stage, times).await?;
    round(&stage, 3600).await?;
    for at in (0..BLOCKS).step_by(100) {
        let write = |at| format!("qemu-io -d {device} \"write -P 9 {}k {BLOCK_KIB}k\"", (1024 << 10) + at * 80);
        let all =
            Vec::from_iter((at..at + 100).map(|at| format!("qemu-monitor-command --hmp {} '{}'", vm.id, write(at))));
        cluster.host(1).exec("virsh", [all.join(";")])?;
    }
    let sent = round(&stage, 3601).await?;
    let with = moves(&stage, times).await?;

    let (started, client) = (events[1].times("Started").len(), cluster.client(3));
    cluster.host(1).cut_power()?;
    let began = Instant::now();
    // The lost node may have been the leader.
    wait("the failover", async || client.fail_over(&vm.name, FailoverQuery::default()).await.ok()).await?;
    promptly("the replica to start", SOON, || events[1].times("Started").get(started).copied())?;

    let mib = |bytes: u64| Figure::MiB(bytes as f64 / f64::from(1 << 20));
    table.part(format!("A round after {BLOCKS} scattered writes of {BLOCK_KIB} KiB"), "written");
    table.row("sent, with all headers", mib(sent), mib(BLOCKS * BLOCK_KIB * 1024), "<= 1.2");
    table
        .part(format!("A live move of {} MiB to the replica, median of {}", scale.image_mib, with.len()), "no replica");
    table.row("total time", Figure::seconds(median(&with, 0)), Figure::seconds(median(&without, 0)), "");
    table.row("downtime", Figure::ms(median(&with, 1)), Figure::ms(median(&without, 1)), "");
    table.row("from the owner's death until its replica starts", Figure::seconds(began.elapsed()), None, "");
    Ok(())
}
