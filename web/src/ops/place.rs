//! Checks the node that placement has chosen, and converts that decision for the API.

use crate::{
    app::{
        App,
        shared_answers::{self, Question},
    },
    caller::Caller,
};
use axum::body::Body;
use http::Request;
use std::time::Duration;
use waifud_api::{problem::NodeEvidence, vm::Placement};
use waifud_control::placement::judge;
use waifud_model::{
    command::Actor,
    ids::NodeId,
    placement::{Candidate, Decision, NodeRejection, PlacementError},
    scope::Scope,
    token::Role,
    vm::VmSpec,
};

/// How long the chosen node may take to answer. Gossip takes a few seconds to notice that a node is off.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// Chooses a node that answers, and could start the guest. One that has just been switched off may still count as alive.
pub(crate) async fn on_answering_node(
    app: &App,
    spec: &VmSpec,
    candidates: &mut [Candidate],
    place: impl Fn(&[Candidate]) -> Result<Decision, PlacementError>,
) -> Result<Decision, PlacementError> {
    loop {
        let mut decision = place(candidates)?;
        if decision.node == app.node || is_up(app, decision.node).await {
            if judge::confirm(app, spec, &mut decision, candidates).await {
                return Ok(decision);
            }
            continue;
        }
        tracing::info!(node = %decision.name, "the node that was chosen for a VM does not answer");
        let silent = candidates.iter_mut().filter(|candidate| candidate.id == decision.node);
        silent.for_each(|candidate| candidate.alive = false);
    }
}

async fn is_up(app: &App, node: NodeId) -> bool {
    let ask = || app.placing.answers(node, answers(app, node));
    match shared_answers::once(Question::IsUp(node), ask).await {
        Some(is_up) => is_up,
        None => ask().await,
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
        tie: decision.is_tie,
        node: decision.name.clone(),
        reason: [std::slice::from_ref(&decision.reason), &decision.notes].concat().join("; "),
        rejected: decision.rejected.iter().filter(|(_, why)| *why != NodeRejection::NotAsked).map(evidence).collect(),
    }
}
