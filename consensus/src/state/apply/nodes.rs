//! Commands that add, change and remove nodes.

use super::{
    super::{
        events::Changes,
        rows,
        rules::{self, nodes::Join},
        stop::Stop,
    },
    Work, migrations, tokens, vms,
};
use ipnet::Ipv4Net;
use std::net::SocketAddr;
use waifud_model::{
    command::{AddNode, NewNode, Reply},
    digest::Fingerprint,
    event::{EventKind, Subject},
    hardware::CpuModel,
    host::Host,
    ids::NodeId,
    labels::{LabelPatch, Labels},
    mesh::MeshEnd,
    name::BridgeName,
    node::{Capacity, Node, Platform},
    token::Role,
};

fn subject(node: &Node) -> Subject {
    Subject::Node(node.id, node.name.clone())
}

pub(super) fn add(work: &mut Work<'_>, add: &AddNode) -> Result<Reply, Stop> {
    work.caller.admin_or_node()?;
    match rules::nodes::may_join(work.view, add, work.now)? {
        Join::Member(node) => {
            work.events.add(subject(&node), EventKind::Changed, Changes::none())?;
            Ok(Reply::Node(node))
        }
        Join::New(subnet) => {
            rows::token::use_join(work.db, add.token)?;
            rows::cluster::set_last_subnet(work.db, subnet)?;
            insert(work, &add.node, subnet)
        }
    }
}

pub(super) fn insert(work: &mut Work<'_>, new: &NewNode, subnet: Ipv4Net) -> Result<Reply, Stop> {
    let node = Node {
        id: new.id,
        name: new.name.clone(),
        advertise: new.advertise,
        fingerprint: new.fingerprint,
        labels: Labels::default(),
        cordoned: new.capacity.is_witness(),
        capacity: new.capacity.clone(),
        subnet,
        mesh: None,
        joined_at: work.now,
        platform: None,
        pools: Default::default(),
        evacuation: None,
        host: Host { overcommit: work.view.settings()?.overcommit, ..Host::default() },
    };
    rows::node::insert(work.db, &node)?;
    let capacity = &node.capacity;
    let changes = Changes::none()
        .set("advertise", node.advertise)
        .set("fingerprint", node.fingerprint)
        .set("subnet", node.subnet)
        .set("cpus", capacity.cpus)
        .set("threads", capacity.threads)
        .set("memory", capacity.memory)
        .set("disk", capacity.disk)
        .set("arch", capacity.arch)
        .set("kvm", capacity.kvm)
        .set("bridges", list(&capacity.bridges));
    work.events.add(subject(&node), EventKind::Created, changes)?;
    Ok(Reply::Node(Box::new(node)))
}

pub(super) fn update(
    work: &mut Work<'_>,
    id: NodeId,
    advertise: SocketAddr,
    capacity: &Capacity,
    platform: Option<&Platform>,
) -> Result<Reply, Stop> {
    work.caller.owner(id)?;
    let old = rules::nodes::may_update(work.view, id, advertise, capacity)?;
    let platform = platform.or(old.platform.as_ref()).cloned();
    let new = Node { advertise, capacity: capacity.clone(), platform, ..old.clone() };
    let (was, is) = (&old.capacity, &new.capacity);
    let changes = Changes::none()
        .diff("advertise", &old.advertise, &new.advertise)
        .diff("cpus", &was.cpus, &is.cpus)
        .diff("threads", &was.threads, &is.threads)
        .diff("memory", &was.memory, &is.memory)
        .diff("disk", &was.disk, &is.disk)
        .diff("arch", &was.arch, &is.arch)
        .diff("kvm", &was.kvm, &is.kvm)
        .diff("bridges", &list(&was.bridges), &list(&is.bridges))
        .diff("cpu_model", &cpu_model(&old), &cpu_model(&new))
        .diff("cpu_features", &cpu_features(&old), &cpu_features(&new))
        .diff("machine", &machine(&old), &machine(&new));
    change(work, new, changes)
}

pub(super) fn rotate_key(work: &mut Work<'_>, id: NodeId, fingerprint: Fingerprint) -> Result<Reply, Stop> {
    work.caller.owner(id)?;
    let old = rules::nodes::may_rotate_key(work.view, id, fingerprint)?;
    let changes = Changes::none().diff("fingerprint", &old.fingerprint, &fingerprint);
    change(work, Node { fingerprint, ..old }, changes)
}

