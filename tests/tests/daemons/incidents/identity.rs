//! A machine is cloned, and clocks were wrong.

use crate::support::{key, run, small, three_with_template};
use anyhow::{Context, Result};
use std::{process::Command, time::Duration};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{Host, Lab, ShiftedClock, eventually, program},
};

/// The directory of a node's identity and replica.
const CLUSTER: &str = "/var/lib/waifud/cluster";
/// How long a daemon may take to stop.
const STOP: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn cloned_machine_is_refused_and_both_log_the_reason() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::plain(4)?, 3, WITHOUT_GUESTS).await?;
    cluster.daemon(3).terminate(STOP)?;
    let copy = cluster.host(4).path(CLUSTER);
    std::fs::create_dir_all(copy.parent().context("no parent directory")?)?;
    run(Command::new("cp").arg("-a").arg(cluster.host(3).path(CLUSTER)).arg(&copy))?;
    cluster.start_daemon(3)?;
    // Ask the node itself, because the others may not have noticed that it was down.
    let original = cluster.client(3);
    wait("the original to be back", async || {
        let status = original.cluster().await.ok()?.value;
        (status.quorum && status.members.iter().all(|member| member.alive)).then_some(())
    })
    .await?;

    cluster.configure(4, WITHOUT_GUESTS)?;
    cluster.start_daemon(4)?;
    for (index, text) in
        [(4, "this machine is a copy of a running node"), (3, "another machine has this node's identity")]
    {
        let daemon = cluster.daemon(index);
        eventually(text, SOON, || daemon.log().contains(text).then_some(()))?;
    }
    wait("the copy to say what it is", async || {
        let advice = cluster.status(4).await.ok()?.advice;
        matches!(advice.as_slice(), [only] if only.code == "copied").then_some(())
    })
    .await?;
    // The original keeps working, even after a restart while the copy runs.
    cluster.daemon(3).terminate(STOP)?;
    cluster.start_daemon(3)?;
    wait("the original to take part", async || original.cluster().await.ok()?.value.quorum.then_some(())).await
}

/// All nodes once ran with a clock a year ahead and renewed their certificates then. Now the clocks are right.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_from_the_future_are_renewed_at_the_next_start() -> Result<()> {
    let mut cluster = three_with_template().await?;
    for index in 1..=3 {
        cluster.daemon(index).terminate(STOP)?;
    }
    let mut clock = ShiftedClock::new(cluster.lab())?;
    clock.advance(365 * 24)?;
    for index in 1..=3 {
        renew_with(cluster.host(index), &clock)?;
    }
    for index in 1..=3 {
        cluster.start_daemon(index)?;
    }
    let client = cluster.client(1);
    wait("a change with a quorum", async || client.create_vm(&small("after"), &key("after")).await.ok()).await?;
    Ok(())
}

/// Lets a node renew its certificate with this clock. It runs on a copy, so that its log gets no time from the future.
fn renew_with(host: &Host, clock: &ShiftedClock) -> Result<()> {
    let copy = "/var/lib/waifud/copy";
    host.exec("sh", ["-ec", &format!("mkdir {copy}; cp -a {CLUSTER} {copy}")])?;
    let command = [program("waifud")?.into(), "run".into(), "--data-dir".into(), copy.into()];
    let mut daemon = host.spawn("env", clock.environment().iter().chain(&command))?;
    eventually("the renewal", SOON, || daemon.log().contains("certificate was renewed").then_some(()))?;
    daemon.kill9()?;
    host.exec("cp", ["-a", &format!("{copy}/cluster/identity"), CLUSTER]).map(drop)
}
