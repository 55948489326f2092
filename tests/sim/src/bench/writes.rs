//! Measures durable writes on three nodes with etcd and the API, then the gap when the leader ends, and the usage of
//! idle daemons.
//!
//! All systems run on the same hosts and the same disk, but never at the same time.

use super::{
    etcd::Etcd,
    floor,
    gap::{self, Gap},
    http::{self, Connection, Tokens},
    idle::{self, Usage},
    load::{self, Measured, Writer as _},
    records::{add_tiny, record, settle},
    scale::Scale,
    table::{Figure, Table},
};
use anyhow::{Context, Result, bail};
use std::{path::PathBuf, time::Duration};
use waifud_api::client::{Endpoint, IdempotencyKey};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

/// The number of nodes in every cluster here.
const NODES: usize = 3;
const FEW_VMS: usize = 20;

/// For each number of clients, the measured writes and the number of commits for each write and node.
type Loads = Vec<(Measured, f64)>;

/// The gaps after killing the leader, and after shutting it down.
struct Losses {
    killed: Vec<Gap>,
    stopped: Vec<Gap>,
}

/// Measures and adds to the table.
pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    let lab = Lab::plain(NODES)?;
    progress("the disk");
    let disk = floor::measure(&lab.host(1).path("/var/lib/waifud"), scale.syncs)?;

    let mut etcd = Etcd::start(&lab).await?;
    progress("etcd: idle");
    let etcd_idle = etcd.idle(scale).await?;
    progress("etcd: writes");
    let mut etcd_loads = Loads::new();
    for clients in scale.clients {
        etcd_loads.push(etcd.load(clients, scale).await?);
    }
    progress("etcd: losing its leader");
    let mut etcd_losses = Losses { killed: Vec::new(), stopped: Vec::new() };
    for _ in 0..scale.losses {
        etcd_losses.killed.push(etcd.lose_leader(true).await?);
        etcd_losses.stopped.push(etcd.lose_leader(false).await?);
    }
    etcd.end()?;

    let mut cluster = Cluster::start(lab, WITHOUT_GUESTS).await?;
    progress("waifud: idle");
    let idle = daemons_idle(&mut cluster, scale).await?;
    progress("waifud: writes through the API");
    let mut loads = Loads::new();
    let (pids, mut spent) = (pids(&mut cluster), Vec::new());
    for clients in scale.clients {
        let before = idle::spent(&pids)?;
        let load = api_load(&cluster, clients, scale).await?;
        let (after, writes) = (idle::spent(&pids)?, load.0.written());
        spent.push(((after.0 - before.0) / writes, (after.1 - before.1) / writes));
        loads.push(load);
    }
    progress("waifud: idle after the writes");
    add_tiny(&cluster).await?;
    let vms = FEW_VMS.min(scale.vms);
    for number in 0..vms {
        cluster.client(1).create_vm(&record(&format!("few-{number}"))?, &IdempotencyKey::random()).await?;
    }
    settle(&cluster, 1, vms).await?;
    let idle_again = daemons_idle(&mut cluster, scale).await?;
    progress("waifud: losing its leader");
    let mut losses = Losses { killed: Vec::new(), stopped: Vec::new() };
    for _ in 0..scale.losses {
        losses.killed.push(lose_leader(&mut cluster, true).await?);
        losses.stopped.push(lose_leader(&mut cluster, false).await?);
    }

    table.part("One write, p50", "fdatasync");
    table.row("through the API, 1 client", Figure::ms(loads[0].0.quantile(0.5)), Figure::ms(disk.quantile(0.5)), "");
    table.part("Durable writes through the HTTP API, 3 nodes", "etcd");
    rows_of_loads(table, scale, &loads, &etcd_loads);
    let (clients, (cpu, bytes)) = (scale.clients[1], spent[1]);
    table.row(format!("{clients} clients: CPU of all nodes for a write"), Figure::Ms(cpu * 1e3), None, "");
    let kib = Figure::Mean(bytes / 1024.0 / NODES as f64);
    table.row(format!("{clients} clients: KiB per write and node"), kib, None, "<= 10");
    table.part(format!("Gap without acknowledged writes, {} losses each", scale.losses), "etcd");
    rows_of_losses(table, &losses, &etcd_losses);
    table.part("An idle node of an empty cluster of 3", "etcd");
    rows_of_idling(table, idle, etcd_idle);
    table.part(format!("The same after the writes, with {vms} stopped VMs"), "empty etcd");
    rows_of_idling(table, idle_again, etcd_idle);
    Ok(())
}

fn rows_of_loads(table: &mut Table, scale: &Scale, ours: &Loads, etcd: &Loads) {
    for ((clients, (ours, commits)), (etcd, syncs)) in scale.clients.iter().zip(ours).zip(etcd) {
        let (who, goals) = match clients {
            1 => ("1 client, at the leader".to_owned(), ["<= 1.1", "", ""]),
            64 => ("64 clients on all nodes".to_owned(), ["", ">= 0.7", "<= 60 ms, <= 1.0"]),
            n => (format!("{n} clients on all nodes"), [""; 3]),
        };
        let [alone, rate, p99] = goals;
        if *clients == 1 {
            let p50 = |m: &Measured| Figure::ms(m.quantile(0.5));
            table.row(format!("{who}: p50"), p50(ours), p50(etcd), alone);
        } else {
            table.row(format!("{who}: acknowledged"), per_second(ours), per_second(etcd), rate);
        }
        let slow = |m: &Measured| Figure::ms(m.quantile(0.99));
        table.row(format!("{who}: p99"), slow(ours), slow(etcd), p99);
        table.row(format!("{who}: commits per write and node"), Figure::Mean(*commits), Figure::Mean(*syncs), "");
    }
}

