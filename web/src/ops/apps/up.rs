//! Brings a stack up or down, and makes its forwards match its ports.

use super::{Job, guest::SOON, update};
use crate::{
    ops::forward,
    problem::{Failure, conflict},
};
use serde::{Serialize, de::IgnoredAny};
use std::time::Duration;
use waifud_api::{
    agent::STDIN_MAX,
    app::{AppLine, AppPlan, AppUp, UPLOADS},
    forward::{ForwardCreate, ForwardCreateQuery},
    problem::ProblemCode,
};
use waifud_control::error::ControlError;
use waifud_model::{
    app::UpdatePhase,
    forward::{Forward, ForwardTarget, Ports},
    ids::VmId,
};

/// Each forward is a command, and asks all hosts.
const PORTS_MAX: usize = 200;

#[derive(Serialize)]
struct ForGuest<'a> {
    #[serde(flatten)]
    files: &'a AppUp,
    /// Docker keeps its own networks clear of these.
    networks: Vec<String>,
}

/// The changes of an app's forwards.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ForwardChanges {
    add: Vec<Forward>,
    delete: Vec<Forward>,
}

impl ForwardChanges {
    /// A port keeps the forwards that it has, also those of a person, unless the request names another address or other
    /// networks. A new port is opened like the others. Forwards of ports that the stack has never published stay.
    fn plan(vm: VmId, present: &[Forward], plan: &AppPlan, files: &AppUp) -> Self {
        let leads_to = |forward: &Forward, all: &[Ports]| forward.ports.is_some_and(|ports| has_inner(all, ports));
        let known = [plan.ports.as_slice(), &plan.ports_before].concat();
        let (own, others): (Vec<_>, Vec<_>) = present.iter().partition(|forward| leads_to(forward, &known));
        // If they differ, the one that opens least.
        let model = own.iter().min_by_key(|forward| (forward.from.is_empty(), forward.at.is_none()));
        let like = |model: Option<&Forward>, ports| Forward {
            at: files.at.or(model.and_then(|model| model.at)),
            from: model.filter(|_| files.from.is_empty()).map_or(&files.from, |model| &model.from).clone(),
            ..Forward::to_vm(vm, ports)
        };
        let mut wanted = Vec::new();
        for ports in &plan.ports {
            let before = wanted.len();
            let existing = own.iter().filter(|forward| leads_to(forward, &[*ports]));
            wanted.extend(existing.filter_map(|forward| Some(like(Some(forward), forward.ports?))));
            let has_whole = others
                .iter()
                .any(|forward| forward.ports.is_none() && files.at.is_none_or(|at| forward.at == Some(at)));
            if wanted.len() == before && !has_whole {
                wanted.push(like(model.copied(), *ports));
            }
        }
        wanted.dedup();
        let delete = own.into_iter().filter(|forward| !wanted.contains(forward)).cloned().collect();
        wanted.retain(|forward| !present.contains(forward));
        Self { add: wanted, delete }
    }
}

fn has_inner(all: &[Ports], ports: Ports) -> bool {
    all.iter().any(|one| (one.inner, one.protocol) == (ports.inner, ports.protocol))
}

async fn add(job: &Job, forward: &Forward, query: ForwardCreateQuery) -> Result<Vec<String>, Failure> {
    let Forward { at, ports, from, .. } = forward.clone();
    let request = ForwardCreate { vm: Some(job.vm.id.into()), ports, at, from, ..ForwardCreate::default() };
    let added = forward::add(&job.app, &job.caller, &job.author(), request, query).await;
    added.map(|done| done.value.warnings).map_err(|failure| {
        let mut problem = failure.problem();
        if at.is_none() && matches!(problem.code, ProblemCode::InUse | ProblemCode::NameTaken) {
            let remedy =
                "give the app a free address of the LAN: waifuctl compose up --at ADDRESS; or publish another port";
            problem = problem.with_remedy(remedy);
        }
        if problem.code == ProblemCode::NotAllowed {
            let grant = at.map(|at| at.to_string()).or(ports.map(|ports| ports.outer.to_string())).unwrap_or_default();
            problem = problem
                .with_remedy(format!("publish a port that the token lists, or ask for one with --forward {grant}"));
        }
        Failure::Forwarded(Box::new(problem))
    })
}

