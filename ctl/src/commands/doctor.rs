//! `doctor`: checks for the ten most common problems on this machine, in the cluster, and on each node by the node itself.
//!
//! ```text
//!   this machine: does each endpoint answer? does its clock agree? ──┐
//!   the cluster: quorum, silent nodes, versions                    ──┼──> findings ──> table, advice, exit status
//!   each node: GET /nodes/{name}/doctor                            ──┘
//! ```
//!
//! The cluster and the nodes judge their own findings. This file only judges what can be seen from this machine alone.

use super::{attention, selection::listed};
use crate::{
    complete,
    context::Context,
    endpoint::Environment,
    exit::Failure,
    options::Global,
    output::{Select, now},
    progress::Phase,
    views::doctor::{DoctorRow, brief_page, folded, page},
};
use futures::{StreamExt as _, future::join_all, stream};
use std::collections::BTreeSet;
use waifud_api::{
    client::{Client, ClientError, Endpoint},
    cluster::ClusterStatus,
    doctor::{Check, Finding, NodeReport, Verdict},
    exit::Exit,
    filter::Filter,
};
use waifud_model::name::NodeName;

/// Difference to a node's clock from which this machine's clock is reported. Both are read within the time of one request.
const CLOCK_ODD_MS: u64 = 5_000;

/// Each node tests its way to all others. If all did so at once, they would reach each other's limits for handshakes.
const ASKED_AT_ONCE: usize = 10;

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl doctor
  waifuctl doctor -o wide
  waifuctl doctor --node n2
  waifuctl doctor --acknowledge kvm
  waifuctl doctor verdict=wrong -o json")]
pub(crate) struct Args {
    /// Only check this node
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
    /// Stop counting the present warnings of this check, until they change
    #[arg(long, value_name = "CHECK")]
    acknowledge: Option<String>,
    /// Count the acknowledged warnings of this check again
    #[arg(long, value_name = "CHECK", conflicts_with = "acknowledge")]
    unacknowledge: Option<String>,
    #[command(flatten)]
    select: Select,
}

pub(crate) async fn run(context: &Context, global: &Global, args: &Args) -> Result<(), Failure> {
    context.out.check::<DoctorRow>()?;
    let phase = context.progress.phase("checking");
    let examine = async {
        match &args.node {
            Some(name) => of_node(name, context.client.node_doctor(name).await.map(|answer| answer.value)),
            None => everything(context, global, &phase).await,
        }
    };
    let (rows, session) = tokio::join!(examine, context.client.session());
    let rows = rows?;
    drop(phase);
    if let Some(check) = args.acknowledge.as_ref().or(args.unacknowledge.as_ref()) {
        return acknowledge(context, &rows, check, args.acknowledge.is_some()).await;
    }
    let all = rows;
    let rows = args.select.keep(all.clone())?;
    let number = |rows: &[DoctorRow], verdict: Verdict| {
        rows.iter().filter(|row| row.verdict == verdict && !row.acknowledged && row.stands_alone(rows)).count()
    };
    let short = folded(&rows).filter(|_| rows.len() == all.len());
    // Without -o, only a terminal gets a page.
    context.out.page_or_rows(&rows, |style| match &short {
        Some(short) => page(short, style),
        None if global.output.is_none() && args.select.is_empty() => brief_page(&rows, style),
        None => page(&rows, style),
    })?;
    if !context.terminal.out && !context.out.has_format() {
        for row in rows.iter().filter(|row| !row.acknowledged && row.stands_alone(&rows)) {
            row.remedy.iter().for_each(|remedy| context.hint(&format!("{} {}: try: {remedy}", row.subject, row.check)));
        }
    }
    let problems = |count: usize| if count == 1 { "1 problem".to_owned() } else { format!("{count} problems") };
    let warnings = |count: usize| if count == 1 { "1 warning".to_owned() } else { format!("{count} warnings") };
    let summary = |rows: &[DoctorRow]| match (number(rows, Verdict::Wrong), number(rows, Verdict::Warning)) {
        (0, 0) => "no problems found".to_owned(),
        (0, odd) => format!("no problems found, {}", warnings(odd)),
        (wrong, 0) => format!("{} found", problems(wrong)),
        (wrong, odd) => format!("{} found, {}", problems(wrong), warnings(odd)),
    };
    // If the node does not answer, the findings say so.
    if session.is_ok_and(|session| !session.value.scope.is_empty()) {
        context.hint("this token has a scope, so the checks that could name other VMs are left out");
    }
    // The exit code is that of all findings, so the line must explain it.
    let (shown, whole) = (summary(&rows), summary(&all));
    context.hint(&if shown == whole { shown } else { format!("{shown}; without the filter: {whole}") });
    if number(&all, Verdict::Wrong) > 0 { Err(Failure::Reported(Exit::Failed)) } else { Ok(()) }
}

