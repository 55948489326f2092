//! Before a node is removed from the cluster, copies the templates that no other node has to this node.
//!
//! Copying continues in the background after a request has ended, so that a repeated request finds more of it done.
//! The templates of a node that is off cannot be copied. They are listed, and only lost if the caller accepts that.

use crate::{
    app::App,
    problem::{Failure, template_spread::SpreadError},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_control::ports::Copying;
use waifud_model::{digest::Blake3, ids::NodeId, name::NodeName, size::ByteSize, template::TemplateVersion};

/// How long a request waits for the copies. Clients wait 10 s for the whole removal.
const WITHIN: Duration = Duration::from_secs(3);
/// How long after a node's start the others know which images it has.
const LISTED: Duration = Duration::from_secs(4);
const GLANCE: Duration = Duration::from_millis(100);

/// Copies the templates that only `leaving` has. With `force`, templates that cannot be copied are lost.
pub(crate) async fn before_removal(app: &App, leaving: NodeId, name: &NodeName, force: bool) -> Result<(), Failure> {
    wait_for_its_list(app, leaving).await;
    let only_there = only_on(app, leaving).await?;
    if only_there.is_empty() {
        return Ok(());
    }
    let accept = |loss: SpreadError| {
        if force {
            tracing::warn!(%loss, "templates are lost with a node, because its removal was forced");
            Ok(())
        } else {
            Err(Failure::TemplateSpread(loss))
        }
    };
    match out_of_reach(app, leaving, name, &only_there) {
        // Other nodes can still copy the templates, so `force` does not apply.
        Some(loss @ SpreadError::Itself { .. }) => return Err(Failure::TemplateSpread(loss)),
        Some(loss) => return accept(loss),
        None => {}
    }
    let until = Instant::now() + WITHIN;
    let mut given_up = BTreeSet::new();
    loop {
        let total = only_there.iter().map(|version| version.size).fold(ByteSize::ZERO, |sum, size| sum + size);
        let (mut done, mut all_here) = (ByteSize::ZERO, true);
        for version in only_there.iter().filter(|version| !given_up.contains(&version.image())).collect::<Vec<_>>() {
            match app.images.copy_here(version).await {
                Copying::Done => done = done + version.size,
                Copying::Running(fetched) => {
                    done = done + fetched;
                    all_here = false;
                }
                Copying::Failed(why) => {
                    let (node, here) = (name.clone(), app.name.clone());
                    accept(SpreadError::Failed { node, here, template: selector(version), why })?;
                    given_up.insert(version.image());
                }
            }
        }
        if all_here {
            return Ok(());
        }
        if Instant::now() >= until {
            let (node, templates) = (name.clone(), names(&only_there));
            return Err(Failure::TemplateSpread(SpreadError::Copying { node, templates, done, total }));
        }
        sleep(GLANCE).await;
    }
}

/// A node that has just started has not announced its images yet.
async fn wait_for_its_list(app: &App, leaving: NodeId) {
    let started = app.observed().alive(leaving).map(|seen| seen.since);
    if let Some(left) = started.and_then(|started| LISTED.checked_sub(app.clock.now().since(started))) {
        sleep(left).await;
    }
}

/// Checks whether [`before_removal`] would refuse permanently. Copies nothing.
pub(crate) async fn preview(app: &App, leaving: NodeId, name: &NodeName, force: bool) -> Result<(), Failure> {
    let only_there = only_on(app, leaving).await?;
    match out_of_reach(app, leaving, name, &only_there) {
        Some(loss) if (!force || matches!(loss, SpreadError::Itself { .. })) && !only_there.is_empty() => {
            Err(Failure::TemplateSpread(loss))
        }
        _ => Ok(()),
    }
}

/// The reason why nothing can be copied from a node, if there is one.
fn out_of_reach(app: &App, leaving: NodeId, name: &NodeName, only_there: &[TemplateVersion]) -> Option<SpreadError> {
    let (node, templates) = (name.clone(), names(only_there));
    if leaving == app.node {
        Some(SpreadError::Itself { node, templates })
    } else if app.observed().alive(leaving).is_none() {
        Some(SpreadError::Silent { node, templates })
    } else {
        None
    }
}

/// The template versions that only `leaving` has. The images of silent members count only if `leaving` is silent too:
/// then none of them can be reached, and the removal loses nothing more.
async fn only_on(app: &App, leaving: NodeId) -> Result<Vec<TemplateVersion>, Failure> {
    let (templates, nodes) = app.consensus.read(|view| Ok((view.templates()?, view.nodes()?))).await?;
    let observed = app.observed();
    let there = observed.seen(leaving);
    let is_silent = there.is_none_or(|there| !there.alive);
    let others = nodes.iter().filter(|node| node.id != leaving).filter_map(|node| observed.seen(node.id));
    let safe: BTreeSet<_> =
        others.filter(|other| other.alive || is_silent).flat_map(|other| other.images.iter().copied()).collect();
    // The images of a node are unknown if it was not heard since this node started.
    let may_be_there = |version: &Blake3| there.is_none_or(|there| there.images.contains(version));
    let is_stranded = |version: &TemplateVersion| may_be_there(&version.image()) && !safe.contains(&version.image());
    Ok(templates.into_iter().filter(is_stranded).collect())
}

fn selector(version: &TemplateVersion) -> String {
    format!("{}@{}", version.template, version.version.short())
}

fn names(versions: &[TemplateVersion]) -> String {
    versions.iter().map(selector).collect::<Vec<_>>().join(", ")
}
