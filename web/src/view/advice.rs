//! Advice about the cluster: what is unsafe or needs a person, the most urgent first.
//!
//! A pure function of the members and of what this node knows about them.

use super::diverged::{diverged, former_members};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{cluster::Advice, time::Time};
use waifud_consensus::Status;
use waifud_control::{
    error::{AFTER_REMOVAL, REJOIN},
    ports::{NodeSeen, Observed},
    view::quorum_status::QuorumStatus,
};
use waifud_model::{digest::Blake3, ids::NodeId, node::Node, placement::Reserved, scope::Scope};

/// The remedy for a node that has stopped taking part. The callers append how to restart it.
const MAKE_ROOM: &str =
    "if its disk is full, make room: it then takes part again by itself. Otherwise fix the cause, then";

/// `replicated` are the silent nodes with a VM that has a replica or is on Ceph or NFS. The host that is `rebooting` in its turn
/// needs no help; if it stays away, the reboot stops.
pub(super) fn advice(
    nodes: &[Node],
    (reserved, replicated, rebooting): (&BTreeMap<NodeId, Reserved>, &BTreeSet<NodeId>, Option<NodeId>),
    status: &Status,
    quorum_status: &QuorumStatus,
    observed: &Observed,
    level: u32,
    scope: &Scope,
) -> Vec<Advice> {
    let (apart, parted): (Vec<_>, Vec<_>) = diverged(status.node, nodes, observed, scope).into_iter().unzip();
    let is_on = |node: &Node| node.id == status.node || observed.alive(node.id).is_some() || apart.contains(&node.id);
    let silent: Vec<&Node> = nodes.iter().filter(|node| !is_on(node)).collect();
    let mut found = Vec::new();
    if observed.removed {
        // From here all other nodes look silent, but none of them should be removed.
        return vec![Advice {
            silent_node: None,
            code: "removed".to_owned(),
            message: "this node was removed from its cluster: the others refuse it, and what it shows is outdated"
                .to_owned(),
            remedy: Some(AFTER_REMOVAL.to_owned()),
        }];
    }
    if observed.copied {
        return vec![copied()];
    }
    if let Some(why) = &status.halted {
        found.push(Advice {
            silent_node: None,
            code: "halted".to_owned(),
            message: format!("this node has stopped taking part; its VMs keep running: {why}"),
            remedy: Some(format!(
                "{MAKE_ROOM} restart waifud here. If it stops again: {REJOIN}. Use other nodes until then"
            )),
        });
    }
    if !quorum_status.quorum {
        // Where another history exists, another takeover would make things worse.
        found.push(no_quorum(&silent, status, quorum_status, parted.is_empty()));
    } else if let Some(advice) = must_stay_on(nodes, &silent, status, rebooting) {
        found.push(advice);
    }
    found.extend(nodes.iter().filter_map(|node| {
        let why = observed.alive(node.id)?.halted.as_ref()?;
        let remedy = match observed.needed_version(status.node, node.id, level) {
            Some(needed) => install(needed, node),
            None => format!("{MAKE_ROOM} on {}: systemctl restart waifud. If it stops again: {REJOIN}", node.name),
        };
        Some(Advice {
            silent_node: None,
            code: "node_halted".to_owned(),
            message: format!("node {} has stopped taking part; its VMs keep running: {why}", node.name),
            remedy: Some(remedy),
        })
    }));
    found.extend(nodes.iter().filter_map(|node| {
        let needed = observed.needed_version(status.node, node.id, level)?;
        Some(outdated(node, observed.seen(node.id)?, needed))
    }));
    found.extend(parted);
    found.extend(former_members(status.node, observed));
    found.extend(copies_differ(nodes, observed));
    found.extend(silent.into_iter().map(|node| {
        let vms = reserved.get(&node.id).map_or(0, |reserved| reserved.vms);
        let advice =
            node_silent(node, observed.seen(node.id), (vms, replicated.contains(&node.id)), quorum_status.quorum);
        if rebooting == Some(node.id) { Advice { remedy: Some(wait_for_reboot(node)), ..advice } } else { advice }
    }));
    found.extend(two_nodes(nodes, status));
    found
}