/// Changes it on every node that has such a warning.
async fn acknowledge(context: &Context, rows: &[DoctorRow], check: &str, is_known: bool) -> Result<(), Failure> {
    let warnings =
        rows.iter().filter(|row| row.check == check && row.verdict == Verdict::Warning && row.subject != "cluster");
    let nodes: BTreeSet<NodeName> = warnings.filter_map(|row| row.subject.parse().ok()).collect();
    if nodes.is_empty() {
        let message =
            format!("no node that answers has a warning of the check {check:?}; problems cannot be acknowledged");
        return Err(Failure::ended(Exit::NotFound, message, "waifuctl doctor verdict=warning"));
    }
    for node in nodes {
        context.client.acknowledge(&node, check, is_known).await?;
        context
            .progress
            .done(&format!("{check} on {node} {}", if is_known { "is acknowledged" } else { "counts again" }), "");
    }
    Ok(())
}

async fn everything(context: &Context, global: &Global, phase: &Phase) -> Result<Vec<DoctorRow>, Failure> {
    phase.doing("checking the endpoints");
    let mut rows = join_all(context.target.endpoints.iter().map(|endpoint| check_api(context, global, endpoint)))
        .await
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?;
    let cluster = match context.client.cluster().await {
        Ok(answer) => answer.value,
        // The findings for the endpoints already say why.
        Err(ClientError::Unreachable(_)) => return Ok(rows),
        Err(error) => return Err(error.into()),
    };
    rows.extend(of_cluster(&cluster));
    // A caller who may not list VMs still gets the other findings.
    let vms = context.client.vms(&Filter::default()).await.map(|answer| answer.value).unwrap_or_default();
    for row in rows.iter_mut().filter(|row| row.is_silent_node()) {
        let its = vms.iter().filter(|vm| Some(&vm.node) == row.silent_node.as_ref());
        let names: Vec<_> = its.map(|vm| vm.name.clone()).collect();
        row.means = (!names.is_empty()).then(|| format!("on it: {}", listed(&names)));
    }
    let mut problems = attention::rows(context, &vms).await;
    phase.doing("checking the nodes");
    let asked = cluster.members.iter().filter(|member| member.alive).map(async |member| {
        let (before, answer) = (now(), context.client.node_doctor(&member.name).await);
        (&member.name, before, answer.map(|answer| answer.value))
    });
    let mut compared = false;
    for (name, before, report) in stream::iter(asked).buffered(ASKED_AT_ONCE).collect::<Vec<_>>().await {
        // Comparing the clock with one node is enough.
        if let (Ok(report), false) = (&report, std::mem::replace(&mut compared, true)) {
            rows.push(own_clock(before.0.0, report.at.0.0, now().0.0, name));
        }
        match report {
            // A node that has joined with too old a version never gets its own record.
            Err(ClientError::Problem(problem)) if problem.exit() == Exit::NotFound => {
                let finding = Finding::unknown(Check::Node, "it does not find itself in the cluster's state");
                rows.push(DoctorRow::of(name.as_str(), finding));
            }
            report => rows.extend(of_node(name, report)?),
        }
        rows.extend(problems.extract_if(.., |row| row.subject == name.as_str()));
    }
    rows.extend(problems);
    Ok(rows)
}

async fn check_api(context: &Context, global: &Global, endpoint: &Endpoint) -> Result<DoctorRow, Failure> {
    let mut config = context.target.config(global, &Environment::read())?;
    config.endpoints = vec![endpoint.clone()];
    let finding = match Client::new(config)?.cluster().await {
        Ok(answer) => Finding::well(Check::Api, format!("{} answers", answer.value.answered_by)),
        Err(ClientError::Unreachable(refusals) | ClientError::Unanswered(refusals)) => {
            let why = refusals.into_iter().next().map_or_else(|| "no answer".to_owned(), |refusal| refusal.reason);
            let remedy = match endpoint {
                Endpoint::Unix(_) => "systemctl status waifud; journalctl -u waifud",
                Endpoint::Https { .. } => "on that host: systemctl status waifud; check the CA and TCP port 7443",
            };
            Finding::wrong(Check::Api, why, "this endpoint cannot be used", remedy)
        }
        Err(ClientError::Problem(problem)) => {
            let remedy = problem.remedy.clone().unwrap_or_else(|| "waifuctl help contexts".to_owned());
            Finding::wrong(Check::Api, problem.detail.clone(), "it answers, but refuses requests", remedy)
        }
        Err(error) => return Err(error.into()),
    };
    Ok(DoctorRow::of(&endpoint.to_string(), finding))
}

