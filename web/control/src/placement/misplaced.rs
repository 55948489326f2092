//! The doctor's findings about VMs of this node that are not where their settings want them. Nothing moves them by itself.

use super::candidates::{self, Need};
use crate::{
    Control,
    error::{ControlError, refusal::label_node},
    ports::ACCEL,
    view,
};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_consensus::state::VmBrief;
use waifud_model::{
    ids::NodeId,
    labels::Label,
    name::NodeName,
    node::Node,
    placement,
    scope::Scope,
    settings::is_blank,
    vm::{Phase, Vm},
};

pub async fn findings(control: &Control, here: &Node, scope: &Scope) -> Vec<Finding> {
    if !scope.is_whole() {
        return Vec::new();
    }
    examine(control, here).await.unwrap_or_else(|error| vec![Finding::unknown(Check::Placement, chain(&error))])
}

async fn examine(control: &Control, here: &Node) -> Result<Vec<Finding>, ControlError> {
    let all = control.consensus.read(|view| view.vms_brief()).await?;
    let vms = all.iter().map(|VmBrief { vm, .. }| vm);
    let vms: Vec<Vm> = vms.filter(|vm| vm.node == here.id && vm.phase == Phase::Live).cloned().collect();
    let mut found: Vec<_> = vms
        .iter()
        .flat_map(|vm| {
            [
                lacks_node_label(vm, here),
                lacks_own_label(vm),
                crate::moves::evacuation::finding(vm, &here.name, here.evacuation.is_some()),
                replica_finding(control, vm),
                is_emulated(control, vm),
            ]
        })
        .flatten()
        .collect();
    found.extend(crate::failover::findings(control, &vms).await?);
    found.extend(crate::safety::shortfall::findings(control, &vms).await?);
    for warning in super::room::overpromised(control).await?.into_iter().filter_map(|(_, warning)| warning) {
        let means = "when it is full, its VMs are paused";
        found.push(Finding::warning(Check::Overcommit, warning, means, "enlarge it, or move or delete disks"));
    }
    let zone = control.consensus.read(|view| view.settings()).await?.time_zone;
    if !zone.is_none() && waifud_common::clock::zones().get(&zone.to_string()).is_err() {
        let seen = format!("this machine lacks the cluster's time zone, {zone}");
        let means = "its schedules run in UTC, and those with a time of day delete nothing";
        found.push(Finding::warning(Check::TimeZone, seen, means, "install or upgrade tzdata"));
    }
    found.extend(lesser_cpu(&all, here));
    let mut groups: BTreeMap<_, Vec<&Vm>> = BTreeMap::new();
    for vm in &vms {
        if let Some(Label { key, value }) = placement::group(&vm.spec) {
            groups.entry((key, value)).or_default().push(vm);
        }
    }
    for ((key, value), spread) in groups {
        let group = Label { key, value };
        let members = vms.iter().filter(|vm| placement::is_in_group(&vm.spec.labels, &group));
        let members: Vec<_> = members.map(|vm| vm.name.as_str()).collect();
        if members.len() < 2 {
            continue;
        }
        let counts = candidates::members(&all, &group, None);
        for vm in &spread {
            if let Some(node) = better_node(control, vm, members.len() - 1, counts.clone()).await? {
                let name = &vm.name;
                let members = members.join(", ");
                let accept: Vec<_> = spread.iter().map(|vm| format!("waifuctl set {} --spread ''", vm.name)).collect();
                found.push(Finding::warning(
                    Check::Placement,
                    format!("{members} have the label {group} and share this node, although {node} could take {name}"),
                    "they all stop if this node does",
                    format!("waifuctl migrate {name} --to {node}; or accept it: {}", accept.join(" && ")),
                ));
                break;
            }
        }
    }
    if found.is_empty() && vms.iter().any(|vm| !vm.spec.spread.is_empty() || !is_blank(&vm.spec.node_labels)) {
        found.push(Finding::well(
            Check::Placement,
            "this node has the labels that its VMs need, and no group shares it without need",
        ));
    }
    Ok(found)
}