fn copied() -> Advice {
    Advice {
        silent_node: None,
code: "copied".to_owned(),
        message: "this machine is a copy of a running node: the others refuse it, and what it shows is outdated"
            .to_owned(),
        remedy: Some(
            "to replace the other machine with it, switch that off, then restart waifud here. To make it a node of its \
             own, stop waifud here, remove its cluster directory and join"
                .to_owned(),
        ),
    }
}

fn no_quorum(silent: &[&Node], status: &Status, quorum_status: &QuorumStatus, may_recover: bool) -> Advice {
    let QuorumStatus { alive, voters, .. } = quorum_status;
    let stopped = "VMs run on, but nothing can be created, changed or deleted";
    let (message, mut remedy) = if alive * 2 > *voters {
        // The votes may have moved to other nodes while this one was off.
        let remedy = match silent {
            [] => "waifuctl doctor; on each node: journalctl -u waifud".to_owned(),
            _ => format!("switch on the nodes that were on last; these are silent: {}", names(silent)),
        };
        let known = format!("{alive} of the {voters} voters that this node knows are on, but there is no leader");
        (format!("{known}: {stopped}. Other nodes may have become voters since"), remedy)
    } else {
        let missing: Vec<&Node> = silent.iter().copied().filter(|node| status.voters.contains(&node.id)).collect();
        let remedy = match missing.as_slice() {
            [] => "bring a missing voter back".to_owned(),
            [one] => format!("switch {} on", one.name),
            several => format!("switch one of these on: {}", names(several)),
        };
        (format!("{alive} of {voters} voters are heard: {stopped}"), remedy)
    };
    if may_recover && (!silent.is_empty() || alive * 2 <= *voters) {
        remedy.push_str(
            ". Only if the missing voters will never come back, on one remaining node: systemctl stop waifud; waifud \
             recover; systemctl start waifud",
        );
    }
    Advice { silent_node: None, code: "no_quorum".to_owned(), message, remedy: Some(remedy) }
}

/// Warns if some voters are off and one more loss would stop all changes.
fn must_stay_on(nodes: &[Node], silent: &[&Node], status: &Status, rebooting: Option<NodeId>) -> Option<Advice> {
    let votes = |node: &&Node| status.voters.contains(&node.id);
    let off: Vec<&Node> = silent.iter().copied().filter(votes).collect();
    let on: Vec<&Node> = nodes.iter().filter(votes).filter(|node| !silent.iter().any(|s| s.id == node.id)).collect();
    if off.is_empty() || on.len() > status.voters.len() / 2 + 1 {
        return None;
    }
    let (rebooting, failed): (Vec<&Node>, _) = off.iter().partition(|node| rebooting == Some(node.id));
    Some(Advice {
        silent_node: failed.first().or(off.first()).map(|node| node.name.clone()),
        code: "must_stay_on".to_owned(),
        message: format!(
            "these nodes must stay on: {}. Only {} of {} voters are on; if one more fails, nothing can be created, \
             changed or deleted",
            names(&on),
            on.len(),
            status.voters.len()
        ),
        remedy: Some(match rebooting.first().filter(|_| failed.is_empty()) {
            Some(node) => wait_for_reboot(node),
            None => format!("switch {} on before another node fails", names(&failed)),
        }),
    })
}

fn wait_for_reboot(node: &Node) -> String {
    format!("wait until {} has rebooted", node.name)
}

