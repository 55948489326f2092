//! Cordons, labels and removes nodes.

use super::template_spread;
use crate::{
    app::App,
    problem::Failure,
    request::{
        conditional::{IfRevision, Revision},
        lookup::look_up,
    },
    view,
};
use std::time::Duration;
use waifud_api::{migration::EvacuateQuery, node as wire};
use waifud_consensus::RemovalError;
use waifud_control::{
    error::ControlError,
    moves::RATE_MIN,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::{Command, Reply},
    ids::NodeId,
    migration::{Evacuation, MigrationCommand},
    name::NodeName,
    scope::Scope,
    size::ByteSize,
};

/// How long another node may take to replace a voter. With fast disks it takes some tens of milliseconds. A client
/// waits ten seconds for the whole removal.
const HAND_OVER: Duration = Duration::from_secs(6);

/// How long a dry run may wait for a leader.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn cordon(
    app: &App,
    author: &Author,
    name: NodeName,
    cordoned: bool,
    expect: IfRevision,
) -> Result<Done<(wire::Node, Revision)>, Failure> {
    change(app, author, name, expect, |node| Command::SetCordon { node, cordoned }).await
}

/// More moves at once would only share the same link.
const PARALLEL_MAX: u32 = 8;

/// The evacuation that these options ask of a node.
pub(crate) async fn evacuation(app: &App, of: &NodeName, options: EvacuateQuery) -> Result<Evacuation, Failure> {
    let EvacuateQuery { restart, at_shutdown, only_automatic, to, rate, leave_stopped, parallel } = options;
    let refuse = |field, why: String| Err(ControlError::Field { field, why }.into());
    let rate = rate.map(ByteSize::bytes);
    if rate.is_some_and(|rate| rate < RATE_MIN) {
        return refuse("rate", format!("at least {RATE_MIN} per second are needed"));
    }
    if parallel.is_some_and(|count| !(1..=PARALLEL_MAX).contains(&count)) {
        return refuse("parallel", format!("from 1 to {PARALLEL_MAX} VMs can move at once"));
    }
    let to = match to {
        Some(to) if to == *of => return refuse("to", format!("{to} is the node that is emptied")),
        Some(to) => {
            Some(look_up(app, move |view| view::find_node(view, &to)).await?.map_err(ControlError::Missing)?.id)
        }
        None => None,
    };
    Ok(Evacuation { restart, at_shutdown, only_automatic, to, rate, leaves_stopped: leave_stopped, parallel })
}

/// Begins the evacuation of a node, or without one restores the node.
pub(crate) async fn evacuate(
    app: &App,
    author: &Author,
    name: NodeName,
    evacuation: Option<Evacuation>,
    expect: IfRevision,
) -> Result<Done<(wire::Node, Revision)>, Failure> {
    let command =
        |node| evacuation.map_or(MigrationCommand::Restore(node), |wanted| MigrationCommand::Evacuate(node, wanted));
    change(app, author, name, expect, |node| Command::Migration(command(node))).await
}

pub(crate) async fn update(
    app: &App,
    author: &Author,
    name: NodeName,
    update: wire::NodeUpdate,
    expect: IfRevision,
) -> Result<Done<(wire::Node, Revision)>, Failure> {
    let wire::NodeUpdate { labels } = update;
    change(app, author, name, expect, |node| Command::SetNodeLabels { node, labels }).await
}

pub(crate) async fn change(
    app: &App,
    author: &Author,
    name: NodeName,
    expect: IfRevision,
    command: impl FnOnce(NodeId) -> Command,
) -> Result<Done<(wire::Node, Revision)>, Failure> {
    let committed = match id(app, name.clone(), expect).await {
        Ok(node) => author.propose(&app.consensus, command(node)).await?,
        Err(failure) => author.replay_or(&app.consensus, failure).await?,
    };
    let done = propose::expect(committed, |reply| matches!(reply, Reply::Node(_)).then_some(()))?;
    let shown = view::node(app, name).await?;
    Ok(done.map(|()| shown))
}

/// Removes a node from the cluster permanently. Its certificate is no longer accepted after that. Its vote is replaced
/// first, so that the remaining nodes can still agree on changes.
pub(crate) async fn remove(
    app: &App,
    author: &Author,
    name: NodeName,
    force: bool,
    expect: IfRevision,
) -> Result<Done<()>, Failure> {
    let committed = match id(app, name.clone(), expect).await {
        Ok(node) => {
            // If the cluster would reject the removal, no votes are changed.
            if app.consensus.read(move |view| view.try_remove_node(node, force)).await?.is_ok() {
                template_spread::before_removal(app, node, &name, force).await?;
                let handed_over = app.consensus.prepare_removal(node, HAND_OVER).await;
                needed(app, name, handed_over).await?;
            }
            author.propose(&app.consensus, Command::RemoveNode { node, force }).await?
        }
        Err(failure) => author.replay_or(&app.consensus, failure).await?,
    };
    Ok(Done { index: committed.index, replayed: committed.replayed, value: () })
}

pub(crate) async fn preview_remove(app: &App, name: NodeName, force: bool, expect: IfRevision) -> Result<(), Failure> {
    let node = id(app, name.clone(), expect).await?;
    if let Err(reject) = app.consensus.read(move |view| view.try_remove_node(node, force)).await? {
        // Only callers without a scope reach this.
        return Err(propose::rejected(&app.consensus, &Scope::default(), reject).await.into());
    }
    template_spread::preview(app, node, &name, force).await?;
    needed(app, name, app.consensus.check_removal(node, CHECK_TIMEOUT).await).await
}

/// Adds the names of the silent nodes that prevent the removal.
async fn needed(app: &App, node: NodeName, removal: Result<(), RemovalError>) -> Result<(), Failure> {
    let Err(error) = removal else { return Ok(()) };
    let silent = match &error {
        RemovalError::Blocked { silent } => {
            let nodes = app.consensus.read(|view| view.nodes()).await?;
            nodes.into_iter().filter(|node| silent.contains(&node.id)).map(|node| node.name).collect()
        }
        _ => Vec::new(),
    };
    Err(Failure::Removal { node, silent, error })
}

/// Finds the node, and checks that it has not changed since the client read it.
async fn id(app: &App, name: NodeName, expect: IfRevision) -> Result<NodeId, Failure> {
    expect.settle(&app.consensus).await?;
    let node = look_up(app, move |view| view::find_node(view, &name)).await?.map_err(ControlError::Missing)?;
    expect.check(&view::node_revision(&node)?)?;
    Ok(node.id)
}
