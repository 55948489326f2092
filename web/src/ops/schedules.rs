//! Lists, sets and ends the schedules of snapshots.

use super::{
    propose::{self, Author, Done},
    snapshots, vm_change,
};
use crate::{app::App, ports::StorageError, problem::Failure};
use waifud_api::snapshot as wire;
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    command::Command,
    labels::Labels,
    reject::Reject,
    scope::Scope,
    storage::{CHAINED_SNAPSHOTS_MAX, Schedule, ScheduleTarget, StorageCommand},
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

pub(crate) async fn set(app: &App, author: &Author, request: wire::Schedule) -> Result<Done<wire::Schedule>, Failure> {
    let refuse = |field, why: &str| Err(Failure::Field { field, why: why.to_owned() });
    let target = match (request.vm.clone(), request.labels.is_empty()) {
        (Some(name), true) => {
            ScheduleTarget::Vm(vm_change::find(app, &author.scope, name).await?.map_err(Failure::Missing)?.0.id)
        }
        // The check below would name VMs outside the scope.
        (None, false) if !author.scope.is_whole() => return Err(Failure::rejected(Reject::VmsOnly)),
        (None, false) => ScheduleTarget::Labels(request.labels.clone()),
        _ => return refuse("vm", "give either a VM or labels"),
    };
    let command = match (request.every, request.keep) {
        (Some(every), Some(keep)) => {
            let schedule = Schedule { target, every, keep };
            StorageCommand::SetSchedule(app.consensus.read(move |view| check(view, schedule)).await??)
        }
        (None, None) => StorageCommand::DeleteSchedule(target),
        _ => return refuse("keep", "give it together with every"),
    };
    propose::expect(author.propose(&app.consensus, Command::Storage(command)).await?, |_| Some(request))
}

/// Refuses a schedule that keeps more snapshots than one of its VMs can have.
fn check(view: &View<'_>, new: Schedule) -> Result<Result<Schedule, Failure>, ReadError> {
    let mut all = view.schedules()?;
    all.retain(|other| other.target != new.target);
    all.push(new.clone());
    let nodes = view.nodes()?;
    for vm in view.vms_brief()?.iter().map(|brief| &brief.vm).filter(|vm| new.target.includes(vm)) {
        let owner = nodes.iter().find(|node| node.id == vm.node);
        let is_chained = |pool| owner.and_then(|node| node.pools.get(pool)).is_none_or(|pool| pool.chains_snapshots);
        if let Some((_, keep)) = Schedule::combined(&all, vm).filter(|(_, keep)| keep.most() > CHAINED_SNAPSHOTS_MAX)
            && let Some((pool, _)) = vm.spec.disks().find(|(pool, _)| is_chained(*pool))
        {
            let why = format!(
                "{keep} needs {} snapshots, and a VM can have {CHAINED_SNAPSHOTS_MAX} in pool {pool}",
                keep.most()
            );
            return Ok(Err(snapshots::of(vm)(StorageError::TooMany(why))));
        }
    }
    Ok(Ok(new))
}
