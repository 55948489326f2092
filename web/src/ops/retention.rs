//! What retention rules that have become smaller will delete: for warnings, for the doctor, and to delete it now.

use crate::{app::App, caller::Caller, problem::Failure, request::forward::list_of};
use futures::{StreamExt as _, stream};
use std::time::Duration;
use waifud_api::{
    doctor::{Check, Finding},
    paths,
    snapshot::{Expiring, Snapshot},
    time::Time,
};
use waifud_common::clock::zones;
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    error::ControlError,
    propose::{Author, Done},
};
use waifud_model::{
    backup,
    command::Command,
    name::TargetName,
    storage::{
        CHAINED_SNAPSHOTS_MAX, KeepRule, Retention, RuleChange, ScheduleRule, ScheduleTarget, Series, StorageCommand,
    },
    time::Timestamp,
    vm::{Phase, Vm},
};

/// How many owners are asked for snapshots at once, and how long all of them may take.
const ASKED_AT_ONCE: usize = 8;
const COUNTED_WITHIN: Duration = Duration::from_millis(1500);
/// More VMs than this are only counted in a message.
const NAMED: usize = 4;

#[derive(Debug, Clone)]
pub(crate) enum Kinds {
    Snapshots,
    Backups(TargetName),
    Both,
}

/// A series whose rule may be smaller than the one in force.
#[derive(Debug)]
struct Smaller {
    vm: Option<Vm>,
    series: Series,
    keep: KeepRule,
    /// The rule in force, and until when. None if no rule is recorded, so that only a cost shows a change.
    earlier: Option<(KeepRule, Timestamp)>,
    /// How many it deletes; none if the owner of snapshots has not answered.
    cost: Option<usize>,
    /// Whether both rules together keep more snapshots than the VM can have.
    is_crowded: bool,
}

impl Smaller {
    fn name(&self) -> String {
        self.vm.as_ref().map_or_else(|| "--cluster".to_owned(), |vm| vm.name.to_string())
    }
}

/// `owners` are VMs, and none for the cluster's state.
fn read(view: &View<'_>, owners: Vec<Option<Vm>>, kinds: &Kinds, now: Timestamp) -> Result<Vec<Smaller>, ReadError> {
    let (schedules, nodes) = (view.all_schedules()?, view.nodes()?);
    let mut found = Vec::new();
    for vm in owners {
        let of_snapshots = vm.as_ref().and_then(|vm| schedules.of_snapshots(vm)).map(|rule| (None, rule));
        let of_backups = schedules.of_backups_and_copies(vm.as_ref());
        for (target, ScheduleRule { keep, .. }) in
            of_backups.into_iter().map(|(target, rule)| (Some(target), rule)).chain(of_snapshots)
        {
            let is_wanted = match kinds {
                Kinds::Snapshots => target.is_none(),
                Kinds::Backups(wanted) => target
                    .as_ref()
                    .is_some_and(|to| to == wanted || schedules.copied_to(vm.as_ref(), to).contains(wanted)),
                Kinds::Both => true,
            };
            let series = Series { vm: vm.as_ref().map(|vm| vm.id), target };
            let known = view.retention(&series)?;
            let is_known = known.is_some();
            let earlier = Retention::after(known, series.clone(), keep.clone(), RuleChange::Usual, now).earlier;
            if !is_wanted || (is_known && earlier.is_none()) {
                continue;
            }
            let backups = series.target.as_ref().map(|_| view.backups_of(vm.as_ref().map(Vm::guest_id))).transpose()?;
            let cost = backups
                .zip(series.target.as_ref())
                .map(|(all, target)| backup::expired(&all, target, &keep, zones()).len());
            let is_crowded = series.target.is_none()
                && earlier.as_ref().is_some_and(|(earlier, _)| keep.with(earlier).most() > CHAINED_SNAPSHOTS_MAX)
                && vm.as_ref().is_some_and(|vm| super::schedules::chained_pool(&nodes, vm).is_some());
            found.push(Smaller { vm: vm.clone(), series, keep, earlier, cost, is_crowded });
        }
    }
    Ok(found)
}

/// The smaller rules of the owners that `choose` returns.
async fn find(
    app: &App,
    caller: &Caller,
    kinds: Kinds,
    choose: impl FnOnce(&View<'_>) -> Result<Vec<Option<Vm>>, ReadError> + Send + 'static,
) -> Result<Vec<Smaller>, Failure> {
    let (now, scope) = (app.clock.now(), caller.scope.clone());
    let found = app.consensus.read(move |view| {
        let mut owners = choose(view)?;
        owners.retain(|vm| {
            vm.as_ref().map_or(scope.is_whole(), |vm| vm.phase == Phase::Live && scope.has(&vm.spec.labels))
        });
        read(view, owners, &kinds, now)
    });
    let mut found = found.await?;
    let counting = stream::iter(&mut found).for_each_concurrent(ASKED_AT_ONCE, |one| count_snapshots(app, caller, one));
    if tokio::time::timeout(COUNTED_WITHIN, counting).await.is_err() {
        tracing::debug!("not all owners have listed their snapshots");
    }
    found.retain(|one| one.earlier.is_some() || one.cost > Some(0));
    Ok(found)
}

async fn count_snapshots(app: &App, caller: &Caller, one: &mut Smaller) {
    let (Some(vm), None) = (&one.vm, &one.series.target) else { return };
    let all: Option<Vec<Snapshot>> = if vm.node == app.node {
        app.snapshots.list(vm.id).await.ok().map(|all| all.into_iter().map(|own| own.shown).collect())
    } else {
        list_of(app, caller, vm.node, &paths::vm(paths::VM_SNAPSHOTS, &vm.name)).await
    };
    one.cost = all.map(|all| {
        let scheduled = all.iter().rev().filter(|snapshot| snapshot.kind == "scheduled" && snapshot.complete);
        let times: Vec<_> = scheduled.map(|snapshot| snapshot.created_at.0).collect();
        times.len() - one.keep.kept(&times, zones()).len()
    });
}

async fn of_schedule(
    app: &App,
    caller: &Caller,
    vms: Option<ScheduleTarget>,
    kinds: Kinds,
) -> Result<Vec<Smaller>, Failure> {
    let choose = move |view: &View<'_>| {
        Ok(match vms {
            None => vec![None],
            Some(ScheduleTarget::Vm(id)) => view.vm(id)?.into_iter().map(Some).collect(),
            Some(vms) => {
                view.vms_brief()?.into_iter().map(|brief| brief.vm).filter(|vm| vms.includes(vm)).map(Some).collect()
            }
        })
    };
    find(app, caller, kinds, choose).await
}

