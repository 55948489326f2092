//! The disks of all nodes. Each node knows only its own disks, so the others are asked. A silent node does not delay
//! the answer.

use crate::{app::App, caller::Caller, problem::Failure, request::forward::list_of};
use futures::future::join_all;
use waifud_api::{
    disk::{HostDisk, HostDisks},
    paths,
};
use waifud_model::node::Node;

pub(crate) async fn own(app: &App) -> Result<Vec<HostDisk>, Failure> {
    app.disks.list().await.map_err(Failure::Disks)
}

/// The disks of all nodes, or with `here` only of this one. A scope has only those of its deleted VMs.
pub(crate) async fn for_caller(app: &App, caller: &Caller, here: bool) -> Result<HostDisks, Failure> {
    let mut found =
        if here { HostDisks { disks: own(app).await?, silent: Vec::new() } } else { all(app, caller).await? };
    if !caller.scope.is_whole() {
        found.disks.retain(|disk| disk.standing == HostDisk::DELETED && caller.scope.has(&disk.labels));
    }
    Ok(found)
}

/// The disks of all nodes, ordered by node and file name.
async fn all(app: &App, caller: &Caller) -> Result<HostDisks, Failure> {
    let nodes = app.consensus.read(|view| view.hosts()).await?;

    let answers = join_all(nodes.iter().map(|node| of_node(app, caller, node))).await;
    let mut found = HostDisks::default();
    for (node, answer) in nodes.into_iter().zip(answers) {
        match answer {
            Some(disks) => found.disks.extend(disks),
            None => found.silent.push(node.name),
        }
    }
    found.disks.sort_by(|a, b| (&a.node, &a.file).cmp(&(&b.node, &b.file)));
    Ok(found)
}

async fn of_node(app: &App, caller: &Caller, node: &Node) -> Option<Vec<HostDisk>> {
    if node.id == app.node {
        return own(app).await.ok();
    }
    Some(list_of::<HostDisks>(app, caller, node.id, paths::DISKS).await?.disks)
}
