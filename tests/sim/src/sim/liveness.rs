//! Checks liveness after the faults: once everything is repaired, the cluster must elect a leader, accept writes through every
//! node, and reach the desired state, each within a time limit.

use super::{
    fabric::Quality, faults, host::Host, invariants::Replica, node::Node, oracle::Operation, settled, world::World,
};
use anyhow::Result;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_model::{
    command::Reply,
    ids::{NodeId, VmId},
    vm::{Desired, Phase},
};

/// The limit for an accepted write. An election takes one or two seconds, and a proposal is retried for a second.
const WRITABLE: Duration = Duration::from_secs(20);

/// The limit for reaching the desired state. Reconcile retries after at most a minute, and restarts a guest that crashes
/// repeatedly after at most five.
const SETTLED: Duration = Duration::from_secs(400);

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Repairs everything, waits, and returns the first problem.
pub(super) async fn check(world: &mut World) -> Result<Option<String>> {
    repair(world).await?;
    for node in world.running() {
        if let Some(problem) = writable(world, node).await? {
            return Ok(Some(problem));
        }
    }
    world.raise_level(waifud_model::level::NEWEST).await?;
    let deadline = Instant::now() + SETTLED;
    loop {
        if let Some(violation) = world.check().await? {
            return Ok(Some(violation));
        }
        let Some(unsettled) = unsettled(world).await? else { break };
        if Instant::now() >= deadline {
            return Ok(Some(format!("the cluster does not settle: {unsettled}")));
        }
        sleep(CHECK_INTERVAL).await;
    }
    repeat_creates(world).await
}

async fn repair(world: &mut World) -> Result<()> {
    world.trace.line(format_args!("everything is repaired"));
    world.fabric.reconnect_all();
    world.fabric.set_quality(Quality::GOOD);
    for host in &world.hosts.clone() {
        faults::repair(host);
        host.clock.set_off(0);
        if !world.nodes.contains_key(&host.id) {
            world.start(host).await?;
        }
    }
    Ok(())
}

/// Checks that a write through this node is accepted in time.
async fn writable(world: &mut World, node: NodeId) -> Result<Option<String>> {
    let deadline = Instant::now() + WRITABLE;
    let mut rng = world.rng.fork();
    let request = world.client.new_template(&mut rng, &world.names())?;
    loop {
        let ask = world.client.clone().ask(request, world.access(node)?, rng.fork());
        if ask.await.is_some() {
            return world.check().await;
        }
        if Instant::now() >= deadline {
            return Ok(Some(format!(
                "no write is accepted through {node}: {:?}",
                *world.handle(node)?.status().borrow()
            )));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// What differs from the desired state.
async fn unsettled(world: &mut World) -> Result<Option<String>> {
    let open = world.client.oracle.lock().open;
    if open > 0 {
        return Ok(Some(format!("{open} requests have no answer")));
    }
    let overrides = |node: &Node| node.overrides.all();
    if let Some((node, overrides)) =
        world.nodes.iter().map(|(id, node)| (id, overrides(node))).find(|(_, all)| !all.is_empty())
    {
        return Ok(Some(format!("{node} still has power changes that were made without quorum: {overrides:?}")));
    }
    let replicas = world.replicas().await?;
    let indexes: BTreeSet<_> = replicas.iter().map(|replica| replica.index).collect();
    let Some(replica) = replicas.first().filter(|_| indexes.len() == 1 && replicas.len() == world.hosts.len()) else {
        return Ok(Some(format!("the replicas are at {indexes:?}")));
    };
    if let Some(vm) = replica.state.vms.values().find(|vm| world.witness == Some(vm.node)) {
        return Ok(Some(format!("the witness has VM {}", vm.id)));
    }
    if replicas.iter().any(|replica| replica.leads.is_some() && world.witness == Some(replica.node)) {
        return Ok(Some("the witness leads".to_owned()));
    }
    let minted: Vec<VmId> = world.client.oracle.lock().minted.keys().copied().collect();
    for host in &world.hosts {
        if let Some(wrong) = wrong(world, host, replica, &minted).await? {
            return Ok(Some(wrong));
        }
    }
    Ok(lost_promise(world, replica).or_else(|| unpublished(world, replica)))
}

/// What on a host differs from the replica's desired state.
async fn wrong(world: &World, host: &Host, replica: &Replica, minted: &[VmId]) -> Result<Option<String>> {
    for id in minted {
        let record = replica.state.vms.get(id).filter(|vm| vm.node == host.id);
        let pending = world.gossip.sees(host.id, host.id, *id).map(|seen| seen.waits).unwrap_or_default();
        if let Some(wrong) = settled::wrong(host, *id, record, pending).await? {
            return Ok(Some(wrong));
        }
    }
    Ok(None)
}

/// A power change that was made without quorum must still apply, unless a later power command replaced it.
fn lost_promise(world: &World, replica: &Replica) -> Option<String> {
    let oracle = world.client.oracle.lock();
    oracle.promises.iter().find_map(|(id, promise)| {
        let vm = replica.state.vms.get(id)?;
        let is_lost = vm.phase == Phase::Live
            && vm.desired != promise.desired
            && match promise.asked {
                Some(_) => promise.desired != Desired::Paused && !oracle.is_overruled(*id, promise),
                None => vm.generation == promise.base,
            };
        is_lost.then(|| format!("{promise:?} for VM {id} was lost: {vm:?}"))
    })
}

/// Every node must have an observation of every VM at its current generation.
fn unpublished(world: &World, replica: &Replica) -> Option<String> {
    replica.state.vms.values().find_map(|vm| {
        world.running().into_iter().find_map(|node| {
            let seen = world.gossip.sees(node, vm.node, vm.id);
            let known = seen.is_some_and(|seen| seen.generation == vm.generation);
            (!known).then(|| format!("{node} sees VM {} as {seen:?}, wanted {vm:?}", vm.id))
        })
    })
}

/// Repeats every acknowledged create through a random node. The answer must be the original one.
async fn repeat_creates(world: &mut World) -> Result<Option<String>> {
    let acknowledged: Vec<(usize, VmId)> = {
        let oracle = world.client.oracle.lock();
        let all = oracle.requests.iter().enumerate();
        let created = all
            .filter(|(_, request)| matches!(request.operation, Operation::Create { .. }) && request.accepted.is_some());
        created
            .filter_map(|(n, request)| match &request.accepted {
                Some((_, Reply::Vm(vm))) => Some((n, vm.id)),
                _ => None,
            })
            .collect()
    };
    let running = world.running();
    for (request, vm) in acknowledged {
        let mut rng = world.rng.fork();
        let Some(node) = rng.pick(&running).copied() else { break };
        let answer = world.client.clone().ask(request, world.access(node)?, rng).await;
        // There is no answer if placement fails, because that happens before the key is looked up.
        if let Some(committed) = answer
            && !committed.replayed
        {
            return Ok(Some(format!("a retry created VM {vm} a second time: {committed:?}")));
        }
    }
    world.check().await
}