struct Deletion {
    /// What a smaller rule will delete, and when.
    text: String,
    /// The command that deletes it now.
    command: String,
}

/// What the rules of snapshots, and those of backups, will cost.
fn described(all: &[Smaller], now: Timestamp) -> Vec<Deletion> {
    let describe = |(is_backup, what): (bool, &str)| {
        let mut own: Vec<_> = all.iter().filter(|one| one.series.target.is_some() == is_backup).collect();
        own.sort_by_key(|one| (!one.is_crowded, std::cmp::Reverse(one.cost)));
        let first = own.first()?;
        let cost: usize = own.iter().filter_map(|one| one.cost).sum();
        if own.iter().all(|one| one.cost == Some(0) && !one.is_crowded) {
            return None;
        }
        let least = if own.iter().any(|one| one.cost.is_none()) { "at least " } else { "" };
        let names: Vec<_> =
            own.iter().take(NAMED).map(|one| one.name().replace("--cluster", "the cluster's state")).collect();
        let more = if own.len() > NAMED { format!(" and {} more", own.len() - NAMED) } else { String::new() };
        let from = own.iter().filter_map(|one| Some(one.earlier.as_ref()?.1)).min();
        let from = Time(from.unwrap_or(now.plus(waifud_model::storage::EARLIER_RULE_LASTS)));
        let plural = if cost == 1 { "" } else { "s" };
        let mut text = format!(
            "a smaller rule deletes {least}{cost} {what}{plural} of {}{more}, from {from} on",
            names.join(", ")
        );
        if first.is_crowded {
            let name = first.name();
            text += &format!(
                ". Until then, both rules together keep more than the {CHAINED_SNAPSHOTS_MAX} snapshots that {name} can have, \
                 so new ones may fail"
            );
        }
        let target = first.series.target.as_ref().map(|target| format!(" --target {target}")).unwrap_or_default();
        Some(Deletion { text, command: format!("waifuctl {what} schedule {}{target} --now", first.name()) })
    };
    [(false, "snapshot"), (true, "backup")].into_iter().filter_map(describe).collect()
}

/// The warning after a change that may have made the rules of these VMs, or of the cluster's state, smaller.
pub(crate) async fn warning(app: &App, caller: &Caller, vms: Option<ScheduleTarget>, kinds: Kinds) -> Option<String> {
    let parts: Vec<_> = match of_schedule(app, caller, vms, kinds).await {
        Ok(all) => described(&all, app.clock.now())
            .into_iter()
            .map(|Deletion { text, command }| format!("{text}; at once: {command}"))
            .collect(),
        Err(error) => vec![format!("what the retention rules will delete is not known: {error}")],
    };
    (!parts.is_empty()).then(|| parts.join(". Also, "))
}

/// The same for the doctor, about this node's VMs. The leader also looks at the cluster's state.
pub(crate) async fn findings(app: &App, caller: &Caller) -> Vec<Finding> {
    let (me, leads) = (app.node, app.consensus.status().borrow().leader == Some(app.node));
    let own = move |view: &View<'_>| Ok(view.vms_on(me)?.into_iter().map(Some).chain(leads.then_some(None)).collect());
    let finding = |Deletion { text, command }| {
        let remedy =
            format!("if that is a mistake, set the earlier schedule or label again. To delete them at once: {command}");
        Finding::warning(Check::Retention, text, "until then, the earlier rule keeps them", remedy)
    };
    match find(app, caller, Kinds::Both, own).await {
        Ok(mut all) => {
            all.retain(|one| one.cost != Some(0) || one.is_crowded);
            described(&all, app.clock.now()).into_iter().map(finding).collect()
        }
        Err(error) => vec![Finding::unknown(Check::Retention, error.to_string())],
    }
}

/// Lets the smaller rules take effect now.
pub(crate) async fn expire_now(
    app: &App,
    caller: &Caller,
    vms: Option<ScheduleTarget>,
    kinds: Kinds,
) -> Result<Done<Expiring>, Failure> {
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let mut count = 0;
    for Smaller { series, cost, .. } in of_schedule(app, caller, vms, kinds).await? {
        let command = Command::Storage(StorageCommand::Retain(series, RuleChange::Now));
        Author::once(app, caller.actor.clone()).propose(&app.consensus, command).await?;
        count += cost.unwrap_or_default() as u64;
    }
    Ok(Done::unchanged(&app.consensus, Expiring { count }))
}
