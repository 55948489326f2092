//! `/nodes/{name}/doctor`: the self-check of a node. Any node accepts the request and forwards it to the node in
//! question.

use crate::{
    app::App,
    auth::roles::Viewer,
    caller::Caller,
    ops::{backup, misplaced, retention, upstream::refresh},
    problem::Failure,
    request::{extract::Path, forward::at_node, lookup::look_up},
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method};
use std::time::Duration;
use waifud_api::{
    doctor::{Check, Finding, NodeReport},
    paths,
    problem::Problem,
};
use waifud_model::{name::NodeName, token::Role};

/// How long the other node may take. It checks libvirt, Redis and name resolution in parallel, for at most two
/// seconds.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Fewer failures of periodic work in a row are normal, for example during an election.
const WARN_AT_FAILURES: u32 = 3;

/// Run a node's self-check and show its findings.
#[utoipa::path(get, path = "/api/v1/nodes/{name}/doctor", tag = "nodes", params(("name" = String, Path)),
    responses((status = 200, body = NodeReport),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn report(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let record = look_up(&app, move |view| view::find_node(view, &name)).await?.map_err(Failure::Missing)?;
    if record.id == app.node {
        let (mut findings, of_backups, of_retention, of_placement) = tokio::join!(
            app.doctor.examine(),
            backup::findings::collect(&app, &caller.scope),
            retention::findings(&app, &caller),
            misplaced::findings(&app, &record, &caller.scope)
        );
        findings.extend(periodic_work(&app));
        findings.retain(|finding| may_see(&caller, finding));
        findings.extend(refresh::findings(&app).await);
        findings.extend(of_backups.into_iter().chain(of_retention).chain(of_placement));
        let version = app.version.to_owned();
        return Ok(
            Json(NodeReport { node: record.name, at: app.clock.now().into(), version, findings }).into_response()
        );
    }
    let path = paths::node(paths::NODE_DOCTOR, &record.name);
    at_node(&app, &caller, &record, Method::GET, path, &headers, TIMEOUT).await
}

fn periodic_work(app: &App) -> impl Iterator<Item = Finding> {
    let all = app.periodic.last_rounds();
    let mut found = Vec::new();
    for (name, last) in &all {
        let Some(error) = &last.error else { continue };
        found.push(if last.failures < WARN_AT_FAILURES {
            Finding::well(Check::Other, format!("{name} failed, and is tried again: {error}"))
        } else {
            let seen = format!("{name} failed {} times in a row: {error}", last.failures);
            Finding::warning(Check::Other, seen, "this work is not done", "remove the cause; the node tries again")
        });
    }
    if found.is_empty() && !all.is_empty() {
        found.push(Finding::well(Check::Other, "every kind succeeded in its last round"));
    }
    found.into_iter().map(|finding| finding.about("periodic work"))
}

/// Only administrators may list the domains of other programs. A scope gets only the checks that never name a VM.
fn may_see(caller: &Caller, finding: &Finding) -> bool {
    if !caller.scope.is_whole() {
        return !matches!(finding.check, Check::Other | Check::Dns);
    }
    caller.role == Role::Admin || finding.topic.as_deref() != Some("domains")
}
