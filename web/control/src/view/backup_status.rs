//! How well backups cover each VM, for `backup status`, the metrics and the doctor.

use super::backup::{boot_test, guests, shown};
use crate::{
    Control,
    error::ControlError,
    ports::{Observed, PoolReadings},
};
use std::{collections::BTreeMap, sync::Arc};
use waifud_api::backup::BackupStatus;
use waifud_common::clock::zones;
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    backup::{self, Backup, BootOutcome, BootTest, Coverage, FailedBackup, VERIFY_EVERY},
    ids::{NodeId, VmId},
    level,
    name::{PoolName, TargetName},
    node::Node,
    observed::VmState,
    scope::Scope,
    storage::{Lead, PoolHealth, ScheduleRule, Schedules},
    time::Timestamp,
    vm::{Phase, Vm},
};

/// What the status of every VM depends on.
struct Context {
    schedules: Schedules,
    failures: BTreeMap<Option<VmId>, FailedBackup>,
    nodes: BTreeMap<NodeId, Node>,
    now: Timestamp,
}

impl Context {
    fn read(view: &View<'_>, now: Timestamp) -> Result<Self, ReadError> {
        let failures = view.failed_backups()?.into_iter().map(|failure| (failure.vm, failure)).collect();
        let nodes = view.nodes()?.into_iter().map(|node| (node.id, node)).collect();
        Ok(Self { schedules: view.all_schedules()?, failures, nodes, now })
    }

    /// The status of a VM, or of the cluster's state.
    fn status(&self, vm: Option<&Vm>, backups: &[Backup]) -> BackupStatus {
        let rules = self.schedules.of_backups(vm);
        let next =
            rules.iter().map(|(to, rule)| rule.next_run(&backup::scheduled_at(backups, to), self.now, zones())).min();
        let own = || backups.iter().filter(|backup| !backup.foreign);
        // Backups in one target must not hide that those in another one have ended.
        let is_behind = self.schedules.of_backups_and_copies(vm).iter().any(|(to, rule)| {
            let there = || own().filter(|backup| backup.target == *to && !backup.deleted);
            let newest = backup::newest(there());
            there().next().is_some() && newest.is_none_or(|newest| rule.is_overdue(newest.at, self.now, zones()))
        });
        let rule = rules.into_values().reduce(ScheduleRule::with);
        let newest = backup::newest(backups).map(|newest| shown(newest.clone(), vm));
        let doubtful = backups.iter().filter(|backup| backup.foreign || !backup.is_usable());
        let doubtful: Vec<_> = doubtful.map(|backup| shown(backup.clone(), vm)).collect();
        let failure = self.failures.get(&vm.map(|vm| vm.id));
        let node = vm.and_then(|vm| self.nodes.get(&vm.node));
        let left_out = vm.zip(node).map(|(vm, node)| node.host.not_backed_up(&vm.spec)).unwrap_or_default();
        let best = if left_out.is_empty() { Coverage::Ok } else { Coverage::Partial };
        // Without a schedule, nothing would ever clear a failure.
        let is_tested = vm.is_some_and(|vm| !self.schedules.boot_tests(vm, self.now, zones()).is_empty());
        let tested = backup::last_boot_test(backups).filter(|test| match test.outcome {
            BootOutcome::Passed => true,
            BootOutcome::Failed(_) => is_tested || self.now.since(test.at) < VERIFY_EVERY,
            BootOutcome::Skipped(_) => is_tested,
        });
        let best = if tested.is_some_and(BootTest::has_failed) { Coverage::Unbootable } else { best };
        let best = if is_behind { Coverage::Overdue } else { best };
        BackupStatus {
            vm: vm.map(|vm| vm.name.clone()),
            node: node.map(|node| node.name.clone()),
            state: backup::coverage(backups, rule.as_ref(), self.now, zones()).min(best).as_str().to_owned(),
            every: rule.map(|rule| rule.every),
            next_at: next.map(Into::into),
            passed_over: newest.as_ref().and_then(|newest| newest.passed_over(doubtful.iter())),
            newest,
            verified_at: own().filter_map(|backup| backup.proof.last_verified()).max().map(Into::into),
            booted_at: own().filter_map(|backup| backup.proof.last_booted()).max().map(Into::into),
            boot_test: tested.map(boot_test),
            failure: failure.map(|failure| format!("{}: {}", failure.target, failure.why)),
            unreachable: None,
            left_out,
            lost: None,
        }
    }
}

/// The cluster's state, then the VMs by name. This includes VMs that only have backups, unless a user has deleted them.
pub async fn all(control: &Control, scope: &Scope) -> Result<Vec<BackupStatus>, ControlError> {
    let scope = scope.clone();
    let observed = control.observed();
    let me = control.node;
    let now = control.clock.now();
    let observer = Arc::clone(&control.observer);
    let is_drill = control.backups.is_drill();
    let lost = move |vm: &Vm, node: Option<&Node>, newest: Option<&Backup>| {
        let is_all_shared = node.is_some_and(|node| vm.spec.is_all_shared(&node.pools));
        let running_only = node.is_some_and(|node| node.host.overcommit.running_only);
        // A node of 0.4.0 does not report whether a VM has failed for lack of memory.
        let may_wait = observed.seen(vm.node).is_some_and(|owner| {
            (running_only && owner.level.level < level::FIFTH)
                || owner.vms.get(&vm.id).is_some_and(|seen| seen.lacks_memory)
        });
        let can_fail_over = (is_all_shared && vm.node != me && crate::view::vm_status(vm, &observed).silent.is_some())
            || has_newer_replica(vm, newest, &observed);
        if is_drill || !can_fail_over { lost(vm, &observed, &observer.pools(vm.node), me, may_wait) } else { None }
    };
    Ok(control.consensus.read(move |view| read_all(view, &scope, lost, now)).await?)
}

