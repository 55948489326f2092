//! Lists, sets and ends the schedules of snapshots.

use super::vm_change;
use crate::{app::App, problem::Failure, request::vm_ref::VmRef};
use http::HeaderMap;
use waifud_api::{problem::ProblemCode, snapshot as wire};
use waifud_common::clock::zones;
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    error::{ControlError, failure_of},
    ports::StorageError,
};
use waifud_model::{
    command::Command,
    labels::Labels,
    name::PoolName,
    node::Node,
    reject::Reject,
    scope::Scope,
    storage::{At, CHAINED_SNAPSHOTS_MAX, Interval, Keep, Schedule, ScheduleTarget, StorageCommand, Terms, Times},
    time::Timestamp,
    vm::{Phase, Vm},
};

/// The schedules of the VMs in a scope, and all schedules by label. With their times only if `now` is given.
pub(crate) fn list(view: &View<'_>, scope: &Scope, now: Option<Timestamp>) -> Result<Vec<wire::Schedule>, ReadError> {
    let mut found = Vec::new();
    let zone = view.settings()?.time_zone;
    for schedule in view.schedules()? {
        let next_at = now.map(|now| schedule.rule(&zone).run_after(now, zones()).into());
        let Schedule { target, every, keep, at } = schedule;
        let (every, keep, at) = (Some(every), Some(keep), now.and(at).map(|at| at.times));
        let shown = wire::Schedule { vm: None, labels: Labels::default(), every, keep, at, next_at };
        found.extend(match target {
            ScheduleTarget::Labels(labels) => Some(wire::Schedule { labels, ..shown }),
            ScheduleTarget::Vm(id) => view
                .vm(id)?
                .filter(|vm| vm.phase == Phase::Live && scope.has(&vm.spec.labels))
                .map(|vm| wire::Schedule { vm: Some(vm.name), ..shown }),
        });
    }
    found.sort_by(|a, b| a.vm.cmp(&b.vm));
    Ok(found)
}

/// The VMs that a request is about.
pub(crate) async fn vms_of(
    app: &App,
    scope: &Scope,
    request: &wire::Schedule,
    headers: &HeaderMap,
) -> Result<ScheduleTarget, Failure> {
    match (request.vm.clone(), request.labels.is_empty()) {
        (Some(name), true) => Ok(ScheduleTarget::Vm(
            vm_change::find(app, scope, VmRef::new(name, headers)?).await?.map_err(ControlError::Missing)?.0.id,
        )),
        // The check of its size would name VMs outside the scope.
        (None, false) if !scope.is_whole() => Err(ControlError::rejected(Reject::VmsOnly).into()),
        (None, false) => Ok(ScheduleTarget::Labels(request.labels.clone())),
        _ => Err(ControlError::Field { field: "vm", why: "give either a VM or labels".to_owned() }.into()),
    }
}

/// The command that sets or ends a schedule, and the schedule after it.
pub(crate) async fn command(
    app: &App,
    target: ScheduleTarget,
    request: wire::Schedule,
    query: wire::ScheduleQuery,
) -> Result<(Command, wire::Schedule), Failure> {
    let key = target.clone();
    let old = app.consensus.read(move |view| view.schedule(&key)).await?;
    let old = old.map(|old| Timetable { every: old.every, keep: old.keep, at: old.at, verify_at: None });
    let (command, shown) = match Timetable::after(app, old, request.terms(), query)? {
        Some(Timetable { every, keep, at, .. }) => {
            let schedule = Schedule { target, every, keep, at };
            let command = StorageCommand::SetSchedule(app.consensus.read(move |view| check(view, schedule)).await??);
            (command, wire::Schedule { every: Some(every), keep: Some(keep), next_at: None, ..request })
        }
        None => (StorageCommand::DeleteSchedule(target), wire::Schedule { next_at: None, ..request }),
    };
    Ok((Command::Storage(command), shown))
}

/// A schedule of snapshots or backups, without its VMs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timetable {
    pub(super) every: Interval,
    pub(super) keep: Keep,
    pub(super) at: Option<At>,
    pub(super) verify_at: Option<Times>,
}

impl Timetable {
    /// What a request makes of the old one; none if it ends it. Setting the old times again forgives no missed run.
    pub(super) fn after(
        app: &App,
        old: Option<Self>,
        named: Terms,
        query: wire::ScheduleQuery,
    ) -> Result<Option<Self>, ControlError> {
        if named.is_empty() {
            return Ok(None);
        }
        let base = old.filter(|_| !query.replace).map(Self::terms);
        let new = named.over(base.unwrap_or_default());
        let Terms { every: Some(every), keep: Some(keep), at, verify_at } = new else {
            return Err(ControlError::Field { field: "keep", why: "give it together with every".to_owned() });
        };
        at.map_or(Ok(()), |at| at.check(every))
            .map_err(|why| ControlError::Field { field: "at", why: why.to_owned() })?;
        if let Some(base) = base.filter(|base| new.protects_less(*base)) {
            return Err(ControlError::Conflict {
                code: ProblemCode::NameTaken,
                detail: format!("there is a schedule already ({base}), and the new one ({new}) would protect less"),
                remedy: "send the whole schedule with ?replace=true, or end the present one first".to_owned(),
            });
        }
        let unchanged = old.and_then(|old| old.at).filter(|old| Some(old.times) == at);
        let at = unchanged.or(at.map(|times| At { times, since: app.clock.now() }));
        Ok(Some(Self { every, keep, at, verify_at }))
    }

    fn terms(self) -> Terms {
        let at = self.at.map(|at| at.times);
        Terms { every: Some(self.every), keep: Some(self.keep), at, verify_at: self.verify_at }
    }
}

/// Refuses a schedule that keeps more snapshots than one of its VMs can have.
fn check(view: &View<'_>, new: Schedule) -> Result<Result<Schedule, Failure>, ReadError> {
    let mut all = view.all_schedules()?;
    all.snapshots.retain(|other| other.target != new.target);
    all.snapshots.push(new.clone());
    let nodes = view.nodes()?;
    let vms = match new.target {
        ScheduleTarget::Vm(id) => Vec::from_iter(view.vm(id)?),
        ScheduleTarget::Labels(_) => view.vms_brief()?.into_iter().map(|brief| brief.vm).collect(),
    };
    for vm in vms.iter().filter(|vm| new.target.includes(vm)) {
        if let Some(keep) =
            all.of_snapshots(vm).map(|rule| rule.keep).filter(|keep| keep.most() > CHAINED_SNAPSHOTS_MAX)
            && let Some(pool) = chained_pool(&nodes, vm)
        {
            let why = format!(
                "{keep} needs {} snapshots, and a VM can have {CHAINED_SNAPSHOTS_MAX} in pool {pool}",
                keep.most()
            );
            return Ok(Err(failure_of(vm)(StorageError::TooMany(why)).into()));
        }
    }
    Ok(Ok(new))
}

/// A pool of the VM in which the number of snapshots is limited.
pub(super) fn chained_pool<'a>(nodes: &[Node], vm: &'a Vm) -> Option<&'a PoolName> {
    let owner = nodes.iter().find(|node| node.id == vm.node);
    let is_chained =
        |pool: &&PoolName| owner.and_then(|node| node.pools.get(*pool)).is_none_or(|pool| pool.chains_snapshots);
    vm.spec.disks().map(|(pool, _)| pool).find(is_chained)
}
