//! The table of `waifuctl safety`: what would become of each VM if its node died now.

use super::shortfall::{Course, MORE_VOTERS, NO_QUORUM, Situation};
use crate::{
    Control,
    error::ControlError,
    failover::nodes_for,
    placement::planned::Planned,
    view::{self, backup_status},
};
use std::{collections::BTreeMap, time::Duration};
use waifud_api::{
    backup::BackupStatus,
    safety::{SafetyState, Survivor, VmSafety},
};
use waifud_model::{
    backup::Coverage,
    ids::NodeId,
    name::NodeName,
    placement,
    safety::ReplicaOrigin,
    scope::Scope,
    storage::PoolKind,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};

/// A first backup may take this long.
const LATE: Duration = Duration::from_hours(24);
const SCHEDULE: &str = "waifuctl safety set --all --backup-at 03:00 --keep 7d,4w";

/// The VMs of a scope, by name.
pub async fn all(control: &Control, scope: &Scope) -> Result<Vec<VmSafety>, ControlError> {
    let situation = Situation::read(control).await?;
    let read = control.consensus.read(|view| Ok((view.vms_brief()?, view.backup_targets()?)));
    let (vms, targets) = read.await?;
    let schedule = match targets.as_slice() {
        [] => "waifuctl backup target add NAME LOCATION".to_owned(),
        [_] => SCHEDULE.to_owned(),
        [first, ..] => format!("{SCHEDULE} --target {}", targets.iter().find(|it| !it.read_only).unwrap_or(first).name),
    };
    let schedule = if scope.is_whole() { schedule } else { format!("ask an admin for: {schedule}") };
    let backups = backup_status::all(control, scope).await?.into_iter();
    let mut backups: BTreeMap<_, _> = backups.filter_map(|status| Some((status.vm.clone()?, status))).collect();
    // The VMs of one node in shared pools need their room together.
    let mut planned = BTreeMap::<NodeId, Planned>::new();
    let mut all = Vec::new();
    for vm in vms.iter().map(|brief| &brief.vm).filter(|vm| vm.phase == Phase::Live) {
        let Some((owner, backup)) = situation.owner(vm).zip(backups.remove(&vm.name)) else { continue };
        let mut heir = None;
        if situation.wanted(vm).is_all_shared {
            let planned = planned.entry(vm.node).or_default();
            let (request, candidates) = nodes_for(control, vm, None, planned).await?;
            let chosen = placement::place(&request, &candidates).ok();
            chosen.iter().for_each(|chosen| planned.migrate(vm, chosen.node, &vm.spec));
            heir = chosen.map(|chosen| chosen.name);
        }
        let mut line = outlook(&situation, vm, (owner.name.clone(), heir), backup);
        (line.state, line.why, line.to_do) = verdict(&situation, vm, &line, &schedule);
        all.push(line);
    }
    Ok(all)
}

/// What it would lose, and who would start it. `heir` is the node that placement chooses for a VM in shared pools.
fn outlook(
    situation: &Situation<'_>,
    vm: &Vm,
    (node, heir): (NodeName, Option<NodeName>),
    backup: BackupStatus,
) -> VmSafety {
    let status = view::vm_status(vm, &situation.observed);
    let is_reached = vm.moves.replica.as_ref().is_some_and(|replica| situation.is_alive(replica.node));
    let replica = status.replica.filter(|replica| is_reached && replica.at.is_some());
    let is_all_shared = situation.wanted(vm).is_all_shared;
    // A failover starts the replica, also if a backup is newer.
    let in_replica = replica.as_ref().and_then(|replica| Some((replica.at?, Survivor::Replica)));
    let in_backup = backup.newest.as_ref().map(|newest| (newest.created_at, Survivor::Backup));
    let newest = in_replica.or(in_backup).filter(|_| !is_all_shared);
    let starts_on = heir.or(replica.map(|replica| replica.node)).filter(|_| situation.has_quorum_without(vm.node));
    let is_ready = match is_all_shared {
        true => !vm.spec.failover.is_manual() && !vm.has_used_its_tries(situation.now),
        false => status.protection.is_some_and(|protection| protection.protected),
    };
    let root =
        situation.nodes.iter().find(|node| node.id == vm.node).and_then(|node| node.pools.get(&vm.spec.hardware.pool));
    let server = if root.is_some_and(|pool| pool.kind == PoolKind::Nfs) { Survivor::Nfs } else { Survivor::Ceph };
    VmSafety {
        vm: vm.name.clone(),
        id: vm.id,
        node,
        state: SafetyState::Safe,
        survives_in: newest.map(|(_, survivor)| survivor).or(is_all_shared.then_some(server)),
        loses_since: newest.map(|(at, _)| at),
        automatic: starts_on.is_some() && is_ready && vm.desired != Desired::Stopped,
        starts_on,
        loses_quorum: !situation.has_quorum_without(vm.node),
        backup,
        why: None,
        to_do: None,
    }
}