fn of_cluster(cluster: &ClusterStatus) -> Vec<DoctorRow> {
    let mut found = Vec::new();
    found.push(match (cluster.quorum, &cluster.leader) {
        (true, Some(leader)) => Finding::well(Check::Quorum, format!("{leader} is the leader")),
        (true, None) => Finding::warning(
            Check::Quorum,
            "a majority answers, but there is no leader at the moment",
            "changes wait until one is elected, usually a second or two",
            "run waifuctl doctor again",
        ),
        (false, _) => no_quorum(cluster),
    });
    let versions: BTreeSet<_> = cluster.members.iter().filter_map(|member| member.version.as_deref()).collect();
    let versions: Vec<_> = versions.into_iter().collect();
    found.push(match versions.as_slice() {
        [] => Finding::unknown(Check::Versions, "no node has reported its version"),
        [one] => Finding::well(Check::Versions, format!("all nodes run {one}")),
        several => Finding::warning(
            Check::Versions,
            format!("nodes run different versions: {}", several.join(", ")),
            "fine during an upgrade; new features are enabled once all nodes have them",
            "upgrade the other nodes one by one; waifuctl cluster status shows them",
        ),
    });
    let mut rows: Vec<_> = found.into_iter().map(|finding| DoctorRow::of("cluster", finding)).collect();
    // The cluster's own advice, except for the quorum, which is reported above.
    let others = cluster.advice.iter().filter(|advice| advice.code != "no_quorum");
    rows.extend(others.map(|advice| DoctorRow {
        subject: "cluster".to_owned(),
        check: advice.code.clone(),
        // A silent node affects the VMs on it, and one part of a parted cluster will lose its changes.
        verdict: if matches!(advice.code.as_str(), "node_silent" | "parted") {
            Verdict::Wrong
        } else {
            Verdict::Warning
        },
        seen: advice.message.clone(),
        means: None,
        remedy: advice.remedy.clone(),
        acknowledged: false,
        silent_node: advice.silent_node.clone(),
    }));
    rows
}

/// Why there is no quorum; uses the node's own advice if there is any.
fn no_quorum(cluster: &ClusterStatus) -> Finding {
    let advice_for = |code: &str| cluster.advice.iter().find(|advice| advice.code == code);
    if advice_for("removed").or(advice_for("copied")).is_some() {
        return Finding::unknown(Check::Quorum, "this node is no longer part of the cluster");
    }
    let advice = advice_for("no_quorum");
    let remedy = advice.and_then(|advice| advice.remedy.as_deref());
    let silent: Vec<_> = cluster.members.iter().filter(|m| !m.alive).map(|m| m.name.as_str()).collect();
    let seen = advice.map_or("no majority of the voters answers", |advice| &advice.message);
    Finding::wrong(
        Check::Quorum,
        if silent.is_empty() { seen.to_owned() } else { format!("{seen}; silent: {}", silent.join(", ")) },
        "only starting and stopping VMs on their own nodes works",
        remedy.unwrap_or("start waifud on the silent nodes, and check that UDP 7443 is open between all nodes"),
    )
}

/// A node's findings, or a finding that it does not answer.
fn of_node(name: &NodeName, report: Result<NodeReport, ClientError>) -> Result<Vec<DoctorRow>, Failure> {
    match report {
        Ok(report) => Ok(report.findings.into_iter().map(|finding| DoctorRow::of(name.as_str(), finding)).collect()),
        Err(ClientError::Problem(problem)) if problem.exit() == Exit::Unreachable => {
            let finding = Finding::wrong(
                Check::Node,
                problem.detail.clone(),
                "the state of its VMs is unknown",
                format!("on {name}: systemctl status waifud"),
            );
            Ok(vec![DoctorRow::of(name.as_str(), finding)])
        }
        Err(error) => Err(error.into()),
    }
}

/// Compares this machine's clock with a node's, which was read some time between `before` and `after`.
fn own_clock(before: u64, node: u64, after: u64, name: &NodeName) -> DoctorRow {
    let off = before.saturating_sub(node).max(node.saturating_sub(after));
    let finding = if off < CLOCK_ODD_MS {
        Finding::well(Check::Clock, format!("matches the clock of {name}"))
    } else {
        let seen = format!("{}.{:03} s off the clock of {name}", off / 1000, off % 1000);
        Finding::warning(
            Check::Clock,
            seen,
            "ages shown on this machine are wrong by this amount",
            "timedatectl set-ntp true",
        )
    };
    DoctorRow::of("this machine", finding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_difference_allows_for_the_request_time() {
        let name: NodeName = "n1".parse().unwrap();
        let verdict = |before, node, after| own_clock(before, node, after, &name).verdict;
        assert_eq!(verdict(100_000, 100_010, 100_020), Verdict::Well);
        assert_eq!(verdict(100_000, 104_000, 100_020), Verdict::Well);
        assert_eq!(verdict(100_000, 105_020, 100_020), Verdict::Warning);
        assert_eq!(verdict(100_000, 95_000, 100_020), Verdict::Warning);
    }
}
