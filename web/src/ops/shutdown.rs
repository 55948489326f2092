//! Passes the request to shut down, or to stay on, to each node that answers. It needs no quorum.

use super::reboot::propose;
use crate::{app::App, caller::Caller, problem::Failure, request::forward::send_to, view::power};
use axum::body::Body;
use http::{HeaderMap, Method, Request};
use std::{collections::BTreeSet, time::Duration};
use waifud_api::{
    paths,
    power::{Shutdown, ShutdownQuery},
    problem::NodeEvidence,
};
use waifud_control::{error::ControlError, power::shutdown, propose::Author};
use waifud_model::{ids::NodeId, node::Node, reboot::RebootCommand};

/// The header that tells a node which nodes go off with it.
const NODES: &str = "waifu-shutdown-nodes";
const ANSWERS_WITHIN: Duration = Duration::from_secs(4);

fn within(query: &ShutdownQuery) -> Result<Duration, Failure> {
    match query.within.unwrap_or(300) {
        seconds @ 10..=3600 => Ok(Duration::from_secs(seconds.into())),
        _ => Err(ControlError::Field { field: "within", why: "from 10 s to an hour are possible".to_owned() }.into()),
    }
}

pub(crate) async fn begin(
    app: &App,
    caller: &Caller,
    author: &Author,
    query: &ShutdownQuery,
) -> Result<Shutdown, Failure> {
    let within = within(query)?;
    let (all, mut nodes, mut result) =
        (app.consensus.read(|view| view.nodes()).await?, Vec::new(), Shutdown::default());
    if all.is_empty() {
        return Err(ControlError::NotInitialised.into());
    }
    for (host, node) in power::of_hosts(app, caller, &all).await.into_iter().zip(all) {
        let reason = match host {
            Some(host) if host.may_power_off => {
                nodes.push(node);
                continue;
            }
            Some(_) => "its configuration forbids a shutdown",
            None => "it does not answer",
        };
        result.left_out.push(NodeEvidence { node: node.name, reason: reason.to_owned() });
    }
    if query.dry_run || nodes.is_empty() {
        return Ok(Shutdown { nodes: nodes.into_iter().map(|node| node.name).collect(), ..result });
    }
    let recorded = tokio::time::timeout(ANSWERS_WITHIN / 2, propose(app, author, RebootCommand::ShutDown, ())).await;
    if !matches!(recorded, Ok(Ok(_))) {
        tracing::warn!(actor = ?author.actor, "the cluster shuts down without a record of that, because it has no quorum");
    }
    let path = paths::queried(paths::CLUSTER_SHUTDOWN, query);
    let result = pass_on(app, caller, &nodes, (Method::POST, &path), result).await;
    // A host without guests goes off at once, and must not take the request with it.
    if nodes.iter().any(|node| node.id == app.node) {
        shutdown::begin(app, nodes.iter().map(|node| node.id).collect(), within).await;
    }
    Ok(result)
}

/// The part of one node, which another one has asked.
pub(crate) async fn begin_here(app: &App, headers: &HeaderMap, query: &ShutdownQuery) -> Result<Shutdown, Failure> {
    let named = headers.get(NODES).and_then(|value| value.to_str().ok()).unwrap_or_default().split(',');
    let nodes: BTreeSet<NodeId> = named.filter_map(|id| id.parse().ok()).collect();
    if nodes.contains(&app.node) && !query.dry_run {
        shutdown::begin(app, nodes, within(query)?).await;
    }
    Ok(Shutdown::default())
}

pub(crate) async fn cancel(app: &App, caller: &Caller, is_forwarded: bool) -> Result<Shutdown, Failure> {
    shutdown::end(app, None).await;
    let nodes = if is_forwarded { Vec::new() } else { app.consensus.read(|view| view.nodes()).await? };
    Ok(pass_on(app, caller, &nodes, (Method::DELETE, paths::CLUSTER_SHUTDOWN), Shutdown::default()).await)
}

/// Sends a request to those of `nodes` that are not this one, and adds them all to the result.
async fn pass_on(
    app: &App,
    caller: &Caller,
    nodes: &[Node],
    (method, path): (Method, &str),
    mut result: Shutdown,
) -> Shutdown {
    let ids = Vec::from_iter(nodes.iter().map(|node| node.id.to_string())).join(",");
    let ask = async |node: &Node| {
        let request = Request::builder().method(&method).uri(path).header(NODES, &ids).body(Body::empty());
        let Some(request) = request.ok().filter(|_| node.id != app.node) else { return node.id == app.node };
        let answer = send_to(app, caller, node, request, &HeaderMap::new(), ANSWERS_WITHIN).await;
        answer.is_ok_and(|answer| answer.status().is_success())
    };
    for (node, has_it) in nodes.iter().zip(futures::future::join_all(nodes.iter().map(ask)).await) {
        let node = node.name.clone();
        match has_it {
            true => result.nodes.push(node),
            false => result.left_out.push(NodeEvidence { node, reason: "it does not answer".to_owned() }),
        }
    }
    result
}
