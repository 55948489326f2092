//! Reboots and shutdowns of hosts.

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
    let Some(Reboot { id, turns, stopped, .. }) = reboot else { return Ok(wire::Reboot::default()) };
    let hosts = turns.iter().filter_map(|turn| {
        let node = nodes.iter().find(|node| node.id == turn.node)?.name.clone();
        Some(RebootHost { node, phase: turn.phase.to_string(), reason: None })
    });
    Ok(wire::Reboot { id: Some(id), hosts: hosts.collect(), stopped, notes: Vec::new() })
}

pub(crate) async fn advice(app: &App) -> Result<Vec<Advice>, Failure> {
    let wire::Reboot { hosts, stopped, .. } = last_reboot(app).await?;
    let open = Vec::from_iter(hosts.iter().filter(|host| host.phase != TurnPhase::Done.to_string()));
    let names = Vec::from_iter(open.iter().map(|host| host.node.as_str()));
    let (nodes, observed) = (app.consensus.read(|view| view.nodes_brief()).await?, app.observed());
    let mut found = Vec::new();
    match (stopped, open.first()) {
        (Some(why), _) => found.push((
            "reboot_stopped",
            format!("the reboot of the hosts has stopped: {why}"),
            format!(
                "remove the cause, then: waifuctl cluster reboot {}; or dismiss this: waifuctl cluster reboot --cancel",
                names.join(" ")
            ),
        )),
        (None, Some(RebootHost { node, phase, .. })) => {
            let mut message = format!("hosts are rebooted in turn: {node} is {phase}");
            message.extend((names.len() > 1).then(|| format!("; next: {}", names[1..].join(", "))));
            let silent = nodes.iter().filter(|other| other.name != *node && observed.alive(other.id).is_none());
            message.extend(silent.map(|other| format!("; it may wait for {}, which is silent", other.name)));
            found.push(("rebooting", message, "wait, or end it: waifuctl cluster reboot --cancel".to_owned()));
        }
        (None, None) => {}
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
