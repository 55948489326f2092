//! Routes for monitoring: liveness, readiness and metrics.

use super::cluster_metrics;
use crate::{
    app::{App, exposition::Exposition, metrics},
    auth::roles::Viewer,
    problem::{self, Failure},
    request::extract::Query,
    view::{self, VmList},
};
use axum::{
    Extension,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode, header};
use std::sync::Arc;
use waifud_api::{metrics::MetricsQuery, problem::Problem};
use waifud_consensus::ProposeError;
use waifud_control::{error::ControlError, view::quorum_status};

/// How many log entries a ready node may be behind its leader. A busy cluster commits about this many between two
/// rounds of gossip.
const BEHIND: u64 = 1000;

/// Check that the process is up. This says nothing about whether it can accept changes.
#[utoipa::path(get, path = "/healthz", tag = "health", responses((status = 200, body = String)))]
pub(super) async fn healthz() -> &'static str {
    "ok\n"
}

/// Check that the node can accept changes.
///
/// It can if its copy of the state works and has caught up, a majority of the voters is reachable, and there is a
/// leader. Otherwise the answer is 503, for load balancers: the problem describes the most urgent reason, and `errors`
/// lists all of them under the names `state`, `cluster`, `quorum`, `leader` and `caught_up`. Problems of the node's
/// guests do not matter here, because any node answers for all guests.
#[utoipa::path(get, path = "/readyz", tag = "health",
    responses((status = 200, body = String), (status = 503, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn readyz(State(app): State<App>) -> Response {
    let missing = missing(&app).await;
    let Some((_, first)) = missing.first() else { return "ready\n".into_response() };
    let mut problem = Problem { status: StatusCode::SERVICE_UNAVAILABLE.as_u16(), ..first.problem() };
    for (check, failure) in &missing {
        problem = problem.with_field(*check, failure.problem().detail);
    }
    // Not logged: a probe every second would fill the log with what the node logs elsewhere.
    problem::respond(problem)
}

/// The reasons why the node cannot accept changes, the most urgent first.
async fn missing(app: &App) -> Vec<(&'static str, Failure)> {
    let status = app.consensus.status().borrow().clone();
    let mut missing = Vec::new();
    if let Some(why) = &status.halted {
        missing.push(("state", ControlError::Propose(ProposeError::Halted(why.clone())).into()));
    }
    match app.consensus.read(|view| view.cluster()).await {
        Ok(Some(_)) => {}
        // The other checks make no sense for a node that is in no cluster.
        Ok(None) => return vec![("cluster", ControlError::NotInitialised.into())],
        Err(error) => missing.push(("state", error.into())),
    }
    let observed = app.observed();
    let quorum_status = quorum_status::of(&status, &observed, app.clock.now());
    let (alive, voters) = (quorum_status.alive, quorum_status.voters);
    if alive * 2 <= voters {
        missing.push(("quorum", ControlError::Propose(ProposeError::NoQuorum { alive, voters }).into()));
    }
    match status.leader.filter(|_| quorum_status.quorum) {
        None => missing.push(("leader", ControlError::Propose(ProposeError::NoLeaderYet).into())),
        // The leader's last reported index is a little old, so this check is never too strict.
        Some(leader) => {
            let wanted = observed.seen(leader).and_then(|leader| leader.applied).unwrap_or(0);
            if wanted > status.applied.saturating_add(BEHIND) {
                missing.push(("caught_up", Failure::Behind { wanted, applied: status.applied }));
            }
        }
    }
    missing
}

/// Show metrics in the OpenMetrics text format, or in Prometheus' text format 0.0.4 if `Accept` prefers `text/plain`.
///
/// Without parameters, those of this node. With `?cluster=true`, those of all nodes: each sample has the label `node`,
/// and `waifud_up` says which nodes answered. Series about the whole cluster then appear only once.
#[utoipa::path(get, path = "/metrics", tag = "health", params(MetricsQuery),
    responses((status = 200, content((String = "application/openmetrics-text"), (String = "text/plain")))))]
pub(super) async fn numbers(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Extension(list): Extension<Arc<VmList>>,
    Query(query): Query<MetricsQuery>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Failure> {
    let gauges = view::gauges(&app, &list, &caller.scope).await?;
    let mut text = metrics::render(&app.metrics, &gauges)
        .map_err(|_| ControlError::Internal("the metrics could not be written"))?;
    if query.cluster {
        let nodes = app.consensus.read(|view| view.nodes()).await?;
        let members: Vec<_> = nodes.into_iter().map(|node| (node.id, node.name)).collect();
        text = cluster_metrics::gather(&app, &caller, &members, text).await;
    }
    let format = Exposition::wanted(&headers);
    Ok(([(header::CONTENT_TYPE, format.content_type()), (header::VARY, "accept")], format.write(text)))
}
