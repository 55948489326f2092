//! `/nodes/{name}/doctor`: the self-check of a node. Any node accepts the request and forwards it to the node in
//! question.

use crate::{
    app::App,
    auth::roles::{Admin, Viewer},
    caller::Caller,
    ops::{backup, closed_forwards, owner::OwnerRequest, retention, sso},
    problem::Failure,
    request::{
        extract::{Pair, Path},
        forward::at_node,
        idempotency::Keyed,
        lookup::look_up,
    },
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method, StatusCode};
use std::{str::FromStr, time::Duration};
use waifud_api::{
    doctor::{Check, Finding, NodeReport, Verdict},
    paths,
    problem::{Problem, ProblemCode},
};
use waifud_control::{error::ControlError, placement::misplaced, ports::AcknowledgedWarning, templates::refresh};
use waifud_model::{name::NodeName, node::Node, token::Role};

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
    let record = look_up(&app, move |view| view::find_node(view, &name)).await?.map_err(ControlError::Missing)?;
    if record.id == app.node {
        let findings = examine(&app, &caller, &record).await?;
        let version = app.version.to_owned();
        return Ok(
            Json(NodeReport { node: record.name, at: app.clock.now().into(), version, findings }).into_response()
        );
    }
    let path = paths::node(paths::NODE_DOCTOR, &record.name);
    at_node(&app, &caller, &record, Method::GET, path, &headers, TIMEOUT).await
}

/// Acknowledge the present warnings of one check of a node. A warning counts again when it changes. This needs no quorum.
#[utoipa::path(put, path = "/api/v1/nodes/{name}/acknowledged/{check}", tag = "nodes", operation_id = "acknowledge_check",
    params(("name" = String, Path), ("check" = String, Path)), responses((status = 204)))]
pub(super) async fn acknowledge(
    Admin(caller): Admin,
    request: OwnerRequest,
    Pair((name, check)): Pair<NodeName, CheckName>,
    _: Keyed,
) -> Result<Response, Failure> {
    let who = caller.clone();
    let work = async move |app: App| {
        let me = app.node;
        let record = app.consensus.read(move |view| view.node(me)).await?.ok_or(ControlError::Removed)?;
        let mut found = examine(&app, &who, &record).await?;
        found.retain(|finding| finding.verdict == Verdict::Warning && finding.name() == check.0);
        if found.is_empty() {
            return Err(ControlError::Field { field: "check", why: format!("{} has no such warning", app.name) }.into());
        }
        replace(&app, &check.0, found).await
    };
    request.answer_on(&caller, Some(name), work).await
}

/// Let the acknowledged warnings of one check of a node count again.
#[utoipa::path(delete, path = "/api/v1/nodes/{name}/acknowledged/{check}", tag = "nodes", operation_id = "unacknowledge_check",
    params(("name" = String, Path), ("check" = String, Path)), responses((status = 204)))]
pub(super) async fn unacknowledge(
    Admin(caller): Admin,
    request: OwnerRequest,
    Pair((name, check)): Pair<NodeName, CheckName>,
    _: Keyed,
) -> Result<Response, Failure> {
    request.answer_on(&caller, Some(name), async move |app| replace(&app, &check.0, Vec::new()).await).await
}

/// The name of one check. Any other is allowed too, because a newer node may have it.
pub(super) struct CheckName(String);

impl FromStr for CheckName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.contains(',') { Err("check: must name one check") } else { Ok(Self(text.to_owned())) }
    }
}

