//! What a change of the safety rules needs and takes away, as sentences for the person who makes it.

use super::place::{candidates_for, why_nowhere};
use crate::{Control, alerts::listed, error::ControlError, placement::planned::Planned};
use std::collections::BTreeMap;
use waifud_model::{
    labels::Labels,
    lease, placement,
    safety::{SafetyRule, Wanted},
    size::ByteSize,
    vm::{Desired, Phase, Vm},
};

const NAMED: usize = 5;

#[derive(Debug, Default)]
pub struct Effects {
    pub notes: Vec<String>,
    pub losses: Vec<String>,
}

/// The effects if the rule for these labels becomes `new`.
pub async fn effects(control: &Control, labels: &Labels, new: Option<&SafetyRule>) -> Result<Effects, ControlError> {
    let read = control.consensus.read(|view| Ok((view.settings()?.safety_rules, view.nodes()?, view.vms_brief()?)));
    let (before, nodes, vms) = read.await?;
    let after = Vec::from_iter(before.iter().filter(|rule| rule.labels != *labels).chain(new).cloned());
    let pools: BTreeMap<_, _> = nodes.iter().map(|node| (node.id, &node.pools)).collect();
    let mut gaining = Vec::new();
    let (mut notes, mut losses) = (BTreeMap::<String, Vec<&Vm>>::new(), BTreeMap::<&str, Vec<&Vm>>::new());
    let covered = vms.iter().map(|brief| &brief.vm).filter(|vm| vm.phase == Phase::Live && !vm.is_job());
    let covered = Vec::from_iter(covered.filter(|vm| vm.spec.labels.contains_all(labels)));
    for &vm in &covered {
        let Some(pools) = pools.get(&vm.node) else { continue };
        let [was, is] = [&before, &after].map(|rules| Wanted::of(vm, rules, pools));
        let own = vm.own_safety();
        let overrules = new.is_some_and(|new| {
            let differs = |own: Option<u32>| own.is_none_or(|own| Some(own) > new.replica);
            (new.replica.is_some() && !is.is_all_shared && own.replica.is_some_and(differs))
                || (new.is_automatic && own.is_automatic == Some(false))
                || own.max_loss.zip(new.max_loss.get()).is_some_and(|(own, most)| own.get() > Some(most))
        });
        if overrules {
            notes.entry("a weaker setting of the VM itself wins over the rule".to_owned()).or_default().push(vm);
        }
        if is.replica.is_some() && vm.moves.replica.is_none() {
            gaining.push(vm);
        }
        if was.replica.is_some() && is.replica.is_none() && vm.moves.replica.is_some() && !vm.spec.protected {
            losses.entry("the replica is deleted in a day").or_default().push(vm);
        }
        if was.is_automatic && !is.is_automatic {
            losses.entry("automatic failover ends").or_default().push(vm);
        } else if is.is_automatic && !is.is_all_shared && is.replica.is_none() && new.is_some() {
            notes.entry("automatic failover also needs a replica".to_owned()).or_default().push(vm);
        } else if is_too_strict(is) && !is_too_strict(was) {
            let what = "no automatic failover can keep to the max loss; shorten the replica's interval";
            losses.entry(what).or_default().push(vm);
        }
        if own.replica.is_none() && is.replica.is_some() && new.is_some_and(|new| is.replica < new.replica) {
            notes.entry("the shorter interval of another rule wins".to_owned()).or_default().push(vm);
        }
    }
    let mut effects = Effects::default();
    if covered.is_empty() && new.is_some() {
        effects.notes.push("the rule covers no VM yet".to_owned());
    }
    effects.notes.extend(needed(&gaining));
    let mut planned = Planned::default();
    for vm in gaining {
        let found = candidates_for(control, vm, &planned).await?;
        match found.and_then(|(request, all)| placement::place(&request, &all).map_err(|error| why_nowhere(&error))) {
            Ok(chosen) => planned.allocate(chosen.node, &vm.spec, vm.desired != Desired::Stopped, 1),
            Err(why) => notes.entry(why).or_default().push(vm),
        }
    }
    effects.notes.extend(notes.iter().map(|(what, vms)| about(vms, what)));
    effects.losses.extend(losses.iter().map(|(what, vms)| about(vms, what)));
    Ok(effects)
}

/// Whether every automatic failover could lose more than is allowed.
fn is_too_strict(Wanted { replica, is_automatic, max_loss, .. }: Wanted) -> bool {
    is_automatic && replica.zip(max_loss.get()).is_some_and(|(every, most)| lease::is_too_strict(most, every))
}

fn about(vms: &[&Vm], what: &str) -> String {
    format!("for {}: {what}", listed(&Vec::from_iter(vms.iter().map(|vm| vm.name.to_string())), NAMED))
}

/// The room that new replicas of these VMs need.
fn needed(vms: &[&Vm]) -> Option<String> {
    let memory: ByteSize = vms.iter().map(|vm| vm.spec.memory_taken()).sum();
    let disks: ByteSize = vms.iter().map(|vm| vm.spec.disk_promised()).sum();
    let replicas = match vms.len() {
        0 => return None,
        1 => "1 new replica needs".to_owned(),
        count => format!("{count} new replicas need"),
    };
    Some(format!("{replicas} {memory} of memory and {disks} for disks on other nodes"))
}