pub(super) fn set_mesh_end(work: &mut Work<'_>, id: NodeId, end: MeshEnd) -> Result<Reply, Stop> {
    work.caller.owner(id)?;
    let old = rules::nodes::may_set_mesh_end(work.view, id, end)?;
    let shown = |end: Option<MeshEnd>| end.map_or_else(|| "none".to_owned(), |e| format!("{} port {}", e.key, e.port));
    let changes = Changes::none().diff("mesh", &shown(old.mesh), &shown(Some(end)));
    change(work, Node { mesh: Some(end), ..old }, changes)
}

pub(super) fn set_cordon(work: &mut Work<'_>, id: NodeId, cordoned: bool) -> Result<Reply, Stop> {
    work.caller.at_least_or_owner(Role::Admin, id)?;
    let old = rules::nodes::may_set_cordon(work.view, id, cordoned)?;
    let changes = Changes::none().diff("cordoned", &old.cordoned, &cordoned);
    let evacuation = old.evacuation.filter(|_| cordoned);
    if evacuation != old.evacuation {
        migrations::forget_node(work, id)?;
    }
    change(work, Node { cordoned, evacuation, ..old }, changes)
}

pub(super) fn set_labels(work: &mut Work<'_>, id: NodeId, patch: &LabelPatch) -> Result<Reply, Stop> {
    work.caller.at_least_or_owner(Role::Admin, id)?;
    let (old, labels) = rules::nodes::may_set_labels(work.view, id, patch)?;
    let changes = Changes::none().labels(&old.labels, &labels);
    change(work, Node { labels, ..old }, changes)
}

/// Changes nothing and only records who gave the order. The node deletes the disk afterwards.
pub(super) fn delete_disk(work: &mut Work<'_>, id: NodeId, disk: &str) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let node = rules::nodes::may_delete_disk(work.view, id, disk)?;
    work.events.add(subject(&node), EventKind::Changed, Changes::none().unset("disk", disk))?;
    Ok(Reply::Done)
}

fn cpu_features(node: &Node) -> String {
    node.platform.iter().map(|platform| platform.cpu_features.to_string()).collect()
}

fn cpu_model(node: &Node) -> String {
    let model = node.platform.as_ref().and_then(|platform| platform.cpu_model.as_ref());
    model.map(CpuModel::to_string).unwrap_or_default()
}

fn machine(node: &Node) -> String {
    node.platform.as_ref().map(|platform| platform.machine.to_string()).unwrap_or_default()
}

fn list(bridges: &[BridgeName]) -> String {
    bridges.iter().map(BridgeName::as_str).collect::<Vec<_>>().join(" ")
}

pub(super) fn change(work: &mut Work<'_>, node: Node, changes: Changes) -> Result<Reply, Stop> {
    rows::node::update(work.db, &node)?;
    work.events.add(subject(&node), EventKind::Changed, changes)?;
    Ok(Reply::Node(Box::new(node)))
}

/// With `force`, the VMs on the node are removed too, because their disks were there. Their names and addresses are
/// free at once.
pub(super) fn remove(work: &mut Work<'_>, id: NodeId, force: bool) -> Result<Reply, Stop> {
    work.caller.at_least_or_owner(Role::Admin, id)?;
    let (node, removed) = rules::nodes::may_remove(work.view, id, force)?;
    migrations::forget_node(work, id)?;
    super::replicas::forget_node(work, id)?;
    for vm in &removed {
        // This does not count as undone, because the target may have the only copy.
        migrations::release(work, vm)?;
        vms::delete_record(work, vm)?;
    }
    super::ahead::forget_node(work, id)?;
    for orphans in work.view.orphans()?.iter().filter(|orphans| orphans.node == id) {
        rows::named::delete(work.db, orphans)?;
    }
    rows::node::delete(work.db, id)?;
    // Anyone with access to the machine may have read the join tokens there.
    for token in work.view.join_tokens()? {
        tokens::delete_join(work, token.id)?;
    }
    let changes = Changes::none().unset("advertise", node.advertise).unset("subnet", node.subnet);
    work.events.add(subject(&node), EventKind::Deleted, changes)?;
    Ok(Reply::Done)
}
