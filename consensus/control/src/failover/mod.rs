//! Takes over VMs whose disks are on Ceph: on request, or by itself when their node is lost.
//!
//! Each node watches the others, and takes the VMs for which placement chooses it. If two choose themselves, the log decides.

use super::propose::{self, Author, Done};
use crate::{
    Control,
    error::{ControlError, failure_of},
    placement::{
        candidates::{self, Need},
        planned::Planned,
    },
    ports::{CephStatus, Observed},
    propose::vm_of,
    view,
};
use std::{sync::Arc, time::Duration};
use waifud_api::{
    doctor::{Check, Finding},
    problem::ProblemCode,
};
use waifud_common::mutex::lock;
use waifud_consensus::Role;
use waifud_model::{
    command::Command,
    failover::{FailoverPolicy, FenceRights, NODES_MIN},
    ids::NodeId,
    level,
    migration::{CephFailover, MigrationCommand},
    name::NodeName,
    placement::{self, Decision},
    scope::Scope,
    time::Timestamp,
    vm::{Desired, Phase, Vm, VmSpec},
};
use waifud_tasks::Next;

/// Ceph forgets a client after the same time, so looking earlier would be useless.
const SILENT_FOR: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Each look at a VM starts several programs, and a guest may run for days without its daemon.
const PATIENT_AFTER: Duration = Duration::from_mins(2);
const PATIENT_EVERY: Duration = Duration::from_secs(10);

pub async fn is_on_ceph(control: &Control, vm: &Vm) -> Result<bool, ControlError> {
    let owner = vm.node;
    Ok(control.consensus.read(move |view| view.node(owner)).await?.is_some_and(|node| vm.spec.is_on_ceph(&node.pools)))
}

/// The node that takes a VM over, by the rules of placement.
pub async fn choose(
    control: &Control,
    vm: &Vm,
    to: Option<NodeName>,
    planned: &Planned,
) -> Result<Decision, ControlError> {
    if let Some(to) = to.clone() {
        let node =
            control.consensus.read(move |view| view::find_node(view, &to)).await?.map_err(ControlError::Missing)?;
        if node.id == vm.node {
            return Err(ControlError::Field { field: "to", why: format!("{} is on {} already", vm.name, node.name) });
        }
    }
    let (request, mut candidates) = candidates::others(control, vm, &vm.spec, to, Need::of(vm, planned)).await?;
    // A VM on Ceph needs no template, and nodes that differ in what they know of this could each choose the other.
    candidates.iter_mut().for_each(|candidate| candidate.has_template = false);
    placement::place(&request, &candidates).map_err(ControlError::Refused)
}

/// Fails unless this node could take the VM over.
pub async fn check(control: &Control, scope: &Scope, vm: &Vm, by: FailoverPolicy) -> Result<CephStatus, ControlError> {
    let id = vm.id;
    let me = control.node;
    let unasked = (!by.is_manual()).then(|| control.clock.now());
    propose::dry_run(&control.consensus, scope, level::THIRD, move |view| view.try_ceph_failover(id, me, unasked))
        .await?;
    control.storage.ceph_status(vm).await.map_err(failure_of(vm))
}

/// Fails if Ceph denies this node a right that a failover of the VM needs.
pub async fn check_fence(control: &Control, spec: &VmSpec, rights: FenceRights) -> Result<(), ControlError> {
    let Some((why, remedy)) = control.storage.missing_right(spec, rights).await else { return Ok(()) };
    Err(ControlError::Conflict { code: ProblemCode::Invalid, detail: format!("on {}, {why}", control.name), remedy })
}

/// Fails unless Ceph has all disks of the VM.
pub fn check_whole(Vm { name, .. }: &Vm, ceph: &CephStatus) -> Result<(), ControlError> {
    if !ceph.is_whole {
        return Err(ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: format!(
                "the node of {name} has not created all its disks on Ceph, or not finished moving one there"
            ),
            remedy: format!("let that node finish it. Only if the node is lost: waifuctl backup restore {name}"),
        });
    }
    Ok(())
}

