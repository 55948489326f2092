//! A hundred real daemons: they join, idle, take VMs, and lose a third of their number with the leader and another voter.

use super::{
    idle,
    records::{add_tiny, record, settle},
    scale::Scale,
    table::{Figure, Table},
};
use anyhow::{Context, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::{fmt::Write as _, fs, time::Instant};
use waifud_api::{client::IdempotencyKey, node::NodeRole};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

/// The first nodes get the votes.
const VOTERS: usize = 5;
const CLIENTS: usize = 32;

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    let count = scale.nodes;
    let lab = Lab::plain(count)?.with_much_memory()?;
    know_neighbours(&lab)?;
    table.part(format!("{count} daemons on this machine"), "");
    progress("waifud: nodes join");
    let begun = Instant::now();
    let mut cluster = Cluster::start_on(lab, VOTERS, WITHOUT_GUESTS).await?;
    (1..=VOTERS).try_for_each(|index| prefer(cluster.daemon(index).pid()))?;
    for index in VOTERS + 1..=count {
        cluster.join_through(index, 1, WITHOUT_GUESTS)?;
    }
    let all: Vec<usize> = (1..=count).collect();
    until_alive(&cluster, &all).await?;
    table.row("all have joined, one after the other", Figure::seconds(begun.elapsed()), None, "");
    progress("waifud: idle");
    rows_of_idling(&mut cluster, &all, "idle", scale, table).await?;

    progress("waifud: creating VMs");
    add_tiny(&cluster).await?;
    let begun = Instant::now();
    let creates =
        stream::iter(0..scale.vms).map(|number| create(&cluster, 1 + number % VOTERS, format!("many-{number}")));
    creates.buffer_unordered(CLIENTS).try_collect::<()>().await?;
    table.row(format!("{} stopped VMs: acknowledged", scale.vms), Figure::seconds(begun.elapsed()), None, "");
    settle(&cluster, 1, scale.vms).await?;
    table.row("all have their disks", Figure::seconds(begun.elapsed()), None, "");
    progress("waifud: idle with VMs");
    rows_of_idling(&mut cluster, &all, "idle with them", scale, table).await?;

    progress("waifud: losing a third");
    let before = cluster.status(1).await?;
    let with_role = |role| {
        let names = before.members.iter().filter(move |member| member.role == role).map(|member| member.name.as_str());
        names.filter_map(|name| name[1..].parse::<usize>().ok())
    };
    let voters = with_role(NodeRole::Leader).chain(with_role(NodeRole::Voter).take(1));
    let lost: Vec<usize> = voters.chain(with_role(NodeRole::Learner)).take((count / 3).max(2)).collect();
    let left: Vec<usize> = all.into_iter().filter(|index| !lost.contains(index)).collect();
    let asked = *left.last().context("no node is left")?;
    // The leader goes last, so that all are lost when the election begins.
    lost.iter().rev().try_for_each(|index| cluster.daemon(*index).kill9())?;
    let begun = Instant::now();
    let token = ["cluster", "token", "create"];
    wait("a change", async || cluster.waifuctl(asked, &token).ok().filter(|done| done.status.success())).await?;
    table.row(format!("{} are lost: changes work again", lost.len()), Figure::seconds(begun.elapsed()), None, "");
    until_alive(&cluster, &left).await?;
    table.row("all others know which", Figure::seconds(begun.elapsed()), None, "");
    create(&cluster, asked, "after".to_owned()).await?;

    progress("waifud: doctor");
    let begun = Instant::now();
    let page = String::from_utf8(cluster.waifuctl(asked, &["doctor", "-o", "table"])?.stdout)?;
    ensure!(page.contains("node_silent"), "doctor misses the lost nodes: {page}");
    table.row("doctor", Figure::seconds(begun.elapsed()), None, "");
    table.row("lines that it prints", Figure::Count(page.lines().count() as f64), None, "one screen");
    progress("waifud: idle without them");
    rows_of_idling(&mut cluster, &left, "idle without them", scale, table).await?;
    let elections = cluster.status(asked).await?.term - before.term;
    table.row("elections since the loss", Figure::Count(elections as f64), None, "1");
    Ok(())
}

/// A voter would not share its CPUs with 95 other nodes, so it gets them first.
fn prefer(pid: i32) -> Result<()> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten().map(|thread| thread.file_name());
    // It fails for threads that have just ended.
    std::process::Command::new("renice").args(["--priority", "-15", "--pid"]).args(threads).output()?;
    Ok(())
}

/// Waits until each of `nodes` sees just as many alive.
async fn until_alive(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    for index in nodes {
        let client = cluster.client(*index);
        let alive = async || Some(client.cluster().await.ok()?.value.members.iter().filter(|m| m.alive).count());
        wait("all nodes to know which are alive", async || alive().await.filter(|alive| *alive == nodes.len())).await?;
    }
    Ok(())
}

/// Repeats the request while the machine is too busy to answer in time.
async fn create(cluster: &Cluster, asked: usize, name: String) -> Result<()> {
    let (client, create, key) = (cluster.client(asked), record(&name)?, IdempotencyKey::random());
    wait("a VM", async || client.create_vm(&create, &key).await.ok().map(drop)).await
}

/// All hosts share the kernel's limit of 1,024 learnt neighbours. Fixed ones do not count.
fn know_neighbours(lab: &Lab) -> Result<()> {
    let mut batch = String::new();
    for host in lab.hosts() {
        let link = host.exec("ip", ["-brief", "link", "show", "eth0"])?;
        let mac = link.split_whitespace().nth(2).context("eth0 has no address")?;
        writeln!(batch, "neighbour replace {} lladdr {mac} dev eth0 nud permanent", host.address())?;
    }
    let file = "/run/waifud/neighbours";
    for host in lab.hosts() {
        fs::write(host.path(file), &batch)?;
        host.exec("ip", ["-batch", file])?;
    }
    Ok(())
}

async fn rows_of_idling(
    cluster: &mut Cluster,
    nodes: &[usize],
    when: &str,
    scale: &Scale,
    table: &mut Table,
) -> Result<()> {
    let leader = cluster.leader(nodes[0]).await?;
    let pids: Vec<_> = nodes.iter().map(|index| cluster.daemon(*index).pid()).collect();
    let mut others = idle::measure_each(&pids, scale).await?;
    let leader = others.remove(nodes.iter().position(|index| *index == leader).context("the leader is lost")?);
    let usual = idle::median(&others);
    table.row(format!("{when}: a node's CPU, median"), usual.cpu(), None, "<= 0.5 %");
    table.row(format!("{when}: the leader's CPU"), leader.cpu(), None, "<= 3 %");
    table.row(format!("{when}: a node sends, median"), usual.sent(), None, "<= 5 kB/s");
    table.row(format!("{when}: anonymous memory, median"), usual.anonymous(), None, "");
    Ok(())
}
