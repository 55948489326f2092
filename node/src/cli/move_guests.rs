//! `waifud move-guests`: empties this node while its host shuts down.

use super::output;
use crate::{config::Config, host::layout::Layout};
use std::{error::Error, time::Duration};
use tokio::time::{sleep, timeout};
use waifud_api::{
    client::{Client, ClientError, Config as ClientConfig, Endpoint},
    filter::Filter,
    migration::EvacuateQuery,
    vm::Vm,
};
use waifud_model::{name::NodeName, vm::Phase};
use waifud_storage::volumes::Pools;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The time limit without a setting, when only the VMs with automatic failover leave.
const AUTOMATIC_WITHIN: Duration = Duration::from_mins(10);

/// How long the moves that are under way at the time limit have to be undone.
const CANCEL_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn run(config: &Config) -> Result<(), Box<dyn Error>> {
    let only_automatic = config.node.evacuate_at_shutdown.is_zero();
    let has_leases =
        || std::fs::read_dir(Layout::new(&config.node.data_dir).leases()).is_ok_and(|mut all| all.next().is_some());
    let of_cluster = Pools::noted_beside(&Layout::new(&config.node.data_dir).volumes());
    if only_automatic && config.pools.iter().chain(&of_cluster).all(|pool| !pool.kind.is_shareable()) && !has_leases() {
        return Ok(());
    }
    let limit = if only_automatic { AUTOMATIC_WITHIN } else { config.node.evacuate_at_shutdown };
    let is_meant = |vm: &Vm| !only_automatic || !vm.failover.is_manual();
    let client = Client::new(ClientConfig::new(vec![Endpoint::Unix(config.api.socket.clone())]))?;
    let cluster = client.cluster().await?.value;
    if !cluster.quorum {
        output::result("no VM is moved, because the cluster has no quorum");
        return Ok(());
    }
    let me = cluster.answered_by;
    if client.node_power(&me).await.is_ok_and(|answer| answer.value.going_down) {
        return Ok(());
    }
    if only_automatic && !vms(&client, &me).await?.iter().any(is_meant) {
        return Ok(());
    }
    let empty = async {
        let wanted = EvacuateQuery { at_shutdown: true, only_automatic, ..EvacuateQuery::default() };
        client.evacuate_node(&me, &wanted).await?;
        until(&client, &me, |vm| (vm.status.stays.is_some() || !is_meant(vm)) && vm.status.migration.is_none()).await
    };
    match timeout(limit, empty).await {
        Ok(ended) => ended?,
        Err(_) => timeout(CANCEL_WITHIN, cancel(&client, &me)).await??,
    }
    let left = vms(&client, &me).await?;
    for vm in left.iter().filter(|vm| is_meant(vm)) {
        output::hint(&format!("{} stays: {}", vm.name, vm.status.stays.as_deref().unwrap_or("the time is up")));
    }
    output::result(&format!(
        "{} {} on {me}",
        output::count(left.len(), "VM"),
        if left.len() == 1 { "stays" } else { "stay" }
    ));
    Ok(())
}

async fn vms(client: &Client, node: &NodeName) -> Result<Vec<Vm>, ClientError> {
    let all = client.vms(&Filter::default()).await?.value;
    Ok(all.into_iter().filter(|vm| vm.node == *node && vm.phase == Phase::Live).collect())
}

async fn until(client: &Client, node: &NodeName, is_done: impl Fn(&Vm) -> bool) -> Result<(), ClientError> {
    while !vms(client, node).await?.iter().all(&is_done) {
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// A guest that has just left would otherwise wait, paused, until this node is back.
async fn cancel(client: &Client, node: &NodeName) -> Result<(), ClientError> {
    let moving: Vec<_> = vms(client, node).await?.into_iter().filter(|vm| vm.status.migration.is_some()).collect();
    for vm in &moving {
        client.cancel_migration(&vm.name).await?;
    }
    until(client, node, |vm| vm.status.migration.is_none() || moving.iter().all(|other| other.id != vm.id)).await
}