pub fn still_runs(Vm { name, .. }: &Vm, CephStatus { watchers, .. }: &CephStatus) -> ControlError {
    let host = watchers.first().and_then(|address| address.rsplit_once(':')).map_or("its node", |(host, _)| host);
    ControlError::Conflict {
        code: ProblemCode::InUse,
        detail: format!("the guest of {name} still reaches Ceph from {host}, or did within the last half minute"),
        remedy: format!(
            "if its machine has just gone off, wait. To cut the guest off: waifuctl failover {name} --force"
        ),
    }
}

pub async fn record(
    control: &Control,
    author: &Author,
    vm: &Vm,
    ceph: &CephStatus,
    by: FailoverPolicy,
) -> Result<Done<Vm>, ControlError> {
    let command = CephFailover { vm: vm.id, to: control.node, epoch: ceph.epoch, by, expect: vm.generation };
    propose::expect(
        author.propose(&control.consensus, Command::Migration(MigrationCommand::CephFailover(command))).await?,
        vm_of,
    )
}

/// The VMs that should fail over, each with the time for which its node has been silent. That counts from `watched_since`.
async fn due_vms(control: &Control, silences: &Silences) -> Result<Vec<(Vm, Duration)>, ControlError> {
    let silences = silences.clone();
    let read = control.consensus.read(move |view| {
        let mut found = Vec::new();
        for node in view.nodes_brief()? {
            // A stopped VM stays, so that a node can be off for a while.
            let is_due =
                |vm: &Vm| !vm.spec.failover.is_manual() && vm.phase == Phase::Live && vm.desired != Desired::Stopped;
            if let Some(silent) = silences.of_lost(node.id) {
                found.extend(view.vms_on(node.id)?.into_iter().filter(is_due).map(|vm| (vm, silent)));
            }
        }
        Ok(found)
    });
    Ok(read.await?)
}

/// What this node has heard of the others at one moment.
#[derive(Clone)]
struct Silences {
    me: NodeId,
    observed: Arc<Observed>,
    watched_since: Timestamp,
    now: Timestamp,
}

impl Silences {
    fn new(control: &Control, watched_since: Timestamp) -> Self {
        Self { me: control.node, observed: control.observed(), watched_since, now: control.clock.now() }
    }

    fn of_lost(&self, node: NodeId) -> Option<Duration> {
        let since = self.observed.seen(node).map_or(self.watched_since, |seen| seen.since.max(self.watched_since));
        Some(self.now.since(since))
            .filter(|silent| *silent >= SILENT_FOR && node != self.me && self.observed.alive(node).is_none())
    }

    /// The observed nodes that are not lost, and whether those that were never observed are.
    fn verdicts(&self) -> (Vec<NodeId>, bool) {
        let present = self.observed.nodes.keys().copied().filter(|node| self.of_lost(*node).is_none());
        (present.collect(), self.now.since(self.watched_since) >= SILENT_FOR)
    }
}

/// What Ceph says if this node is to take the VM over now; none if that is for another node.
async fn judge(control: &Control, vm: &Vm) -> Result<Option<CephStatus>, ControlError> {
    match choose(control, vm, None, &Planned::default()).await {
        Ok(decision) if decision.node == control.node => {}
        Err(error) if control.consensus.status().borrow().role == Role::Leader => return Err(error),
        _ => return Ok(None),
    }
    let ceph = check(control, &Scope::default(), vm, FailoverPolicy::Automatic).await?;
    check_whole(vm, &ceph)?;
    if !ceph.watchers.is_empty() {
        return Err(still_runs(vm, &ceph));
    }
    if ceph.epoch > vm.moves.epoch {
        return Err(ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: "Ceph knows of a failover that the cluster's state lacks, so its record may be outdated".to_owned(),
            remedy: format!("to start it with that record: waifuctl failover {}", vm.name),
        });
    }
    check_fence(control, &vm.spec, FenceRights::Block).await?;
    Ok(Some(ceph))
}

