//! Plans, begins and cancels a reboot of hosts in turn. The nodes do the rest (`control::power`).

use crate::{
    app::App,
    caller::Caller,
    problem::Failure,
    view::{self, power},
};
use waifud_api::{
    power::{self as wire, RebootHost, RebootQuery},
    problem::ProblemCode,
};
use waifud_control::{
    error::ControlError,
    ports::draw,
    propose::{Author, Done},
};
use waifud_model::{
    command::Command,
    failover::NODES_MIN,
    ids::TaskId,
    migration::MigrationCommand,
    name::NodeName,
    node::Node,
    reboot::{Reboot, RebootCommand, Turn, TurnPhase},
    storage::PoolKind,
    vm::{Desired, Phase},
};

fn refusal(code: ProblemCode, detail: String, remedy: String) -> Failure {
    ControlError::Conflict { code, detail, remedy }.into()
}

async fn chosen(app: &App, names: &str, all: &[Node]) -> Result<Vec<Node>, Failure> {
    let mut nodes = Vec::new();
    for name in names.split(',').filter(|name| !name.is_empty()) {
        let name =
            name.parse::<NodeName>().map_err(|error| ControlError::Field { field: "nodes", why: error.to_string() })?;
        let node =
            app.consensus.read(move |view| view::find_node(view, &name)).await?.map_err(ControlError::Missing)?;
        nodes.extend(Some(node).filter(|node| !nodes.contains(node)));
    }
    Ok(if nodes.is_empty() { all.to_vec() } else { nodes })
}

pub(crate) async fn begin(
    app: &App,
    caller: &Caller,
    author: &Author,
    query: &RebootQuery,
) -> Result<Done<wire::Reboot>, Failure> {
    if let Some(earlier) = author.replay(&app.consensus).await? {
        return Ok(Done { index: earlier.index, replayed: true, value: power::last_reboot(app).await? });
    }
    let (all, last) = app.consensus.read(|view| Ok((view.nodes()?, view.reboot()?))).await?;
    if all.is_empty() {
        return Err(ControlError::NotInitialised.into());
    }
    if last.is_some_and(|last| last.is_running()) {
        let remedy = "waifuctl cluster status shows how far it is, and waifuctl cluster reboot --cancel ends it";
        return Err(refusal(ProblemCode::InUse, "hosts are being rebooted already".to_owned(), remedy.to_owned()));
    }
    let nodes = chosen(app, &query.nodes, &all).await?;
    let (mut plan, mut turns) = (wire::Reboot::default(), Vec::new());
    for (node, host) in nodes.iter().zip(power::of_hosts(app, caller, &nodes).await) {
        let name = &node.name;
        if app.is_parted_from(node.id) {
            let detail = format!("{name} has another state of the cluster");
            return Err(refusal(ProblemCode::InUse, detail, "waifuctl cluster status says what to do".to_owned()));
        }
        let Some(host) = host else {
            let remedy = "bring it back, or name the nodes to reboot".to_owned();
            return Err(refusal(ProblemCode::NodeUnreachable, format!("{name} does not answer"), remedy));
        };
        if query.if_needed && host.needs_reboot.is_none() {
            plan.notes.push(format!("{name} needs no reboot"));
        } else if host.going_down {
            let remedy = "waifuctl cluster shutdown --cancel".to_owned();
            return Err(refusal(ProblemCode::InUse, format!("{name} is shutting down"), remedy));
        } else if host.may_reboot {
            plan.notes.extend(check(app, node, &all, query.stop).await?);
            let phase = TurnPhase::Waiting;
            plan.hosts.push(RebootHost { node: name.clone(), phase: phase.to_string(), reason: host.needs_reboot });
            turns.push(Turn { node: node.id, boot: host.boot, phase });
        } else if query.nodes.is_empty() {
            plan.notes.push(format!("{name} is left out, because its configuration forbids a reboot"));
        } else {
            let remedy = format!("set [node] reboot_command on {name}, and restart waifud there");
            return Err(refusal(ProblemCode::InUse, format!("the configuration of {name} forbids a reboot"), remedy));
        }
    }
    if !turns.is_empty() && all.iter().flat_map(|node| node.pools.values()).any(|pool| pool.kind == PoolKind::Rbd) {
        plan.notes.push("waifud does not wait for Ceph's own daemons on these hosts; see rebooting.md".to_owned());
    }
    if query.dry_run || turns.is_empty() {
        return Ok(Done::unchanged(&app.consensus, plan));
    }
    let reboot = Reboot {
        id: TaskId::from_random(u64::from_be_bytes(draw(app.random.as_ref()))),
        history: app.consensus.history().unwrap_or_default(),
        restart: query.restart,
        stop: query.stop,
        turns,
        since: Default::default(),
        has_cordoned: false,
        stopped: None,
    };
    plan.id = Some(reboot.id);
    propose(app, author, RebootCommand::Begin(Box::new(reboot)), plan).await
}

/// Fails if the turn of this node would stop the reboot. Returns what a user should know of it.
async fn check(app: &App, node: &Node, all: &[Node], stop: bool) -> Result<Option<String>, Failure> {
    let (id, name, observed) = (node.id, &node.name, app.observed());
    let vms = app.consensus.read(move |view| view.vms_on(id)).await?;
    let runs_guests = vms.iter().any(|vm| vm.phase == Phase::Live && vm.desired != Desired::Stopped);
    if node.cordoned && node.evacuation.is_none() && runs_guests && !stop {
        let remedy = format!("waifuctl node uncordon {name}; or let them shut down with it: --stop");
        return Err(refusal(ProblemCode::InUse, format!("{name} is cordoned, so its VMs could not return"), remedy));
    }
    let voters = app.consensus.status().borrow().voters.clone();
    if !voters.contains(&id) {
        return Ok(None);
    }
    let is_missing =
        |other: &&Node| voters.contains(&other.id) && other.id != app.node && !observed.takes_part(other.id);
    if let Some(Node { name: other, .. }) = all.iter().find(is_missing) {
        let detail = format!("{name} votes, and so does {other}, which does not answer");
        return Err(refusal(ProblemCode::NodeUnreachable, detail, format!("bring {other} back first")));
    }
    Ok((voters.len() < NODES_MIN).then(|| format!("changes pause while {name} reboots, because too few nodes vote")))
}

pub(crate) async fn cancel(app: &App, author: &Author) -> Result<Done<wire::Reboot>, Failure> {
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let last = power::last_reboot(app).await?;
    match last.id {
        Some(id) => propose(app, author, RebootCommand::Cancel(id), last).await,
        None => Ok(Done::unchanged(&app.consensus, last)),
    }
}

pub(super) async fn propose<T>(
    app: &App,
    author: &Author,
    command: RebootCommand,
    value: T,
) -> Result<Done<T>, Failure> {
    let done = author.propose(&app.consensus, Command::Migration(MigrationCommand::Reboot(command))).await?;
    Ok(Done { index: done.index, replayed: done.replayed, value })
}
