//! A machine is cloned, and clocks were wrong.

use crate::support::{key, run, small, three_with_template};
use anyhow::{Context, Result};
use bytes::Bytes;
use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::sync::watch;
use waifud_consensus::{Config, Handle, Liveness, RpcKind, Transport, TransportError};
use waifud_gossip::identity::{Ca, IdentityDir};
use waifud_macros::async_trait;
use waifud_model::{ids::NodeId, time::Timestamp};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{Lab, eventually},
};

/// The directory of a node's identity and replica.
const CLUSTER: &str = "/var/lib/waifud/cluster";
/// How long a daemon may take to stop.
const STOP: Duration = Duration::from_secs(20);
/// How far the clock was ahead.
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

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
    for index in 1..=3 {
        renew_ahead(&cluster.host(index).path(CLUSTER)).await?;
    }
    for index in 1..=3 {
        cluster.start_daemon(index)?;
    }
    let client = cluster.client(1);
    wait("a change with a quorum", async || client.create_vm(&small("after"), &key("after")).await.ok()).await?;
    Ok(())
}

/// Replaces the certificate of the node in `dir` by the one it would have created with its clock a [`YEAR`] ahead.
async fn renew_ahead(dir: &Path) -> Result<()> {
    let identities = IdentityDir::open(dir.join("identity"))?;
    let identity = identities.load()?.context("the node has no identity")?;
    let clock = Arc::new(|| Timestamp(0));
    let (_alive, liveness) = watch::channel(Liveness::default());
    let consensus =
        Handle::start(Config::new(dir.join("raft"), identity.node(), clock), Arc::new(Offline), liveness).await?;
    let state = consensus.read(|view| view.cluster()).await?.context("the replica has no cluster")?;
    consensus.stop().await;
    let ca = Ca::from_der(&state.ca_cert, &state.ca_key)?;
    identities.save(&identity.renew(&ca, SystemTime::now() + YEAR)?)?;
    Ok(())
}

/// A transport that reaches no node, to read a replica offline.
#[derive(Debug)]
struct Offline;

#[async_trait]
impl Transport for Offline {
    async fn call(&self, node: NodeId, _: RpcKind, _: Bytes, _: Duration) -> Result<Bytes, TransportError> {
        Err(TransportError::Unreachable { node, why: "the replica is offline".to_owned() })
    }

    async fn send_snapshot(&self, node: NodeId, _: Bytes, _: PathBuf) -> Result<Bytes, TransportError> {
        Err(TransportError::Unreachable { node, why: "the replica is offline".to_owned() })
    }
}