/// Makes these findings the acknowledged ones of a check.
async fn replace(app: &App, check: &str, findings: Vec<Finding>) -> Result<Response, Failure> {
    let mut all = acknowledged(app).await;
    all.retain(|other| other.check != check);
    all.extend(findings.iter().map(warning_of));
    app.doctor.acknowledge(all).await.map_err(|error| ControlError::Conflict {
        code: ProblemCode::Internal,
        detail: format!("{} could not store that: {error}", app.name),
        remedy: "waifuctl doctor".to_owned(),
    })?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn warning_of(finding: &Finding) -> AcknowledgedWarning {
    AcknowledgedWarning { check: finding.name(), seen: without_amounts(&finding.seen) }
}

/// Sizes and times differ in each examination. A warning with other ones is still the same warning.
fn without_amounts(text: &str) -> String {
    let is_unit = |word: &str| {
        let word = word.trim_end_matches([',', ';', ':', ')']);
        word.ends_with("iB") || ["B", "%", "ms", "s", "min", "h", "days"].contains(&word)
    };
    let mut words = Vec::new();
    for word in text.split(' ') {
        if !is_unit(word) || words.pop().is_none() {
            words.push(word);
        }
    }
    words.join(" ")
}

/// Without them, all warnings count.
async fn acknowledged(app: &App) -> Vec<AcknowledgedWarning> {
    let read = app.doctor.acknowledged().await;
    read.inspect_err(|error| tracing::warn!(%error, "could not read the acknowledged warnings")).unwrap_or_default()
}

async fn examine(app: &App, caller: &Caller, record: &Node) -> Result<Vec<Finding>, Failure> {
    let (mut findings, of_backups, of_retention, of_placement, of_sso) = tokio::join!(
        app.doctor.examine(),
        backup::findings::collect(app, &caller.scope),
        retention::findings(app, caller),
        misplaced::findings(app, record, &caller.scope),
        sso::finding(app)
    );
    findings.extend(of_sso.into_iter().chain(periodic_work(app)));
    findings.retain(|finding| may_see(caller, finding));
    findings.extend(refresh::findings(app).await);
    findings.extend(of_backups.into_iter().chain(of_retention).chain(of_placement));
    findings.extend(crate::ops::apps::watch::findings(app, &caller.scope).await?);
    findings.extend(closed_forwards::findings(app, &caller.scope).await?);
    let (acknowledged, observed) = (acknowledged(app).await, app.observed());
    let mut silent = app.consensus.read(|view| view.nodes()).await?;
    silent.retain(|node| node.id != app.node && observed.alive(node.id).is_none());
    for finding in findings.iter_mut().filter(|finding| finding.verdict >= Verdict::Warning) {
        finding.acknowledged = finding.verdict == Verdict::Warning && acknowledged.contains(&warning_of(finding));
        // Checks know nothing of each other. One that names a silent node has found a consequence of that.
        let words = || finding.seen.split(|c: char| !c.is_alphanumeric() && c != '-');
        finding.silent_node =
            silent.iter().map(|node| &node.name).find(|name| words().any(|word| word == name.as_str())).cloned();
    }
    Ok(findings)
}

fn periodic_work(app: &App) -> Vec<Finding> {
    let all = app.periodic.last_rounds();
    let mut found = Vec::new();
    for (name, last) in &all {
        let Some(error) = &last.error else { continue };
        found.push(if last.failures < WARN_AT_FAILURES {
            Finding::well(Check::PeriodicWork, format!("{name} failed, and is tried again: {error}"))
        } else {
            let seen = format!("{name} failed {} times in a row: {error}", last.failures);
            Finding::warning(
                Check::PeriodicWork,
                seen,
                "this work is not done",
                "remove the cause; the node tries again",
            )
        });
    }
    if found.is_empty() && !all.is_empty() {
        found.push(Finding::well(Check::PeriodicWork, "every kind succeeded in its last round"));
    }
    found
}

/// Only administrators may list the domains of other programs. A scope gets only the checks that never name a VM.
fn may_see(caller: &Caller, finding: &Finding) -> bool {
    if !caller.scope.is_whole() {
        return matches!(
            finding.check,
            Check::Clock
                | Check::Disk
                | Check::Libvirt
                | Check::Kvm
                | Check::Routes
                | Check::Certificates
                | Check::Redis
        );
    }
    caller.role == Role::Admin || finding.check != Check::Domains
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_amounts_may_change_in_an_acknowledged_warning() {
        let pool = |name, free| without_amounts(&format!("pool {name} has {free} free (9 %), for 2 VMs"));
        assert_eq!(pool("a", "1.2 GiB"), pool("a", "980 MiB"));
        assert_ne!(pool("a", "1.2 GiB"), pool("b", "1.2 GiB"));
    }
}
