//! The running tasks: downloads from their claims in the state, and all others from their nodes.

use super::actor_text;
use crate::{app::App, caller::Caller, owner::list_of, problem::Failure};
use futures::future::join_all;
use waifud_api::{paths, task::Task};
use waifud_consensus::state::{BySubject, EventQuery, ReadError, SubjectKey, View};
use waifud_model::{
    command::Actor,
    event::Change,
    ids::VmId,
    template::{Claim, Progress},
};

/// How the object of a job of a VM begins.
const OF_VM: &str = "vm/";
/// The kind of task that a claim in the state stands for.
pub(crate) const DOWNLOAD: &str = "download";
/// How many of a VM's last events are searched for the request of a move.
const EVENTS_SEARCHED: u32 = 100;

/// The progress that a live holder reports.
pub(crate) fn progress(app: &App, claim: &Claim) -> Option<Progress> {
    app.downloads.reported(claim.node, claim.id).filter(|_| app.observed().takes_part(claim.node))
}

/// The tasks that the caller may see. With `here`, only those of this node, without downloads.
pub(crate) async fn list(app: &App, caller: &Caller, here: bool) -> Result<Vec<Task>, Failure> {
    let mut tasks = Vec::new();
    for task in app.storage.tasks() {
        let scope = caller.scope.clone();
        let node = app.name.to_string();
        let shown = app.consensus.read(move |view| {
            let Some(vm) = view.vm(task.vm)?.filter(|vm| scope.has(&vm.spec.labels)) else { return Ok(None) };
            let by = if task.undo.is_some() { mover(view, vm.id)? } else { task.by };
            let started_by = by.map(|actor| actor_text(view, actor)).transpose()?;
            Ok(Some(Task { object: format!("{OF_VM}{}", vm.name), node, started_by, ..task.shown }))
        });
        tasks.extend(shown.await?);
    }
    for (task, by) in app.backups.tasks().into_iter().filter(|_| caller.scope.is_whole()) {
        let started_by = app.consensus.read(move |view| by.map(|actor| actor_text(view, actor)).transpose()).await?;
        tasks.push(Task { started_by, ..task });
    }
    if !here {
        let others = app.consensus.read(|view| view.nodes()).await?.into_iter().filter(|node| node.id != app.node);
        let answers = join_all(others.map(|node| list_of::<Vec<Task>>(app, caller, node.id, paths::TASKS))).await;
        tasks.extend(answers.into_iter().flatten().flatten().chain(downloads(app).await?));
        tasks.sort_by_key(|task| task.started_at);
    }
    Ok(tasks)
}

/// Who last changed the pool of one of a VM's disks.
fn mover(view: &View<'_>, vm: VmId) -> Result<Option<Actor>, ReadError> {
    let query =
        EventQuery { subject: Some(BySubject::Keys(vec![SubjectKey::Vm(vm)])), ..EventQuery::last(EVENTS_SEARCHED) };
    let is_move = |change: &Change| change.field == "pool" || change.field.starts_with("disk_pools");
    Ok(view.events(&query)?.into_iter().rfind(|event| event.changes.iter().any(is_move)).map(|event| event.actor))
}

async fn downloads(app: &App) -> Result<Vec<Task>, Failure> {
    let owned = app.clone();
    Ok(app
        .consensus
        .read(move |view| view.claims()?.into_iter().map(|claim| download(&owned, view, claim)).collect())
        .await?)
}

fn download(app: &App, view: &View<'_>, claim: Claim) -> Result<Task, ReadError> {
    let progress = progress(app, &claim);
    Ok(Task {
        id: claim.id,
        kind: DOWNLOAD.to_owned(),
        object: format!("template/{}", claim.job.template),
        detail: claim.job.file.url,
        node: view.node(claim.node)?.map_or_else(|| claim.node.to_string(), |node| node.name.to_string()),
        started_at: claim.since.into(),
        started_by: claim.by.map(|actor| actor_text(view, actor)).transpose()?,
        done: progress.map(|progress| progress.done),
        total: progress.and_then(|progress| progress.total),
    })
}
