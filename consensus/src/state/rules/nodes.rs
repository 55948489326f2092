//! Rules for adding, changing and removing nodes.

use super::{super::view::View, RuleError, bad, net_peers, tokens};
use ipnet::Ipv4Net;
use std::{collections::BTreeSet, net::SocketAddr};
use waifud_model::{
    command::{AddNode, NewNode},
    digest::Fingerprint,
    ids::NodeId,
    labels::{LabelPatch, Labels},
    mesh::MeshEnd,
    network,
    node::{Capacity, Node},
    reject::Reject,
    time::Timestamp,
    vm::Vm,
};

/// Linux's limit for the name of a file, in bytes.
const FILE_NAME_MAX: usize = 255;

#[derive(Debug)]
pub(in crate::state) enum Join {
    Member(Box<Node>),
    /// It becomes a member with this subnet, and takes one use of its token.
    New(Ipv4Net),
}

pub(in crate::state) fn find(view: View<'_>, id: NodeId) -> Result<Node, RuleError> {
    view.node(id)?.ok_or_else(|| Reject::NoSuchNode(id).into())
}

/// Whether a machine may join. A machine that retries after a lost answer, perhaps through another node, is already a
/// member. It is accepted again without taking another use of the token.
pub(in crate::state) fn may_join(view: View<'_>, add: &AddNode, now: Timestamp) -> Result<Join, RuleError> {
    let new = &add.node;
    check_values(new)?;
    if let Some(known) = view.node(new.id)?
        && known.fingerprint == new.fingerprint
        && known.name == new.name
    {
        return Ok(Join::Member(Box::new(known)));
    }
    tokens::may_use(view, add.token, now)?;
    let nodes = view.nodes()?;
    is_unique(&nodes, new)?;
    super::forwards::is_not_floating(view, new.advertise)?;
    let cluster = view.cluster()?.ok_or(Reject::NotInitialised)?;
    let mut taken: BTreeSet<Ipv4Net> = nodes.iter().map(|node| node.subnet).collect();
    taken.extend(network::peer_subnet(cluster.cidr, cluster.subnet_prefix));
    // A subnet without a node stays reserved while VMs have its addresses.
    taken.extend(view.addresses_in_use()?.into_keys().map(|ip| network::subnet_of(ip, cluster.subnet_prefix)));
    let last = view.last_subnet()?;
    let subnet = network::next_subnet(cluster.cidr, cluster.subnet_prefix, last, |subnet| taken.contains(&subnet));
    Ok(Join::New(subnet.ok_or(Reject::NoSubnet)?))
}

/// Checks what a new machine reports about itself.
pub(super) fn check_values(new: &NewNode) -> Result<(), Reject> {
    if NodeId::new(new.id.get()) != Some(new.id) {
        return bad("id", "is not a node id");
    }
    check_capacity(&new.capacity)
}

fn check_capacity(capacity: &Capacity) -> Result<(), Reject> {
    for (field, size) in [("memory", capacity.memory), ("disk", capacity.disk)] {
        if i64::try_from(size.as_bytes()).is_err() {
            return bad(field, format!("{size} is more than can be counted"));
        }
    }
    Ok(())
}

/// Refuses a machine whose id, name, key or address a member has.
fn is_unique(nodes: &[Node], new: &NewNode) -> Result<(), Reject> {
    let taken = |what: &str, holder: &Node| Err(Reject::NodeTaken { what: what.to_owned(), holder: holder.id });
    if let Some(holder) = nodes.iter().find(|node| node.id == new.id) {
        return taken("id", holder);
    }
    if let Some(holder) = nodes.iter().find(|node| node.name == new.name) {
        return Err(Reject::NodeNameTaken { name: new.name.clone(), holder: holder.id });
    }
    if let Some(holder) = nodes.iter().find(|node| node.fingerprint == new.fingerprint) {
        return taken("key", holder);
    }
    if let Some(holder) = nodes.iter().find(|node| node.advertise == new.advertise) {
        return taken("address", holder);
    }
    Ok(())
}

