//! Plans, begins and cancels a reboot or an update of hosts in turn. The nodes do the rest (`control::power`).

use crate::{
    app::App,
    caller::Caller,
    problem::{Failure, conflict},
    view::{self, power},
};
use waifud_api::{
    power::{self as wire, RebootHost, RebootQuery, UpdateQuery},
    problem::ProblemCode,
};
use waifud_control::{
    error::ControlError,
    ports::draw,
    power::reboot::weakness,
    propose::{Author, Done},
};
use waifud_model::{
    command::Command,
    failover::NODES_MIN,
    ids::TaskId,
    migration::MigrationCommand,
    name::NodeName,
    node::Node,
    reboot::{HostUpdate, Reboot, RebootCommand, Turn, TurnPhase},
    storage::{PoolKind, Times},
    vm::{Desired, Phase},
};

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

pub(crate) async fn update(
    app: &App,
    caller: &Caller,
    author: &Author,
    UpdateQuery { nodes, reboot_if_needed, restart, stop, at, dry_run }: UpdateQuery,
) -> Result<Done<wire::Reboot>, Failure> {
    let at = at.map(|at| at.parse::<Times>()).transpose();
    let at = at.map_err(|error| ControlError::Field { field: "at", why: error.to_string() })?;
    let schedules = app.consensus.read(|view| view.all_schedules()).await?;
    let begins_at = at.map(|at| schedules.next(at, app.clock.now(), waifud_common::clock::zones()).into());
    let query = RebootQuery { nodes, if_needed: false, restart, stop, dry_run };
    begin(app, caller, author, &query, Some(wire::HostUpdate { reboot_if_needed, begins_at })).await
}

pub(crate) async fn begin(
    app: &App,
    caller: &Caller,
    author: &Author,
    query: &RebootQuery,
    update: Option<wire::HostUpdate>,
) -> Result<Done<wire::Reboot>, Failure> {
    if let Some(earlier) = author.replay(&app.consensus).await? {
        return Ok(Done { index: earlier.index, replayed: true, value: power::last_reboot(app).await? });
    }
    let (all, last) = app.consensus.read(|view| Ok((view.nodes()?, view.reboot()?))).await?;
    if all.is_empty() {
        return Err(ControlError::NotInitialised.into());
    }
    if let Some(noun) = last.filter(Reboot::is_running).map(|last| last.noun()) {
        let remedy =
            format!("waifuctl cluster status shows how far it is, and waifuctl cluster {noun} --cancel ends it");
        return Err(conflict(ProblemCode::InUse, format!("the hosts' {noun} is planned or running already"), remedy));
    }
    if update.is_some() {
        app.consensus.check_level(waifud_model::level::FIFTH).map_err(ControlError::Propose)?;
    }
    let nodes = chosen(app, &query.nodes, &all).await?;
    let (mut plan, mut turns) = (wire::Reboot { update, ..Default::default() }, Vec::new());
    let (noun, reboots) = (plan.noun(), update.is_none_or(|update| update.reboot_if_needed));
    for (node, host) in nodes.iter().zip(power::of_hosts(app, caller, &nodes).await) {
        let name = &node.name;
        if app.is_parted_from(node.id) {
            let detail = format!("{name} has another state of the cluster");
            return Err(conflict(ProblemCode::InUse, detail, "waifuctl cluster status says what to do".to_owned()));
        }
        let Some(host) = host else {
            let remedy = format!("bring it back, or name the nodes to {noun}");
            return Err(conflict(ProblemCode::NodeUnreachable, format!("{name} does not answer"), remedy));
        };
        if query.if_needed && host.needs_reboot.is_none() {
            plan.notes.push(format!("{name} needs no reboot"));
        } else if host.going_down {
            let remedy = "waifuctl cluster shutdown --cancel".to_owned();
            return Err(conflict(ProblemCode::InUse, format!("{name} is shutting down"), remedy));
        } else if if update.is_some() { host.may_update } else { host.may_reboot } {
            let goes_down = reboots && host.may_reboot;
            if reboots {
                plan.notes.extend(check(app, node, &all, query.stop || !goes_down).await?.filter(|_| goes_down));
            }
            plan.notes.extend((reboots && !goes_down).then(|| format!("the configuration of {name} forbids a reboot")));
            let updates = || Some(format!("updates: {}", app.observed().seen(node.id)?.updates.as_ref()?.summary()));
            let (phase, reason) = (TurnPhase::Waiting, update.map_or(host.needs_reboot, |_| updates()));
            plan.hosts.push(RebootHost { node: name.clone(), phase: phase.to_string(), reason });
            turns.push(Turn { node: node.id, boot: host.boot, phase });
        } else if update.is_some() {
            let why = "waifud-update@.service is masked there, or it lacks apt or systemd";
            if !query.nodes.is_empty() {
                let remedy = "update it yourself, and name the other nodes".to_owned();
                return Err(conflict(ProblemCode::InUse, format!("{name} cannot be updated: {why}"), remedy));
            }
            plan.notes.push(format!("{name} is left out: {why}"));
        } else if query.nodes.is_empty() {
            plan.notes.push(format!("{name} is left out, because its configuration forbids a reboot"));
        } else {
            let remedy = format!("set [node] reboot_command on {name}, and restart waifud there");
            return Err(conflict(ProblemCode::InUse, format!("the configuration of {name} forbids a reboot"), remedy));
        }
    }
    if update.is_some() {
        plan.notes.push("each host first fetches its lists of packages, so it may find more updates".to_owned());
        plan.notes.extend(weakness(app).await?.map(|why| format!("no host begins while {why}")));
    } else if !turns.is_empty()
        && all.iter().flat_map(|node| node.pools.values()).any(|pool| pool.kind == PoolKind::Rbd)
    {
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
        since: update.and_then(|update| update.begins_at).map(|at| at.0).unwrap_or_default(),
        has_cordoned: false,
        stopped: None,
        update: update.map(|update| HostUpdate { reboots: update.reboot_if_needed }),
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
        return Err(conflict(ProblemCode::InUse, format!("{name} is cordoned, so its VMs could not return"), remedy));
    }
    let voters = app.consensus.status().borrow().voters.clone();
    if !voters.contains(&id) {
        return Ok(None);
    }
    let is_missing =
        |other: &&Node| voters.contains(&other.id) && other.id != app.node && !observed.takes_part(other.id);
    if let Some(Node { name: other, .. }) = all.iter().find(is_missing) {
        let detail = format!("{name} votes, and so does {other}, which does not answer");
        return Err(conflict(ProblemCode::NodeUnreachable, detail, format!("bring {other} back first")));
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
