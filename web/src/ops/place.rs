//! Checks the node that placement has chosen, and converts that decision for the API.

use crate::{app::App, caller::Caller, problem::Failure};
use axum::body::Body;
use http::Request;
use std::time::Duration;
use waifud_api::{problem::NodeEvidence, vm::Placement};
use waifud_model::{
    command::Actor,
    ids::NodeId,
    level,
    name::PoolName,
    node::Node,
    placement::{Candidate, Decision, NodeRejection, PlacementError},
    scope::Scope,
    token::Role,
    vm::Vm,
};

/// How long the chosen node may take to answer. Gossip takes a few seconds to notice that a node is off.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The obstacle and its remedy if a node has the directory of a VM's disks as a pool too, and does not know that. It would
/// take the VM's files for its own copies.
pub(super) async fn unaware_sharer(app: &App, vm: &Vm, other: NodeId) -> Result<Option<(String, String)>, Failure> {
    let is_shared = |node, pool: &PoolName| app.observer.pools(node).get(pool).is_some_and(|reading| reading.is_shared);
    let shared: Vec<_> = vm.spec.disks().map(|(pool, _)| pool).filter(|pool| is_shared(vm.node, pool)).collect();
    if shared.is_empty() || app.consensus.applied().borrow().level >= level::FOURTH {
        return Ok(None);
    }
    let owner = vm.node;
    let nodes = app.consensus.read(move |view| Ok(view.node(owner)?.zip(view.node(other)?))).await?;
    let Some((owner, Node { name, pools, .. })) = nodes else { return Ok(None) };
    let ids: Vec<_> = shared.iter().filter_map(|pool| Some(&owner.pools.get(*pool)?.id)).collect();
    let is_unaware = pools.iter().any(|(pool, record)| ids.contains(&&record.id) && !is_shared(other, pool));
    Ok(is_unaware.then(|| {
        let why =
            format!("{name} shares the directory with the disks of {}, and its waifud could delete them", vm.name);
        (why, format!("upgrade {name} first"))
    }))
}

/// Chooses a node that answers. One that has just been switched off may still count as alive.
pub(crate) async fn on_answering_node(
    app: &App,
    candidates: &mut [Candidate],
    place: impl Fn(&[Candidate]) -> Result<Decision, PlacementError>,
) -> Result<Decision, PlacementError> {
    loop {
        let decision = place(candidates)?;
        if decision.node == app.node || app.placing.answers(decision.node, answers(app, decision.node)).await {
            return Ok(decision);
        }
        tracing::info!(node = %decision.name, "the node that was chosen for a VM does not answer");
        let silent = candidates.iter_mut().filter(|candidate| candidate.id == decision.node);
        silent.for_each(|candidate| candidate.alive = false);
    }
}

pub(super) async fn answers(app: &App, node: NodeId) -> bool {
    let caller = Caller { actor: Actor::Node(app.node), role: Role::Viewer, scope: Scope::default() };
    let Ok(request) = Request::get("/healthz").body(Body::empty()) else { return false };
    matches!(tokio::time::timeout(ANSWERS_WITHIN, app.forward(node, &caller, request)).await, Ok(Ok(_)))
}

pub(crate) fn wire(decision: &Decision) -> Placement {
    let evidence =
        |(node, why): &(_, NodeRejection)| NodeEvidence { node: Clone::clone(node), reason: why.to_string() };
    Placement {
        node: decision.name.clone(),
        reason: decision.reason.clone(),
        rejected: decision.rejected.iter().filter(|(_, why)| *why != NodeRejection::NotAsked).map(evidence).collect(),
    }
}
