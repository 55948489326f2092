//! Lists, sets and ends the schedules of snapshots.

use super::vm_change;
use crate::{app::App, problem::Failure, request::vm_ref::VmRef};
use http::HeaderMap;
use waifud_api::snapshot as wire;
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    error::{ControlError, failure_of},
    ports::StorageError,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::Command,
    labels::Labels,
    name::PoolName,
    node::Node,
    reject::Reject,
    scope::Scope,
    storage::{CHAINED_SNAPSHOTS_MAX, Schedule, ScheduleTarget, StorageCommand},
    vm::Vm,
};

/// The schedules of the VMs in a scope, and all schedules by label.
pub(crate) fn list(view: &View<'_>, scope: &Scope) -> Result<Vec<wire::Schedule>, ReadError> {
    let mut found = Vec::new();
    for Schedule { target, every, keep } in view.schedules()? {
        let shown = wire::Schedule { vm: None, labels: Labels::default(), every: Some(every), keep: Some(keep) };
        found.extend(match target {
            ScheduleTarget::Labels(labels) => Some(wire::Schedule { labels, ..shown }),
            ScheduleTarget::Vm(id) => view
                .vm(id)?
                .filter(|vm| scope.has(&vm.spec.labels))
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

pub(crate) async fn set(
    app: &App,
    author: &Author,
    target: ScheduleTarget,
    request: wire::Schedule,
) -> Result<Done<wire::Schedule>, Failure> {
    let command = match (request.every, request.keep) {
        (Some(every), Some(keep)) => {
            let schedule = Schedule { target, every, keep };
            StorageCommand::SetSchedule(app.consensus.read(move |view| check(view, schedule)).await??)
        }
        (None, None) => StorageCommand::DeleteSchedule(target),
        _ => return Err(ControlError::Field { field: "keep", why: "give it together with every".to_owned() }.into()),
    };
    Ok(propose::expect(author.propose(&app.consensus, Command::Storage(command)).await?, |_| Some(request))?)
}

/// Refuses a schedule that keeps more snapshots than one of its VMs can have.
fn check(view: &View<'_>, new: Schedule) -> Result<Result<Schedule, Failure>, ReadError> {
    let mut all = view.schedules()?;
    all.retain(|other| other.target != new.target);
    all.push(new.clone());
    let nodes = view.nodes()?;
    for vm in view.vms_brief()?.iter().map(|brief| &brief.vm).filter(|vm| new.target.includes(vm)) {
        if let Some((_, keep)) = Schedule::combined(&all, vm).filter(|(_, keep)| keep.most() > CHAINED_SNAPSHOTS_MAX)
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