/// A node that could take the VM, and has fewer VMs of its group than the `others` here.
async fn better_node(
    control: &Control,
    vm: &Vm,
    others: usize,
    counts: BTreeMap<NodeId, u32>,
) -> Result<Option<NodeName>, ControlError> {
    let need = Need { members: Some(counts), ..Need::of(vm, &Default::default()) };
    let (request, mut candidates) = candidates::others(control, vm, &vm.spec, None, need).await?;
    candidates.retain(|candidate| usize::try_from(candidate.group_count).is_ok_and(|count| count < others));

    Ok(placement::place(&request, &candidates).ok().map(|decision| decision.name))
}

fn lacks_node_label(vm: &Vm, here: &Node) -> Option<Finding> {
    let name = &vm.name;
    let label = vm.spec.node_labels.missing_in(&here.labels)?;
    Some(Finding::warning(
        Check::Placement,
        format!("{name} needs a node with the label {label}, which this one lacks"),
        "it stays here, but can only be moved to or restored on a node with that label",
        format!(
            "{}; or require no labels: waifuctl set {name} --node-label ''",
            label_node(&here.name, &label.key, &label.value)
        ),
    ))
}

/// About the VMs of all nodes, because a node that joins has none.
fn lesser_cpu(all: &[VmBrief], here: &Node) -> Option<Finding> {
    let platform = here.platform.as_ref()?;
    let mut missing = BTreeSet::new();
    let mut names = Vec::new();
    for VmBrief { vm, .. } in all.iter().filter(|brief| brief.vm.phase == Phase::Live && !brief.vm.spec.hardware.nested)
    {
        let lacks = platform.lacks(&vm.spec.hardware.cpu_model, &vm.spec.hardware.cpu_features);
        names.extend(lacks.first().map(|_| &vm.name));
        missing.extend(lacks);
    }
    let (first, others) = names.split_first()?;
    let more = if others.is_empty() { "has".to_owned() } else { format!("and {} more have", others.len()) };
    let seen = format!("the CPU of {} lacks {}, which {first} {more}", here.name, Vec::from_iter(missing).join(", "));
    let remedy = format!("give each what all nodes have: waifuctl set {first} --upgrade-hardware, and reboot it");
    Some(Finding::warning(Check::Cpu, seen, "such VMs cannot move here live", remedy))
}

fn is_emulated(control: &Control, vm: &Vm) -> Option<Finding> {
    control.reconciler.details(vm.id)?.changes.iter().find(|change| change.field == ACCEL)?;
    let seen = format!("{} is emulated, because it started while this node had no KVM", vm.name);
    Some(Finding::warning(Check::Emulation, seen, "it runs many times slower", format!("waifuctl reboot {}", vm.name)))
}

fn lacks_own_label(vm: &Vm) -> Option<Finding> {
    let name = &vm.name;
    let key = &vm.spec.spread;
    (!key.is_empty() && vm.spec.labels.get(key).is_none()).then(|| {
        Finding::warning(
            Check::Placement,
            format!("{name} has the setting spread={key}, but no label {key}"),
            "it is kept apart from no other VM",
            format!("waifuctl label {name} {key}=VALUE, or waifuctl set {name} --spread ''"),
        )
    })
}

/// The doctor's finding about a VM of this node whose replica does not protect it as promised.
fn replica_finding(control: &Control, vm: &Vm) -> Option<Finding> {
    let name = &vm.name;
    let replica = view::replica(vm, &control.observed())?;
    let now = control.clock.now();
    let problem = control.failovers.replica_problem(vm.id);
    let (seen, effect) = match replica.at.zip(replica.stale_at) {
        None => ("has no complete copy that is known here".to_owned(), "a failover may be impossible"),
        Some((at, stale_at)) if stale_at.0 < now || problem.is_some() => {
            (format!("is {} s old", now.since(at.0).as_secs()), "a failover loses what its guest has written since")
        }
        Some(_) => return None,
    };
    let (why, remedy) = match problem {
        _ if vm.moves.replica.as_ref().is_some_and(|replica| control.observed().alive(replica.node).is_none()) => (
            ", and that node does not answer".to_owned(),
            "bring it back; waifuctl safety shows whether another node gets the replica".to_owned(),
        ),
        Some(why) => (format!(": {why}"), "remove the cause; the rounds then go on by themselves".to_owned()),
        None => (String::new(), "wait for the round or the job that waifuctl task list shows".to_owned()),
    };
    let seen = format!("the replica of {name} on {} {seen}{why}", replica.node);
    Some(Finding::warning(Check::Replicas, seen, effect, remedy))
}