/// Whether a node may have this address and capacity. Returns its current record.
pub(in crate::state) fn may_update(
    view: View<'_>,
    id: NodeId,
    advertise: SocketAddr,
    capacity: &Capacity,
) -> Result<Node, RuleError> {
    check_capacity(capacity)?;
    let node = find(view, id)?;
    no_other_has(view, id, "address", |other| other.advertise == advertise)?;
    super::forwards::is_not_floating(view, advertise)?;
    Ok(node)
}

/// Whether a node may have this key. Returns its current record.
pub(in crate::state) fn may_rotate_key(
    view: View<'_>,
    id: NodeId,
    fingerprint: Fingerprint,
) -> Result<Node, RuleError> {
    let node = find(view, id)?;
    no_other_has(view, id, "key", |other| other.fingerprint == fingerprint)?;
    Ok(node)
}

/// Refuses a new value of node `id` if another node has it.
fn no_other_has(view: View<'_>, id: NodeId, what: &str, has: impl Fn(&Node) -> bool) -> Result<(), RuleError> {
    match view.nodes()?.iter().find(|node| node.id != id && has(node)) {
        Some(holder) => Err(Reject::NodeTaken { what: what.to_owned(), holder: holder.id }.into()),
        None => Ok(()),
    }
}

/// Whether a node may have this endpoint in the mesh. Returns its current record.
pub(in crate::state) fn may_set_mesh_end(view: View<'_>, id: NodeId, end: MeshEnd) -> Result<Node, RuleError> {
    let node = find(view, id)?;
    if node.mesh.is_none_or(|own| own.key != end.key) {
        net_peers::key_is_free(view, end.key)?;
    }
    Ok(node)
}

pub(in crate::state) fn may_set_cordon(view: View<'_>, id: NodeId, cordoned: bool) -> Result<Node, RuleError> {
    let node = find(view, id)?;
    if node.is_witness() && !cordoned {
        bad("node", format!("{} is a witness. To run VMs there, remove it, and join it without --witness", node.name))?;
    }
    Ok(node)
}

/// Whether the labels of a node may be changed. Returns its current record and the new labels.
pub(in crate::state) fn may_set_labels(
    view: View<'_>,
    id: NodeId,
    patch: &LabelPatch,
) -> Result<(Node, Labels), RuleError> {
    let node = find(view, id)?;
    let labels = patch.applied(&node.labels).map_err(Reject::from)?;
    Ok((node, labels))
}

/// Whether a node may delete this file of a disk.
pub(in crate::state) fn may_delete_disk(view: View<'_>, id: NodeId, disk: &str) -> Result<Node, RuleError> {
    let node = find(view, id)?;
    check_file_name(disk)?;
    Ok(node)
}

fn check_file_name(disk: &str) -> Result<(), Reject> {
    if disk.is_empty() || disk.len() > FILE_NAME_MAX || disk.contains(['/', '\0']) {
        return bad("disk", "the name of a file");
    }
    Ok(())
}

/// Whether a node may be removed. Returns it, and the VMs that are removed with it.
pub(in crate::state) fn may_remove(view: View<'_>, id: NodeId, force: bool) -> Result<(Node, Vec<Vm>), RuleError> {
    let node = find(view, id)?;
    let vms = vms_removed_with(view, id, force)?;
    Ok((node, vms))
}

/// The VMs that are removed with a node. Without `force`, only a node without VMs may be removed.
pub(in crate::state) fn vms_removed_with(view: View<'_>, id: NodeId, force: bool) -> Result<Vec<Vm>, RuleError> {
    if view.nodes()?.len() == 1 {
        return Err(Reject::LastNode.into());
    }
    let vms = view.vms_on(id)?;
    if !vms.is_empty() && !force {
        let count = u32::try_from(vms.len()).unwrap_or(u32::MAX);
        return Err(Reject::NodeHasVms { node: id, count }.into());
    }
    super::replicas::none_among(view, &vms)?;
    super::failovers::none_among(view, &vms)?;
    Ok(vms)
}