fn per_second(measured: &Measured) -> Figure {
    Figure::PerSecond(measured.rate())
}

fn rows_of_losses(table: &mut Table, ours: &Losses, etcd: &Losses) {
    let all = |gaps: &[Gap]| Measured::of(gaps.iter().map(|gap| gap.longest).collect());
    let failed = |gaps: &[Gap]| {
        let sum: usize = gaps.iter().map(|gap| gap.failed).sum();
        Figure::Mean(sum as f64 / gaps.len().max(1) as f64)
    };
    let median = |gaps: &[Gap]| Figure::seconds(all(gaps).quantile(0.5));
    let max = |gaps: &[Gap]| Figure::seconds(all(gaps).max());
    table.row("leader killed: median", median(&ours.killed), median(&etcd.killed), "<= 0.8 s");
    table.row("leader killed: longest", max(&ours.killed), max(&etcd.killed), "<= 1.5 s");
    table.row("leader stopped: median", median(&ours.stopped), median(&etcd.stopped), "<= 0.05 s");
    table.row("leader stopped: longest", max(&ours.stopped), max(&etcd.stopped), "");
    table.row("leader stopped: failed writes, mean", failed(&ours.stopped), failed(&etcd.stopped), "0");
}

/// Adds the figures of the busiest node.
pub(super) fn rows_of_idling(table: &mut Table, ours: Usage, etcd: Usage) {
    table.row("resident memory", ours.rss(), etcd.rss(), "<= 40 MiB");
    table.row("anonymous memory", ours.anonymous(), etcd.anonymous(), "<= 15 MiB");
    table.row("CPU, of one core", ours.cpu(), etcd.cpu(), "<= 0.3 %, <= 0.5");
    table.row("wake-ups", ours.wake_ups(), etcd.wake_ups(), "<= 40/s");
}

pub(super) async fn daemons_idle(cluster: &mut Cluster, scale: &Scale) -> Result<Usage> {
    idle::measure(&pids(cluster), scale).await
}

fn pids(cluster: &mut Cluster) -> Vec<i32> {
    (1..=cluster.lab().hosts().len()).map(|index| cluster.daemon(index).pid()).collect()
}

/// A node's socket.
pub(super) fn socket(cluster: &Cluster, index: usize) -> Result<PathBuf> {
    match cluster.endpoint(index) {
        Endpoint::Unix(path) => Ok(path),
        endpoint @ Endpoint::Https { .. } => bail!("{endpoint} is not a socket"),
    }
}

async fn api_load(cluster: &Cluster, clients: usize, scale: &Scale) -> Result<(Measured, f64)> {
    let leader = cluster.leader(1).await?;
    let mut writers = Vec::new();
    for client in 0..clients {
        let node = if clients == 1 { leader } else { 1 + client % NODES };
        writers.push(Tokens::new(Connection::open(&socket(cluster, node)?).await?)?);
    }
    let before = commits(cluster).await?;
    let measured = load::drive(writers, scale.pace).await?;
    let commits = commits(cluster).await? - before;
    let each = commits / NODES as f64 / measured.written();
    Ok((measured, each))
}

/// The number of transactions of all nodes' logs until now.
async fn commits(cluster: &Cluster) -> Result<f64> {
    let mut sum = 0.0;
    for index in 1..=NODES {
        let text = http::metrics(&socket(cluster, index)?).await?;
        sum += http::metric(&text, "waifud_raft_log_commits_total").context("a node has no commit metric")?;
    }
    Ok(sum)
}

async fn lose_leader(cluster: &mut Cluster, kill: bool) -> Result<Gap> {
    let leader = cluster.leader(1).await?;
    let socket = socket(cluster, if leader == 1 { 2 } else { 1 })?;
    let probe = move || {
        let socket = socket.clone();
        async move { Tokens::new(Connection::open(&socket).await?)?.write().await }
    };
    let daemon = cluster.daemon(leader);
    let gap =
        gap::around(probe, || if kill { daemon.kill9() } else { daemon.terminate(Duration::from_secs(20)).map(drop) })
            .await?;
    cluster.start_daemon(leader)?;
    all_well(cluster).await?;
    Ok(gap)
}

/// Waits until every node sees all others alive, knows the leader, and has the same state as the others.
pub(super) async fn all_well(cluster: &Cluster) -> Result<()> {
    wait("all nodes to be healthy", async || {
        let mut seen = Vec::new();
        for index in 1..=cluster.lab().hosts().len() {
            let status = cluster.status(index).await.ok()?;
            let heard = status.members.iter().all(|member| member.alive);
            seen.push((status.leader.filter(|_| heard && status.quorum)?, status.state.digest));
        }
        seen.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
    })
    .await
}
