//! The running tasks: downloads from their claims in the state, and the jobs of VMs from their nodes.

use crate::{app::App, caller::Caller, owner::list_of, problem::Failure};
use futures::future::join_all;
use waifud_api::{paths, task::Task};
use waifud_model::template::{Claim, Progress};

/// How the object of a job of a VM begins.
pub(crate) const OF_VM: &str = "vm/";

/// The progress that a live holder reports.
pub(crate) fn progress(app: &App, claim: &Claim) -> Option<Progress> {
    app.downloads.reported(claim.node, claim.id).filter(|_| app.observed().takes_part(claim.node))
}

/// The tasks that the caller may see. With `here`, only the jobs of this node's VMs.
pub(crate) async fn list(app: &App, caller: &Caller, here: bool) -> Result<Vec<Task>, Failure> {
    let mut tasks = Vec::new();
    for task in app.storage.tasks() {
        let vm = app.consensus.read(move |view| view.vm(task.vm)).await?.filter(|vm| caller.scope.has(&vm.spec.labels));
        tasks.extend(vm.map(|vm| Task {
            object: format!("{OF_VM}{}", vm.name),
            node: app.name.to_string(),
            ..task.shown
        }));
    }
    if !here {
        let owners = app
            .consensus
            .read(|view| view.reserved_by_node())
            .await?
            .into_iter()
            .filter(|(node, has)| *node != app.node && has.vms > 0);
        let answers = join_all(owners.map(|(node, _)| list_of::<Vec<Task>>(app, caller, node, paths::TASKS))).await;
        tasks.extend(answers.into_iter().flatten().flatten().chain(downloads(app).await?));
        tasks.sort_by_key(|task| task.started_at);
    }
    Ok(tasks)
}

async fn downloads(app: &App) -> Result<Vec<Task>, Failure> {
    let (claims, nodes) = app.consensus.read(|view| Ok((view.claims()?, view.nodes()?))).await?;
    let show = |claim: Claim| {
        let progress = progress(app, &claim);
        let node = nodes.iter().find(|node| node.id == claim.node);
        Task {
            id: claim.id,
            kind: "download".to_owned(),
            object: format!("template/{}", claim.job.template),
            detail: claim.job.file.url,
            node: node.map_or_else(|| claim.node.to_string(), |node| node.name.to_string()),
            started_at: claim.since.into(),
            done: progress.map(|progress| progress.done),
            total: progress.and_then(|progress| progress.total),
        }
    };
    Ok(claims.into_iter().map(show).collect())
}
