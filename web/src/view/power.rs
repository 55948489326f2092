//! Updates, reboots and shutdowns of hosts.

use crate::{app::App, caller::Caller, problem::Failure, request::forward::list_of};
use waifud_api::{
    cluster::Advice,
    paths,
    power::{self as wire, HostPower, RebootHost},
};
use waifud_control::ports::Switch;
use waifud_model::{
    node::Node,
    reboot::{Reboot, TurnPhase},
};

pub(crate) async fn here(app: &App) -> Result<HostPower, Failure> {
    let (host, reboot) = (&app.power.host, app.consensus.read(|view| view.reboot()).await?);
    let turn = reboot.as_ref().and_then(Reboot::going_down);
    let reboots = turn.is_some_and(|turn| (turn.node, &turn.boot) == (app.node, &host.boot()));
    Ok(HostPower {
        boot: host.boot(),
        needs_reboot: host.needs_reboot().await,
        may_reboot: host.allows(Switch::Reboot),
        may_power_off: host.allows(Switch::PowerOff),
        may_update: host.can_update(),
        going_down: reboots || app.power.is_shutting_down(),
    })
}

/// Asks all these nodes at once. None for one that does not answer.
pub(crate) async fn of_hosts(app: &App, caller: &Caller, nodes: &[Node]) -> Vec<Option<HostPower>> {
    let ask = async |node: &Node| match node.id == app.node {
        true => here(app).await.ok(),
        false => list_of(app, caller, node.id, &paths::node(paths::NODE_POWER, &node.name)).await,
    };
    futures::future::join_all(nodes.iter().map(ask)).await
}

pub(crate) async fn last_reboot(app: &App) -> Result<wire::Reboot, Failure> {
    let (reboot, nodes) = app.consensus.read(|view| Ok((view.reboot()?, view.nodes_brief()?))).await?;
    let Some(Reboot { id, turns, stopped, update, since, .. }) = reboot else { return Ok(wire::Reboot::default()) };
    let hosts = turns.iter().filter_map(|turn| {
        let node = nodes.iter().find(|node| node.id == turn.node)?.name.clone();
        Some(RebootHost { node, phase: turn.phase.to_string(), reason: None })
    });
    let has_begun = turns.first().is_some_and(|turn| turn.phase > TurnPhase::Waiting);
    let begins_at = (!has_begun && since > app.clock.now()).then(|| since.into());
    let update = update.map(|update| wire::HostUpdate { reboot_if_needed: update.reboots, begins_at });
    Ok(wire::Reboot { id: Some(id), hosts: hosts.collect(), stopped, notes: Vec::new(), update })
}

pub(crate) async fn advice(app: &App) -> Result<Vec<Advice>, Failure> {
    let last = last_reboot(app).await?;
    let (noun, names) = (last.noun(), Vec::from_iter(last.open().map(|host| host.node.as_str())));
    let (running, stopped, verb) = match last.update {
        Some(_) => ("updating", "update_stopped", "updated"),
        None => ("rebooting", "reboot_stopped", "rebooted"),
    };
    let (nodes, observed) = (app.consensus.read(|view| view.nodes_brief()).await?, app.observed());
    let cancel = format!("waifuctl cluster {noun} --cancel");
    let mut found = Vec::new();
    match (&last.stopped, last.open().next(), last.update.and_then(|update| update.begins_at)) {
        (Some(why), ..) => found.push((
            stopped,
            format!("the {noun} of the hosts has stopped: {why}"),
            format!("{}; or dismiss this: {cancel}", last.remedy()),
        )),
        (None, Some(_), Some(at)) => {
            found.push((
                running,
                format!("at {at}, these hosts are updated: {}", names.join(", ")),
                format!("wait, or: {cancel}"),
            ));
        }
        (None, Some(RebootHost { node, phase, .. }), None) => {
            let mut message = format!("hosts are {verb} in turn: {node} is {phase}");
            let waits = last.update.is_some() && *phase == TurnPhase::Waiting.to_string();
            message.extend(waits.then_some(" until the replicas and Ceph are healthy"));
            message.extend((names.len() > 1).then(|| format!("; next: {}", names[1..].join(", "))));
            let silent = nodes.iter().filter(|other| other.name != *node && observed.alive(other.id).is_none());
            message.extend(silent.map(|other| format!("; it may wait for {}, which is silent", other.name)));
            found.push((running, message, format!("wait, or end it: {cancel}")));
        }
        (None, None, _) => {}
    }
    let name = &app.name;
    found.extend(app.power.shutdown().borrow().as_ref().and_then(|shutdown| match &shutdown.failure {
        Some(why) if shutdown.is_over => Some((
            "shutdown_failed",
            format!("{name} has not powered off, and starts its guests again: {why}"),
            "remove the cause, and repeat waifuctl cluster shutdown".to_owned(),
        )),
        failure => (!shutdown.is_over).then(|| {
            let mut message = format!("the cluster is shutting down: {name} stops its guests, and powers off");
            message.extend(failure.as_ref().map(|why| format!("; it keeps trying, because {why}")));
            ("shutting_down", message, "to keep the hosts on: waifuctl cluster shutdown --cancel".to_owned())
        }),
    }));
    let advice = |(code, message, remedy): (&str, _, _)| Advice {
        silent_node: None,
        code: code.to_owned(),
        message,
        remedy: Some(remedy),
    };
    Ok(found.into_iter().map(advice).collect())
}