/// Stages the files in the guest, and tries the forwards. Changes nothing.
pub(super) async fn check(job: &mut Job, files: &AppUp) -> Result<(AppPlan, ForwardChanges), Failure> {
    let wrong = |field, why: String| Failure::from(ControlError::Field { field, why });
    let is_upload = |path: &str| path.rsplit_once('/').is_some_and(|(directory, _)| directory == UPLOADS);
    if !files.archive.as_deref().is_none_or(is_upload) {
        return Err(wrong("archive", format!("it must be a file in {UPLOADS}")));
    }
    let (id, observed) = (job.vm.id, job.app.observed());
    let (cluster, mut present) = job.app.consensus.read(|view| Ok((view.cluster()?, view.forwards()?))).await?;
    present.retain(|forward| forward.target == ForwardTarget::Vm(id));
    let of_hosts = observed.nodes.values().flat_map(|seen| &seen.networks).flat_map(|own| &own.addresses);
    let networks = of_hosts
        .copied()
        .filter(|own| own.addr().is_ipv4())
        .chain(cluster.map(|cluster| cluster.cidr.into()))
        .map(|net| net.trunc().to_string());
    let stdin = serde_json::to_vec(&ForGuest { files, networks: networks.collect() });
    let stdin = stdin.ok().filter(|json| json.len() <= STDIN_MAX);
    let stdin = stdin.ok_or_else(|| wrong("files", format!("they exceed {} MiB; use an archive", STDIN_MAX >> 20)))?;

    job.status().await?;
    job.step("checking the files");
    let plan = job.call::<AppPlan>(&["check"], Some(stdin), SOON * 4).await;
    let mut plan = plan.map_err(|error| error.about(&job.vm))?;
    if plan.ports.len().max(plan.ports_before.len()) > PORTS_MAX {
        let detail = format!("the stack publishes more than {PORTS_MAX} ports or ranges");
        return Err(conflict(ProblemCode::Invalid, detail, "publish ranges, such as 5000-5999:5000-5999"));
    }
    let mut forwards = ForwardChanges::default();
    if job.vm.spec.hardware.cluster_card {
        forwards = ForwardChanges::plan(id, &present, &plan, files);
    }
    // The state would refuse one whose place is not free yet.
    for new in forwards.add.iter().filter(|new| !forwards.delete.iter().any(|old| old.overlaps(new))) {
        plan.warnings.extend(add(job, new, ForwardCreateQuery { replace: false, dry_run: true }).await?);
    }
    plan.changes.extend(forwards.add.iter().map(|forward| format!("forward {forward}")));
    plan.changes.extend(forwards.delete.iter().map(|forward| format!("no forward {forward}")));
    job.send(AppLine::Checked { plan: plan.clone() });
    Ok((plan, forwards))
}

pub(super) async fn run(job: &mut Job, files: &AppUp, within: u32) -> Result<String, Failure> {
    let (plan, ForwardChanges { add: new, delete: old }) = check(job, files).await?;
    if !plan.changes.is_empty() {
        job.step("getting the images");
        job.download::<IgnoredAny>("fetch").await?;
    }
    if plan.replaces_images {
        // Changing a tag is how most people update, so `rollback` undoes that too.
        let update = update::snapshot(job, within, false).await?;
        update::note(job, &update, UpdatePhase::Done, String::new()).await?;
    }
    for forward in &old {
        forward::delete(&job.app, &job.author(), forward.id()).await?;
        job.has_changed = true;
    }
    for forward in &new {
        add(job, forward, ForwardCreateQuery::default()).await?;
    }
    job.has_changed = true;
    job.step("waiting until the stack is healthy");
    let limit = SOON + Duration::from_secs(within.into());
    job.call_long::<IgnoredAny>(&["up", &within.to_string()], limit).await.map_err(|error| error.about(&job.vm))?;
    update::forget_failure(job).await?;
    let unchanged = if plan.changes.is_empty() { "; nothing has changed" } else { "" };
    Ok(format!("{} is healthy{unchanged}", job.vm.name))
}

pub(super) async fn down(job: &mut Job) -> Result<String, Failure> {
    job.status().await?;
    job.step("stopping the containers");
    job.has_changed = true;
    job.tell("down").await?;
    Ok(format!("{} is down; its VM runs, and keeps the data", job.vm.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `present` has forwards as `PORTS[@AT][<FROM]`, where no ports mean the whole address.
    fn changes(present: &[&str], before: &[&str], now: &[&str], at: Option<&str>) -> String {
        let vm = VmId::from_random([1; 16]);
        let forward = |text: &&str| {
            let (text, from) = text.split_once('<').unwrap_or((text, ""));
            let (ports, at) = text.split_once('@').unwrap_or((text, ""));
            let from = from.parse().into_iter().collect();
            Forward { target: ForwardTarget::Vm(vm), at: at.parse().ok(), ports: ports.parse().ok(), from }
        };
        let ports = |all: &[&str]| all.iter().map(|one| one.parse().unwrap()).collect();
        let plan = AppPlan { ports: ports(now), ports_before: ports(before), ..AppPlan::default() };
        let files = AppUp { at: at.map(|at| at.parse().unwrap()), ..AppUp::default() };
        let found = ForwardChanges::plan(vm, &Vec::from_iter(present.iter().map(forward)), &plan, &files);
        let lines =
            found.add.iter().map(|one| format!("+{one}")).chain(found.delete.iter().map(|one| format!("-{one}")));
        Vec::from_iter(lines).join(", ")
    }

    #[test]
    fn forwards_follow_the_published_ports() {
        assert_eq!(changes(&[], &[], &["80", "53/udp"], None), "+80/tcp, +53/udp");
        assert_eq!(changes(&["80"], &["80"], &["80"], None), "");
        assert_eq!(changes(&["80", "2222:22"], &["80"], &["81"], None), "+81/tcp, -80/tcp");
        assert_eq!(changes(&["80"], &["80"], &["80"], Some("10.0.0.5")), "+80/tcp at 10.0.0.5, -80/tcp");
    }

    #[test]
    fn second_up_opens_no_more_than_the_first() {
        assert_eq!(changes(&["8080:80"], &["80"], &["80"], None), "");
        assert_eq!(changes(&["@10.0.0.5"], &["80"], &["80", "81"], None), "");
        let present = ["79", "80@10.0.0.5<10.0.0.0/24"];
        assert_eq!(changes(&present, &["79", "80"], &["79", "80", "81"], None), "+81/tcp at 10.0.0.5 from 10.0.0.0/24");
    }
}
