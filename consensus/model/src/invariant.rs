//! Invariants of every state that apply produces. Tests and simulations check them after each step. The rules are
//! implemented independently and share no code with apply.

use crate::{
    change,
    forward::ForwardTarget,
    ids::{NodeId, TokenId, VmId},
    network,
    placement::Reserved,
    state::ClusterState,
    template::ImageFormat,
    vm::{ImageRef, Mac, Phase},
};
use std::collections::BTreeMap;

/// A rule that a state breaks. The text names the records involved, to help find the cause.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Violation {
    #[error("there are nodes, VMs, templates or tokens, but no cluster")]
    NoCluster,
    /// The cluster has no node, so it cannot be reached and cannot place VMs.
    #[error("the cluster has no node")]
    NoNode,
    #[error("{what} is filed under another id")]
    Misfiled { what: String },
    #[error("{what} {value} belongs to {first} and to {second}")]
    Twice {
        /// The name of the unique value.
        what: &'static str,
        value: String,
        first: String,
        second: String,
    },
    #[error("the subnet {subnet} of node {node} is not one of the cluster's")]
    StraySubnet { node: NodeId, subnet: String },
    #[error("VM {vm} is placed on {node}, which is no member")]
    NoOwner { vm: VmId, node: NodeId },
    #[error("VM {vm} has the address {ip}, which {why}")]
    StrayAddress { vm: VmId, ip: String, why: String },
    #[error("VM {vm} has the MAC {mac}, which is not that of its address")]
    StrayMac { vm: VmId, mac: Mac },
    #[error("VM {vm} stands on {template}@{version}, which does not exist")]
    NoVersion { vm: VmId, template: String, version: String },
    #[error("VM {vm}: {why}")]
    BadHardware { vm: VmId, why: String },
    #[error("the disk of VM {vm} is smaller than its image")]
    SmallDisk { vm: VmId },
    #[error("peer {peer} has the address {ip}, which is not one for peers")]
    StrayPeer { peer: String, ip: String },
    #[error("the forward {opening} {why}")]
    BadForward { opening: String, why: &'static str },
    #[error("the session {token} has rights that no rule of single sign-on gives")]
    StraySession { token: TokenId },
    #[error("VM {vm} has generation or life zero")]
    NoGeneration { vm: VmId },
    #[error("node {node} promises {promised} of {resource}, it has {has}")]
    Overbooked { node: NodeId, resource: &'static str, promised: u64, has: u64 },
    #[error("{what} is younger than the last command")]
    Future { what: String },
}

/// Returns all violations; empty if the state is valid. Overbooked nodes are a separate check: [`overbooked`].
pub fn check(state: &ClusterState) -> Vec<Violation> {
    let mut found = Vec::new();
    existence(state, &mut found);
    uniqueness(state, &mut found);
    subnets(state, &mut found);
    vms(state, &mut found);
    forwards(state, &mut found);
    sessions(state, &mut found);
    times(state, &mut found);
    found
}

/// The nodes with more resources allocated than they have. Apply never places a VM that does not fit, so this is
/// empty unless a node [reports](crate::command::Command::UpdateNode) less capacity than before. Such a report states
/// a fact and is never refused. Nodes that overcommit are left out. So are CPUs, because a stopped VM can always be
/// started.
pub fn overbooked(state: &ClusterState) -> Vec<Violation> {
    let mut promised: BTreeMap<NodeId, Reserved> = BTreeMap::new();
    for vm in state.vms.values() {
        let sum = promised.entry(vm.node).or_default();
        *sum = sum.and(vm.spec.cpus, vm.spec.memory_promised(), vm.allocation().disk);
    }
    let mut found = Vec::new();
    for (&node, sum) in &promised {
        let Some(capacity) = state.nodes.get(&node).filter(|n| n.host.overcommit.is_none()).map(|n| &n.capacity) else {
            continue;
        };
        let amounts = [
            ("memory", sum.memory.as_bytes(), capacity.memory.as_bytes()),
            ("disk", sum.disk.as_bytes(), capacity.disk.as_bytes()),
        ];
        let over = amounts.into_iter().filter(|(_, promised, has)| promised > has);
        found.extend(over.map(|(resource, promised, has)| Violation::Overbooked { node, resource, promised, has }));
    }
    found
}

fn sessions(state: &ClusterState, found: &mut Vec<Violation>) {
    for token in state.api_tokens.values() {
        let Some(person) = token.signed_in() else { continue };
        let rule = state.sso.rules.iter().find(|rule| rule.group == person.group && state.sso.provider.is_some());
        if rule.is_none_or(|rule| (rule.role, &rule.scope, &rule.limits) != (token.role, &token.scope, &token.limits)) {
            found.push(Violation::StraySession { token: token.id });
        }
    }
}

fn existence(state: &ClusterState, found: &mut Vec<Violation>) {
    if state.cluster.is_some() {
        if state.nodes.is_empty() {
            found.push(Violation::NoNode);
        }
    } else if !(state.nodes.is_empty()
        && state.vms.is_empty()
        && state.templates.is_empty()
        && state.join_tokens.is_empty()
        && state.net_peers.is_empty()
        && state.api_tokens.is_empty())
    {
        found.push(Violation::NoCluster);
    }
    let mut filed = |right: bool, what: String| {
        if !right {
            found.push(Violation::Misfiled { what });
        }
    };
    state.nodes.iter().for_each(|(id, node)| filed(*id == node.id, format!("node {}", node.id)));
    state.vms.iter().for_each(|(id, vm)| filed(*id == vm.id, format!("VM {}", vm.id)));
    for ((template, version), record) in &state.templates {
        let right = *template == record.template && *version == record.version;
        filed(right, format!("template {}@{}", record.template, record.version));
    }
    state.net_peers.iter().for_each(|(name, peer)| filed(*name == peer.name, format!("peer {}", peer.name)));
    state.join_tokens.iter().for_each(|(id, token)| filed(*id == token.id, format!("join token {}", token.id)));
    state.api_tokens.iter().for_each(|(id, token)| filed(*id == token.id, format!("API token {}", token.id)));
}

fn uniqueness(state: &ClusterState, found: &mut Vec<Violation>) {
    let mut holders: BTreeMap<(&'static str, String), String> = BTreeMap::new();
    let mut hold = |what: &'static str, value: String, holder: String| {
        if let Some(first) = holders.insert((what, value.clone()), holder.clone()) {
            found.push(Violation::Twice { what, value, first, second: holder });
        }
    };
    for node in state.nodes.values() {
        let holder = || format!("node {}", node.id);
        hold("node name", node.name.to_string(), holder());
        hold("peer address", node.advertise.to_string(), holder());
        hold("key", node.fingerprint.to_string(), holder());
        if let Some(mesh) = node.mesh {
            hold("mesh key", mesh.key.to_string(), holder());
        }
    }
    for vm in state.vms.values() {
        let holder = || format!("VM {}", vm.id);
        hold("VM name", vm.name.to_string(), holder());
        hold("address", vm.ip.to_string(), holder());
        hold("MAC", vm.mac.to_string(), holder());
    }
    for peer in state.net_peers.values() {
        let holder = || format!("peer {}", peer.name);
        hold("mesh key", peer.key.to_string(), holder());
        hold("address", peer.ip.to_string(), holder());
    }
    for token in state.join_tokens.values() {
        hold("token id", token.id.to_string(), "a join token".to_owned());
    }
    for token in state.api_tokens.values() {
        hold("token id", token.id.to_string(), "an API token".to_owned());
        hold("token hash", token.hash.to_string(), format!("API token {}", token.id));
    }
}

fn forwards(state: &ClusterState, found: &mut Vec<Violation>) {
    for (at, forward) in state.forwards.iter().enumerate() {
        let mut wrong = |why| found.push(Violation::BadForward { opening: forward.opening(), why });
        if state.forwards[..at].iter().any(|other| other.overlaps(forward)) {
            wrong("overlaps another");
        }
        if let ForwardTarget::Vm(vm) = forward.target
            && state.vms.get(&vm).is_none_or(|vm| vm.phase != Phase::Live)
        {
            wrong("leads to a deleted VM");
        }
    }
}

fn subnets(state: &ClusterState, found: &mut Vec<Violation>) {
    let mut nodes: Vec<_> = state.nodes.values().collect();
    nodes.sort_by_key(|node| (node.subnet.network(), node.id));
    for pair in nodes.windows(2) {
        // Subnets are sorted by their first address, so if any two overlap, two neighbours do.
        if pair[0].subnet.broadcast() >= pair[1].subnet.network() {
            found.push(Violation::Twice {
                what: "subnet",
                value: pair[1].subnet.to_string(),
                first: format!("node {}", pair[0].id),
                second: format!("node {}", pair[1].id),
            });
        }
    }
    let Some(cluster) = &state.cluster else { return };
    for node in nodes {
        let subnet = node.subnet;
        let of_the_cluster = cluster.cidr.contains(&subnet) && subnet.prefix_len() == cluster.subnet_prefix;
        if !of_the_cluster || subnet.trunc() != subnet {
            found.push(Violation::StraySubnet { node: node.id, subnet: subnet.to_string() });
        }
    }
    let kept = network::peer_subnet(cluster.cidr, cluster.subnet_prefix);
    let stray = |ip| !kept.is_some_and(|kept| network::is_guest(kept, ip));
    for peer in state.net_peers.values().filter(|peer| stray(peer.ip)) {
        found.push(Violation::StrayPeer { peer: peer.name.to_string(), ip: peer.ip.to_string() });
    }
}

fn vms(state: &ClusterState, found: &mut Vec<Violation>) {
    for vm in state.vms.values() {
        if !state.nodes.contains_key(&vm.node) {
            found.push(Violation::NoOwner { vm: vm.id, node: vm.node });
        }
        let flaw = state.cluster.as_ref().and_then(|of| network::unusable(of.cidr, of.subnet_prefix, vm.ip));
        found.extend(flaw.map(|why| Violation::StrayAddress { vm: vm.id, ip: vm.ip.to_string(), why }));
        if vm.mac != vm.history.identity.map_or(Mac::of(vm.ip), |identity| identity.mac) {
            found.push(Violation::StrayMac { vm: vm.id, mac: vm.mac });
        }
        let image = &vm.spec.image;
        if let Err(reject) = change::check(&vm.spec) {
            found.push(Violation::BadHardware { vm: vm.id, why: reject.to_string() });
        }
        let version = |image: &ImageRef| state.templates.get(&(image.template.clone(), image.version));
        if let Some(cd) = &vm.spec.hardware.cd
            && version(cd).is_none_or(|cd| cd.format != ImageFormat::Iso)
        {
            found.push(Violation::NoVersion {
                vm: vm.id,
                template: cd.template.to_string(),
                version: cd.version.to_string(),
            });
        }
        match version(image) {
            None if image.is_none() => {}
            None => found.push(Violation::NoVersion {
                vm: vm.id,
                template: image.template.to_string(),
                version: image.version.to_string(),
            }),
            Some(version) if vm.spec.disk < version.least_disk() => found.push(Violation::SmallDisk { vm: vm.id }),
            Some(_) => {}
        }
        if vm.generation.0 == 0 || vm.instance == 0 || vm.disk_life == 0 {
            found.push(Violation::NoGeneration { vm: vm.id });
        }
    }
}

fn times(state: &ClusterState, found: &mut Vec<Violation>) {
    let nodes = state.nodes.values().map(|node| (node.joined_at, format!("node {}", node.id)));
    let vms = state.vms.values().map(|vm| (vm.created_at, format!("VM {}", vm.id)));
    let versions = state.templates.values().map(|t| (t.added_at, format!("template {}@{}", t.template, t.version)));
    let joins = state.join_tokens.values().map(|t| (t.created_at, format!("join token {}", t.id)));
    let apis = state.api_tokens.values().map(|t| (t.created_at, format!("API token {}", t.id)));
    let peers = state.net_peers.values().map(|peer| (peer.created_at, format!("peer {}", peer.name)));
    let all = nodes.chain(peers).chain(vms).chain(versions).chain(joins).chain(apis);
    found.extend(all.filter(|(at, _)| *at > state.log_time).map(|(_, what)| Violation::Future { what }));
}

#[cfg(test)]
mod tests;