fn read_all(
    view: &View<'_>,
    scope: &Scope,
    lost: impl Fn(&Vm, Option<&Node>, Option<&Backup>) -> Option<String>,
    now: Timestamp,
) -> Result<Vec<BackupStatus>, ReadError> {
    let context = Context::read(view, now)?;
    let mut backups = BTreeMap::<_, Vec<_>>::new();
    view.backups()?.into_iter().for_each(|backup| backups.entry(backup.guest()).or_default().push(backup));
    let mut found = BTreeMap::new();
    for (guest, vm) in guests(view)? {
        let own = backups.remove(&Some(guest)).unwrap_or_default();
        if vm.phase == Phase::Live && scope.has(&vm.spec.labels) {
            let status = BackupStatus {
                newest: backup::newest(&own).map(|newest| super::backup::shown_to(scope, newest.clone(), Some(&vm))),
                lost: lost(&vm, view.node(vm.node)?.as_ref(), backup::newest(&own)),
                ..context.status(Some(&vm), &own)
            };
            found.insert(status.vm.clone(), status);
        }
    }
    if !scope.is_whole() {
        return Ok(found.into_values().collect());
    }
    found.insert(None, context.status(None, &backups.remove(&None).unwrap_or_default()));
    // Of several guests with one name, the one with the newest backup counts.
    let mut others: Vec<_> = backups.values().filter_map(|own| Some((backup::newest(own)?, own))).collect();
    others.sort_by_key(|(newest, _)| (newest.foreign, std::cmp::Reverse(newest.order)));
    let is_adoptable = |vm| view.ahead(vm).map(|ahead| ahead.is_some_and(|ahead| ahead.lead == Lead::Disks));
    for (newest, own) in others {
        let Some(of) = &newest.of else { continue };
        if !found.contains_key(&Some(of.name.clone())) && !view.was_deleted(of.vm)? && !is_adoptable(of.vm)? {
            let status = BackupStatus {
                vm: Some(of.name.clone()),
                node: Some(newest.node.clone()),
                state: backup::coverage(own, None, now, zones()).as_str().to_owned(),
                every: None,
                next_at: None,
                failure: None,
                lost: Some("the cluster does not have it".to_owned()),
                ..context.status(None, own)
            };
            found.insert(status.vm.clone(), status);
        }
    }
    Ok(found.into_values().collect())
}

/// Whether a failover would lose less than a restore.
fn has_newer_replica(vm: &Vm, backup: Option<&Backup>, observed: &Observed) -> bool {
    let at = vm.moves.replica.as_ref().and_then(|replica| observed.alive(replica.node)?.replicas.get(&vm.id));
    at.is_some_and(|at| backup.is_none_or(|backup| backup.at <= *at))
}

/// Why a VM cannot run where it is. A guest that `may_wait` for memory has failed without any damage.
fn lost(vm: &Vm, observed: &Observed, pools: &PoolReadings, me: NodeId, may_wait: bool) -> Option<String> {
    let status = crate::view::vm_status(vm, observed);
    let is_unavailable = |pool: &PoolName| pools.get(pool).is_some_and(|pool| pool.health == PoolHealth::Unavailable);
    if status.silent.is_some() && vm.node != me {
        Some("its node is silent".to_owned())
    } else if let Some((pool, _)) = vm.spec.disks().find(|(pool, _)| is_unavailable(pool)) {
        Some(format!("its pool {pool} is unavailable"))
    } else {
        (status.state == VmState::Failed && !may_wait).then(|| "it has failed".to_owned())
    }
}

/// The cluster's state, then this node's VMs in a scope. Empty if the cluster has no target.
pub async fn own(control: &Control, scope: &Scope) -> Result<Vec<BackupStatus>, ControlError> {
    let scope = scope.clone();
    let me = control.node;
    let now = control.clock.now();
    let read = move |view: &View<'_>| {
        if view.backup_targets()?.is_empty() {
            return Ok(Vec::new());
        }
        let context = Context::read(view, now)?;
        let vms = view.vms_on(me)?;
        let vms = vms.iter().filter(|vm| vm.phase == Phase::Live && scope.has(&vm.spec.labels));
        let one = |vm: Option<&Vm>| Ok(context.status(vm, &view.backups_of(vm.map(Vm::guest_id))?));
        std::iter::once(None).chain(vms.map(Some)).map(one).collect()
    };
    Ok(control.consensus.read(read).await?)
}

/// The targets that this node cannot use, and why. A witness does not try them.
pub async fn unreached(control: &Control) -> Result<BTreeMap<TargetName, String>, ControlError> {
    let targets = control.consensus.read(|view| view.backup_targets()).await?;
    let reached = futures::future::join_all(targets.iter().map(|target| control.backup_targets.reach(target))).await;
    Ok(targets.into_iter().zip(reached).filter_map(|(target, reached)| Some((target.name, reached?.err()?))).collect())
}

/// The records may vouch for a backup whose repository is gone.
pub async fn mark_unreached(control: &Control, all: &mut [BackupStatus]) -> Result<(), ControlError> {
    let unreached = unreached(control).await?;
    for status in all {
        let Some(newest) = status.newest.as_ref().filter(|newest| unreached.contains_key(&newest.target)) else {
            continue;
        };
        status.unreachable = Some(format!("{} cannot use the target {}", control.name, newest.target));
        if [Coverage::Ok, Coverage::Partial].iter().any(|state| status.state == state.as_str()) {
            Coverage::Unproven.as_str().clone_into(&mut status.state);
        }
    }
    Ok(())
}