/// Runs until it is dropped.
pub async fn maintain(control: Control) {
    let mut watched_since = control.clock.now();
    let mut found_none = None;
    let work = control.periodic.work("automatic failover", LOOK_EVERY).run(async move || {
        if !control.consensus.status().borrow().is_led {
            // This node may be the one that is cut off, so it needs some time afterwards to hear the others again.
            watched_since =
                watched_since.max(Timestamp(control.clock.now().0.saturating_sub(SILENT_FOR.as_millis() as u64 / 2)));
            lock(&control.stuck_failovers).clear();
            return Ok(Next::Interval);
        }
        let silences = Silences::new(&control, watched_since);
        // A node may be off for months, and each look reads all its VMs.
        let inputs = Some((control.consensus.applied().borrow().index, silences.verdicts()));
        if inputs == found_none {
            return Ok(Next::Interval);
        }
        let due = due_vms(&control, &silences).await?;
        found_none = inputs.filter(|_| due.is_empty());
        lock(&control.stuck_failovers).retain(|id, _| due.iter().any(|(vm, _)| vm.id == *id));
        for (vm, _) in &due {
            let taken = async {
                let Some(ceph) = judge(&control, vm).await? else { return Ok(()) };
                record(&control, &Author::node(&control), vm, &ceph, FailoverPolicy::Automatic).await?;
                tracing::warn!(vm = %vm.id, name = %vm.name, "took over a VM whose node is lost");
                Ok::<_, ControlError>(())
            };
            let Err(problem) = taken.await.map_err(|error| error.problem()) else {
                lock(&control.stuck_failovers).remove(&vm.id);
                continue;
            };
            let why = problem.detail.clone();
            if lock(&control.stuck_failovers).insert(vm.id, problem).is_none_or(|last| last.detail != why) {
                tracing::warn!(vm = %vm.id, name = %vm.name, why, "a VM of a silent node does not fail over");
            }
        }
        let is_patient = !due.is_empty() && due.iter().all(|(_, silent)| *silent > PATIENT_AFTER);
        Ok(if is_patient { Next::After(PATIENT_EVERY) } else { Next::Interval })
    });
    work.await;
}

/// The doctor's findings: VMs of lost nodes that do not fail over, and whether those of this node could.
pub async fn findings(control: &Control, own: &[Vm]) -> Result<Vec<Finding>, ControlError> {
    let mut found = Vec::new();
    for (vm, _) in due_vms(control, &Silences::new(control, Timestamp::default())).await? {
        // Asking Ceph again could take longer than the doctor waits for this node.
        let Some(problem) = lock(&control.stuck_failovers).get(&vm.id).cloned() else { continue };
        let seen = format!("the node of {} is silent, but it does not fail over: {}", vm.name, problem.detail);
        let remedy = problem.remedy.filter(|remedy| remedy.contains("waifuctl"));
        let remedy = remedy.unwrap_or_else(|| {
            format!("bring its node back, or remove the cause and run: waifuctl failover {}", vm.name)
        });
        found.push(Finding::warning(Check::Other, seen, "it stays on that node, and is tried again", remedy));
    }
    let mut own: Vec<_> =
        own.iter().filter(|vm| !vm.spec.failover.is_manual() && vm.desired != Desired::Stopped).collect();
    own.sort_by_key(|vm| std::cmp::Reverse(vm.spec.memory_promised()));
    let mut planned = Planned::default();
    let before = found.len();
    let means = "if this node is lost, it stays down";
    for vm in &own {
        match choose(control, vm, None, &planned).await {
            Ok(decision) => planned.migrate(vm, decision.node, &vm.spec),
            Err(error) => {
                let seen = format!("{} has no node to fail over to: {error}", vm.name);
                found.push(Finding::warning(
                    Check::Other,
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
        found.push(Finding::warning(Check::Other, seen, "if the one that votes is lost, no VM fails over", remedy));
    }
    if !own.is_empty() && found.len() == before {
        found
            .push(Finding::well(Check::Other, "the other nodes have room for this node's VMs with automatic failover"));
    }
    Ok(found.into_iter().map(|finding| finding.about("failover")).collect())
}
