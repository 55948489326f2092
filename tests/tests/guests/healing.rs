//! Four hosts and a witness under one safety rule. Two hosts die in turn, and the cluster heals without a command.

use super::{
    guest::Guest,
    moves::run,
    support::{ctl, print_measurement, tiny, with_tiny, words},
};
use anyhow::{Context as _, Result, ensure};
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use waifud_api::{cluster::ClusterStatus, filter::Filter, node::NodeRole, vm::Vm};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::Lab,
};

const WITNESS: usize = 5;
const MAX_LOSS: u64 = 90;
const SECTOR: &str = "bs=512 count=1 2>&-";

fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// Lets a guest write the host's time to its disk every second. It begins before this returns.
fn stamp(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let write = format!("date +%s | dd seek=200000 conv=notrunc,sync,fsync of=/dev/vda {SECTOR}");
    let start = format!("date -s @{} >&-; {write}; (setsid sh -c 'while sleep 1; do {write}; done' &)", now()?);
    run(cluster, guest, &start).map(drop)
}

fn last_stamp(cluster: &Cluster, guest: &Guest) -> Result<u64> {
    let read = format!("echo 0$(dd skip=200000 iflag=direct if=/dev/vda {SECTOR} | tr -dc 0-9)");
    Ok(run(cluster, guest, &read)?.trim().parse()?)
}

/// Waits until every VM runs on a living host, and has a replica that is newer than `since` on another one.
async fn healed(cluster: &Cluster, dead: &[usize], since: u64) -> Result<Vec<Vm>> {
    let is_alive = |node: &str| dead.iter().all(|host| cluster.host(*host).name() != node);
    let is_healed = |vm: &Vm| {
        let replica = vm.status.replica.as_ref().filter(|replica| is_alive(replica.node.as_str()));
        let is_new = replica.and_then(|replica| replica.at).is_some_and(|at| at.0.0 / 1000 > since);
        is_alive(vm.node.as_str()) && is_new && (dead.len() > 1 || vm.status.protection.iter().any(|it| it.protected))
    };
    let client = cluster.client(WITNESS);
    let all = async || Some(client.vms(&Filter::default()).await.ok()?.value).filter(|vms| vms.iter().all(is_healed));
    wait("the healing", all).await.with_context(|| ctl(cluster, WITNESS, &["safety"]).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn vms_outlive_two_hosts_without_a_command() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::new(WITNESS)?, 4, WITH_GUESTS).await?;
    cluster.join_as_witness(WITNESS, 1)?;
    let cluster = with_tiny(cluster)?;
    ctl(&cluster, 1, &words("cluster set --heal-after 30s"))?;
    let early = tiny(&cluster, "early", "n1", &[]).await?;
    ctl(&cluster, 1, &words(&format!("safety set --all --replica 10s --failover automatic --max-loss {MAX_LOSS}s")))?;
    let late = tiny(&cluster, "late", "n2", &[]).await?;
    [early, late].iter().try_for_each(|guest| stamp(&cluster, guest))?;
    let all_vote = |status: &ClusterStatus| status.members.iter().all(|member| member.role != NodeRole::Learner);
    wait("five voters", async || cluster.status(1).await.ok().filter(all_vote)).await?;

    let mut dead = Vec::new();
    let mut vms = healed(&cluster, &dead, now()?).await?;
    for _ in 0..2 {
        // The same VM loses its host both times.
        let host = Guest::of(&cluster, &vms[0])?.owner;
        let (struck, began) = (now()?, Instant::now());
        cluster.host(host).cut_power()?;
        dead.push(host);
        let before = std::mem::replace(&mut vms, healed(&cluster, &dead, struck).await?);
        print_measurement(&format!("all VMs have a replica again {:.0?} after n{host} died", began.elapsed()));
        for (old, new) in before.iter().zip(&vms) {
            let guest = Guest::of(&cluster, new)?;
            guest.serves(&cluster).await?;
            let lost = struck.saturating_sub(last_stamp(&cluster, &guest)?);
            ensure!(lost <= MAX_LOSS, "{} has lost {lost} s", new.name);
            if old.node != new.node {
                print_measurement(&format!("{} has lost {lost} s", new.name));
                stamp(&cluster, &guest)?;
            }
        }
        vms = healed(&cluster, &dead, now()?).await?;
    }
    print_measurement(&ctl(&cluster, WITNESS, &["safety"])?);
    Ok(())
}
