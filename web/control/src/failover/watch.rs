//! Each node watches the others, and takes the VMs whose replicas it has, and those in shared pools for which placement chooses it. If two
//! choose themselves, the log decides.

use super::{
    check, check_fence,
    decide::{Action, Chosen, HostStatus, LOST_AFTER, Probed, ReplicaStatus, Silences, Situation, decide},
    is_all_shared, judged, nodes_for, record, replica,
};
use crate::{
    Control,
    error::{ControlError, failure_of},
    placement::{judge, planned::Planned},
    propose::Author,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;
use waifud_api::doctor::{Check, Finding};
use waifud_consensus::Role;
use waifud_model::{
    command::Command,
    failover::{FailoverPolicy, FenceRights, NODES_MIN},
    ids::NodeId,
    migration::MigrationCommand,
    name::PoolName,
    placement,
    scope::Scope,
    storage::{PoolHealth, PoolReading},
    time::Timestamp,
    vm::{Desired, Vm},
};
use waifud_tasks::Next;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Each look at a VM starts several programs, and a guest may run for days without its daemon.
const PATIENT_AFTER: Duration = Duration::from_mins(2);
const PATIENT_EVERY: Duration = Duration::from_secs(10);

/// After this time without a pool, a node's VMs in it are taken over.
const POOL_LOST_AFTER: Duration = Duration::from_mins(1);

/// Since when each pool of another node has been unavailable while this node's own one worked. So a server that was down for all
/// moves no VM when it returns.
#[derive(Default)]
struct LostPools(BTreeMap<(NodeId, PoolName), Timestamp>);

impl LostPools {
    fn look(&mut self, control: &Control) -> BTreeSet<(NodeId, PoolName)> {
        let (now, observed, before) = (control.clock.now(), control.observed(), std::mem::take(&mut self.0));
        let own = control.observer.pools(control.node);
        let is_lost = |reading: &PoolReading| reading.health == PoolHealth::Unavailable;
        for (node, _) in observed.nodes.iter().filter(|(_, seen)| seen.alive) {
            for (pool, reading) in control.observer.pools(*node) {
                if is_lost(&reading) && own.get(&pool).is_some_and(|own| !is_lost(own)) {
                    let key = (*node, pool);
                    self.0.insert(key.clone(), before.get(&key).copied().unwrap_or(now));
                }
            }
        }
        self.0.iter().filter(|(_, since)| now.since(**since) >= POOL_LOST_AFTER).map(|(key, _)| key.clone()).collect()
    }
}

async fn due_vms(control: &Control, silences: Silences) -> Result<Vec<Vm>, ControlError> {
    let read = control.consensus.read(move |view| {
        let mut found = Vec::new();
        for node in view.nodes_brief()?.iter().filter(|node| silences.may_have_due(node.id)) {
            found.extend(view.vms_on(node.id)?);
        }
        for (vm, _) in silences.leases.iter().filter(|(_, is_over)| **is_over) {
            found.extend(view.vm(*vm)?.filter(|vm| !silences.may_have_due(vm.node)));
        }
        found.retain(|vm| silences.is_due(vm));
        Ok(found)
    });
    Ok(read.await?)
}

/// Runs until it is dropped.
pub async fn maintain(control: Control) {
    let mut watched_since = control.clock.now();
    let (mut found_none, mut lost_pools, mut ended) = (None, LostPools::default(), Instant::now());
    let work = control.periodic.work("automatic failover", LOOK_EVERY).run(async move || {
        let has_stood_still = std::mem::replace(&mut ended, Instant::now()).elapsed() > LOST_AFTER / 2;
        if !control.consensus.status().borrow().is_led || has_stood_still || control.power.is_shutting_down() {
            // This node may be the one that is cut off or frozen, so it needs some time afterwards to hear the others again.
            let lately = control.clock.now().0.saturating_sub(LOST_AFTER.as_millis() as u64 / 2);
            watched_since = watched_since.max(Timestamp(lately));
            control.stuck_failovers.lock().clear();
            return Ok(Next::Interval);
        }
        let silences = Silences {
            me: control.node,
            observed: control.observed(),
            watched_since,
            now: control.clock.now(),
            awaited: control.power.shutdown().borrow().iter().flat_map(|last| last.nodes.clone()).collect(),
            lost_pools: lost_pools.look(&control),
            leases: control.failovers.given_leases().into_iter().map(|(vm, given)| (vm, given.is_over)).collect(),
        };
        // A node may be off for months, and each look reads all its VMs.
        let inputs = Some((control.consensus.applied().borrow().index, silences.due_inputs()));
        if inputs == found_none {
            return Ok(Next::Interval);
        }
        let due = due_vms(&control, silences.clone()).await?;
        found_none = if due.is_empty() { inputs } else { None };
        control.stuck_failovers.lock().retain(|id, _| due.iter().any(|vm| vm.id == *id));
        for vm in &due {
            match try_to_fail_over(&control, vm, &silences).await {
                Ok(()) => drop(control.stuck_failovers.lock().remove(&vm.id)),
                Err(error) => note_stuck(&control, vm, &error),
            }
        }
        ended = Instant::now();
        let is_patient = !due.is_empty() && due.iter().all(|vm| silences.of_lost(vm.node) > Some(PATIENT_AFTER));
        Ok(if is_patient { Next::After(PATIENT_EVERY) } else { Next::Interval })
    });
    work.await;
}

/// Does what [`decide`] says, until that ends in a command, a refusal or nothing.
async fn try_to_fail_over(control: &Control, vm: &Vm, silences: &Silences) -> Result<(), ControlError> {
    let is_all_shared = vm.moves.replica.is_none() && is_all_shared(control, vm).await?;
    let situation = Situation { silences, name: &control.name, now: control.clock.now(), is_all_shared };
    let mut probed = Probed::default();
    loop {
        let action = decide(vm, &situation, &probed)?;
        match action {
            Action::Nothing => return Ok(()),
            Action::ChooseNode => {
                let (request, mut candidates) = nodes_for(control, vm, None, &Planned::default()).await?;
                let node = judge::place(control, &vm.spec, &request, &mut candidates).await.map(|chosen| chosen.node);
                let is_leader = control.consensus.status().borrow().role == Role::Leader;
                probed.chosen = Some(Chosen { node, is_leader });
            }
            Action::AskPools => {
                probed.pools = Some(check(control, &Scope::default(), vm, FailoverPolicy::Automatic, true).await?);
            }
            Action::FailOverShared(found) => {
                // Without that right, this node would own a VM that it can never start.
                check_fence(control, &vm.spec, FenceRights::Block).await?;
                record(control, &Author::node(control), vm, &found, FailoverPolicy::Automatic).await?;
                tracing::warn!(vm = %vm.id, name = %vm.name, "took over a VM whose node is lost");
                return Ok(());
            }
            Action::ReadReplica { seize } => {
                let point = control.failovers.replica_point(vm, seize).await.map_err(failure_of(vm))?;
                // After the point, because the lease can change until it is seized.
                let lease = control.failovers.given_leases().remove(&vm.id);
                probed.replica = Some(ReplicaStatus { point, lease, is_seized: seize });
            }
            Action::ReadHost => {
                let is_libvirt_down = control.observer.is_libvirt_down(control.node);
                probed.host = Some(HostStatus { is_libvirt_down, pools: control.observer.pools(control.node) });
            }
            Action::AskLibvirt => probed.libvirt = Some(judged(control, vm).await),
            Action::FailOverToReplica(command) => {
                let command = Command::Migration(MigrationCommand::Lease(command));
                Author::node(control).propose(&control.consensus, command).await?;
                tracing::warn!(vm = %vm.id, name = %vm.name, "took over a VM with its replica");
                return Ok(());
            }
        }
    }
}

fn note_stuck(control: &Control, vm: &Vm, error: &ControlError) {
    let mut problem = error.problem();
    // The other remedies are for the sender of a request.
    if !matches!(error, ControlError::Conflict { .. } | ControlError::Refused(_) | ControlError::Storage(..)) {
        problem.remedy = None;
    }
    let why = problem.detail.clone();
    if control.stuck_failovers.lock().insert(vm.id, problem).is_none_or(|last| last.detail != why) {
        tracing::warn!(vm = %vm.id, name = %vm.name, why, "a VM of a silent node does not fail over");
    }
}

/// The doctor's findings: VMs of lost nodes that do not fail over, and whether those of this node could.
pub(crate) async fn findings(control: &Control, own: &[Vm]) -> Result<Vec<Finding>, ControlError> {
    let mut found = Vec::new();
    // Asking the pools again could take longer than the doctor waits for this node.
    let (stuck, observed) = (control.stuck_failovers.lock().clone(), control.observed());
    for (id, problem) in stuck {
        let Some(vm) = control.consensus.read(move |view| view.vm(id)).await? else { continue };
        let state = if observed.alive(vm.node).is_some() { "cannot run it" } else { "is silent" };
        let seen = format!("the node of {} {state}, but it does not fail over: {}", vm.name, problem.detail);
        let remedy = problem.remedy.unwrap_or_else(|| {
            format!("bring its node back, or remove the cause and run: waifuctl failover {}", vm.name)
        });
        found.push(Finding::warning(Check::Failover, seen, "it stays on that node, and is tried again", remedy));
    }
    for (id, _) in control.failovers.given_leases().into_iter().filter(|(_, given)| !given.is_over) {
        let vm = control.consensus.read(move |view| view.vm(id)).await?;
        let Some(Vm { name, .. }) = vm.filter(|vm| observed.alive(vm.node).is_none()) else { continue };
        let seen = format!("the node of {name} is silent, and may still return");
        let means = "it fails over within a minute, or ten minutes after waifud has started here";
        found.push(Finding::warning(Check::Failover, seen, means, format!("wait, or: waifuctl failover {name}")));
    }
    let mut own: Vec<_> =
        own.iter().filter(|vm| !vm.spec.failover.is_manual() && vm.desired != Desired::Stopped).collect();
    own.sort_by_key(|vm| std::cmp::Reverse(vm.spec.memory_promised()));
    let mut planned = Planned::default();
    let before = found.len();
    let means = "if this node is lost, it stays down";
    for vm in &own {
        if !is_all_shared(control, vm).await? {
            let is_silenced = observed.seen(control.node).is_some_and(|seen| seen.silenced.contains(&vm.id));
            found.extend(replica::finding(vm, is_silenced));
            continue;
        }
        // Asking the nodes' libvirt could take longer than the doctor waits.
        let (request, candidates) = nodes_for(control, vm, None, &planned).await?;
        match placement::place(&request, &candidates).map_err(ControlError::Refused) {
            Ok(decision) => planned.migrate(vm, decision.node, &vm.spec),
            Err(error) => {
                let seen = format!("{} has no node to fail over to: {error}", vm.name);
                found.push(Finding::warning(
                    Check::Failover,
                    seen,
                    means,
                    "bring a node back, make room on one, or add one",
                ));
            }
        }
    }
    if !own.is_empty() && control.consensus.status().borrow().voters.len() < NODES_MIN {
        let seen = "fewer than three nodes vote";
        let remedy = "a small machine can be the third: waifud join --witness";
        found.push(Finding::warning(Check::Failover, seen, "if the one that votes is lost, no VM fails over", remedy));
    }
    if !own.is_empty() && found.len() == before {
        found.push(Finding::well(
            Check::Failover,
            "the other nodes have room for this node's VMs with automatic failover",
        ));
    }
    Ok(found)
}