/// Its state, what it lacks, and what to do. What needs a person comes first. `schedule` is the step towards backups.
fn verdict(
    situation: &Situation<'_>,
    vm: &Vm,
    line: &VmSafety,
    schedule: &str,
) -> (SafetyState, Option<String>, Option<String>) {
    let (name, node, wanted) = (&vm.name, &line.node, situation.wanted(vm));
    let short = |why: String, to_do: String| (SafetyState::Short, Some(why), Some(to_do));
    if !situation.is_alive(vm.node) {
        let why = format!("its node {node} does not answer");
        return match (&line.starts_on, &line.backup.newest) {
            _ if line.survives_in.is_some() && !situation.has_quorum_without(vm.node) => short(
                format!("{why}, and the cluster has no quorum"),
                "bring the silent nodes back; if they are lost for good, see: waifud recover --help".to_owned(),
            ),
            (Some(heir), _) if line.automatic => {
                (SafetyState::Healing, Some(format!("{why}; {heir} takes it over")), None)
            }
            (Some(_), Some(newer)) if Some(newer.created_at) > line.loses_since => {
                short(why, format!("bring {node} back, or use its newer backup: waifuctl backup restore {name}"))
            }
            (Some(_), _) => short(why, format!("bring {node} back, or: waifuctl failover {name}")),
            (None, Some(_)) => short(why, format!("bring {node} back, or: waifuctl backup restore {name}")),
            (None, None) => short(why, format!("bring {node} back")),
        };
    }
    let shortfall = situation.shortfall(vm);
    if let Some(found) = shortfall.as_ref().filter(|found| matches!(found.course, Course::Stale | Course::Stuck(_))) {
        return (SafetyState::Short, Some(found.why.clone()), found.to_do(vm));
    }
    if wanted.is_all_shared && wanted.is_automatic && vm.desired != Desired::Stopped && line.starts_on.is_none() {
        return short(
            "no other node has room for it".to_owned(),
            "bring a node back, make room on one, or add one".to_owned(),
        );
    }
    if let Some((why, to_do)) = lack_of_backups(vm, &line.backup, situation.now) {
        return short(why, to_do);
    }
    let is_scheduled = line.backup.every.is_some();
    let first_backup =
        (is_scheduled && line.backup.newest.is_none()).then(|| "its first backup is still to come".to_owned());
    if let Some(why) = shortfall.map(|found| found.why).or(first_backup) {
        return (SafetyState::Healing, Some(why), None);
    }
    let state = if is_scheduled || wanted.replica.is_some() || wanted.is_all_shared {
        SafetyState::Safe
    } else {
        SafetyState::None
    };
    if matches!(vm.spec.origins.replica, ReplicaOrigin::Ended(_)) && !vm.spec.protected {
        let why = "no rule asks for its replica, which is deleted within a day".to_owned();
        (state, Some(why), Some(format!("nothing, or keep it: waifuctl replicate {name}")))
    } else if line.survives_in.is_some() && situation.nodes.len() > 1 && !situation.has_quorum_without(vm.node) {
        (state, Some(NO_QUORUM.to_owned()), Some(MORE_VOTERS.to_owned()))
    } else if !is_scheduled && !vm.is_job() {
        (state, Some("it has no backup schedule".to_owned()), Some(schedule.to_owned()))
    } else {
        (state, line.backup.boot_test.as_ref().filter(|test| test.is_skipped()).map(ToString::to_string), None)
    }
}

/// What its scheduled backups lack, and what to do.
fn lack_of_backups(vm: &Vm, status: &BackupStatus, now: Timestamp) -> Option<(String, String)> {
    let name = &vm.name;
    status.every?;
    let is = |coverage: Coverage| status.state == coverage.as_str();
    if let Some(why) = &status.failure {
        Some((format!("its last backup has failed: {why}"), format!("mend that; then: waifuctl backup create {name}")))
    } else if is(Coverage::Overdue) || (is(Coverage::None) && status.next_at.is_none_or(|at| now.since(at.0) > LATE)) {
        Some(("its backup is overdue".to_owned(), format!("waifuctl backup create {name}")))
    } else if let Some(test) = status.boot_test.as_ref().filter(|test| test.has_failed()) {
        let look = if test.screen_on.is_some() { "look at it with backup screen, and " } else { "" };
        Some((test.to_string(), format!("{look}mend that; then: waifuctl backup verify {name} --boot")))
    } else if !status.left_out.is_empty() {
        let devices = Vec::from_iter(status.left_out.iter().map(ToString::to_string)).join(",");
        Some((
            format!("its backups lack {devices}"),
            format!("save that in another way; then: waifuctl set {name} --backup-without {devices}"),
        ))
    } else {
        None
    }
}