/// Lists the likely causes before removal, because removal gives up the data on the node's disks.
fn node_silent(node: &Node, seen: Option<&NodeSeen>, (vms, has_replicas): (u32, bool), quorum: bool) -> Advice {
    let Node { name, advertise, .. } = node;
    let since =
        seen.map_or_else(|| "was never heard".to_owned(), |seen| format!("is silent since {}", Time(seen.since)));
    let error = seen.and_then(|seen| seen.connection_error.as_deref());
    let error = error.map_or_else(String::new, |error| format!(". The last connection error: {error}"));
    let (has, removal) = match vms {
        0 => ("it has no VMs".to_owned(), format!("waifuctl node remove {name}")),
        _ => {
            let vms = waifud_control::error::vms(vms);
            let lost = if has_replicas { "the VMs that are still there" } else { &vms };
            let removal = format!("waifuctl node remove {name} --force, which gives up {lost} with all disks");
            (format!("it has {vms}, and what they do is not known"), removal)
        }
    };
    let failover = match has_replicas {
        true => format!(
            " If it stays off, start its VMs from their replicas or from a shared pool: waifuctl failover --from-node {name}."
        ),
        false => String::new(),
    };
    let restore = match vms {
        0 => String::new(),
        _ => format!(" To restore its VMs from backups: waifuctl backup restore --lost --from-node {name}."),
    };
    let when = if quorum { "" } else { ", once there is a quorum again" };
    Advice {
        silent_node: Some(name.clone()),
        code: "node_silent".to_owned(),
        message: format!("node {name} {since}; {has}{error}"),
        remedy: Some(format!(
            "see that the machine is on and its network cable is plugged in, that waifud runs there, that no firewall blocks \
             UDP {} between the nodes, and that its address is still {} (a new one: waifuctl node find ADDRESS).{failover}{restore} Only if it will never come back{when}: {removal}",
            advertise.port(),
            advertise.ip()
        )),
    }
}

fn install(version: &str, node: &Node) -> String {
    format!("install waifud {version} on {}", node.name)
}

fn outdated(node @ Node { name, .. }: &Node, seen: &NodeSeen, needed: &str) -> Advice {
    let version = seen.version.as_deref().unwrap_or("an older version");
    Advice {
        silent_node: None,
        code: "node_outdated".to_owned(),
        message: format!(
            "node {name} runs waifud {version}, which does not know what the cluster uses since its upgrade: it takes no part in \
             changes and shows old data; its VMs run on"
        ),
        remedy: Some(install(needed, node)),
    }
}

/// Compares the state digests of nodes that had applied the same log index of one history. All copies must be equal.
fn copies_differ(nodes: &[Node], observed: &Observed) -> Option<Advice> {
    let mut copies: BTreeMap<_, BTreeMap<Blake3, Vec<&Node>>> = BTreeMap::new();
    for node in nodes {
        if let Some((copy, history)) = observed.alive(node.id).and_then(|seen| Some((seen.copy?, seen.history))) {
            copies.entry((copy.index, history)).or_default().entry(copy.digest).or_default().push(node);
        }
    }
    let ((index, _), copies) = copies.into_iter().rev().find(|(_, copies)| copies.len() > 1)?;
    let mut copies: Vec<_> = copies.into_values().collect();
    copies.sort_by_key(|nodes| std::cmp::Reverse(nodes.len()));
    let groups: Vec<_> = copies.iter().map(|nodes| names(nodes)).collect();
    Some(Advice {
        silent_node: None,
        code: "copies_differ".to_owned(),
        message: format!(
            "the nodes have different copies of the cluster's state at {index}: {}. Machines were put back to images of different \
             times, a disk has changed what was written to it, or waifud made a mistake",
            groups.join(" / ")
        ),
        remedy: Some(format!(
            "change nothing until it is clear which copy is right: compare `waifuctl -H NODE list` of each, look for errors of the \
             disks, and report it. Then on a node with a wrong copy: {REJOIN}"
        )),
    })
}

fn two_nodes(nodes: &[Node], status: &Status) -> Option<Advice> {
    let [one, other] = nodes else { return None };
    let voters: Vec<&Node> = [one, other].into_iter().filter(|node| status.voters.contains(&node.id)).collect();
    let message = match voters.as_slice() {
        [voter] => format!(
            "only one of the two nodes votes, {}: while it is off, nothing can be created, changed or deleted; VMs \
             run on",
            voter.name
        ),
        _ => "with two nodes, changes depend on a single one; losing it stops changes, not VMs".to_owned(),
    };
    Some(Advice {
        silent_node: None,
        code: "two_nodes".to_owned(),
        message,
        remedy: Some(
            "add a third node: waifuctl cluster token create. A small machine will do, with waifud join --witness"
                .to_owned(),
        ),
    })
}

fn names(nodes: &[&Node]) -> String {
    nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}
