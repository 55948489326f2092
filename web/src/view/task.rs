//! The running tasks: claims from the state, with the progress that their nodes report.

use crate::{app::App, problem::Failure};
use waifud_api::task::Task;
use waifud_model::template::{Claim, Progress};

/// The progress that a live holder reports.
pub(crate) fn progress(app: &App, claim: &Claim) -> Option<Progress> {
    app.downloads.reported(claim.node, claim.id).filter(|_| app.observed().takes_part(claim.node))
}

pub(crate) async fn list(app: &App) -> Result<Vec<Task>, Failure> {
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
