//! Forwards, with the addresses that they open and the VMs that they reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};
use waifud_api::forward as wire;
use waifud_common::shell::quote;
use waifud_control::{
    forwards::{Forwarded, Forwards, Holder},
    ports::Observed,
};
use waifud_model::{
    firewall::{Guards, Rule, Service, spelled},
    forward::ForwardTarget,
    ids::NodeId,
    scope::Scope,
    vm::Vm,
};

/// The forwards that a scope may see: its own, those that reach one of its VMs, and the cluster's address. With `of`, only
/// those of that VM.
pub(crate) fn list(
    forwards: &Forwards,
    rules: &[Rule],
    observed: &Observed,
    scope: &Scope,
    of: Option<&Vm>,
) -> Vec<wire::Forward> {
    let holders = forwards.holders(observed);
    let guards = Guards::new(rules);
    let is_listed = |Forwarded { forward, vms, named, .. }: &&Forwarded| {
        let mut vms = vms.iter().chain(named);
        match (of, &forward.target) {
            (Some(of), _) => vms.any(|vm| vm.id == of.id),
            (None, ForwardTarget::Cluster) => true,
            (None, ForwardTarget::Labels(labels)) if scope.has(labels) => true,
            (None, _) => vms.any(|vm| scope.has(&vm.spec.labels)),
        }
    };
    let with_warning = |one: &Forwarded| {
        let mut own = one.clone();
        own.vms.retain(|vm| scope.has(&vm.spec.labels) && of.is_none_or(|of| of.id == vm.id));
        let warnings = Vec::from_iter(conflict(&own, &guards).map(|conflict| conflict.to_string()));
        wire::Forward { warnings, ..shown(forwards, one, &holders, observed, scope) }
    };
    forwards.all.iter().filter(is_listed).map(with_warning).collect()
}

pub(crate) fn shown(
    forwards: &Forwards,
    forwarded: &Forwarded,
    holders: &BTreeMap<IpAddr, Holder>,
    observed: &Observed,
    scope: &Scope,
) -> wire::Forward {
    let forward = &forwarded.forward;
    let holder = forward.at.and_then(|at| {
        let Holder { node, left_with, .. } = holders.get(&at)?;
        let holds = |id: &NodeId| observed.seen(*id).is_some_and(|seen| seen.holds(at));
        Some([node].into_iter().chain(left_with).copied().find(holds).unwrap_or(*node))
    });
    let live = forwards.networks(observed).filter(|(id, ..)| observed.alive(*id).is_some() || holder == Some(*id));
    let addresses = live.flat_map(|(id, node, networks)| {
        let own = networks.addresses.iter().map(|own| own.addr()).filter(|own| forward.opens(*own));
        let all = own.chain(forward.at.filter(|_| holder == Some(id)).and_then(|at| networks.completed(at)));
        all.map(|address| wire::ForwardAddress { address, node: node.clone() })
    });
    let ready: BTreeSet<_> = forwarded.ready(observed).iter().map(|vm| vm.id).collect();
    let vms = forwarded.vms.iter().filter(|vm| scope.has(&vm.spec.labels));
    wire::Forward {
        id: forward.id(),
        opening: forward.opening(),
        vm: forwarded.named.as_ref().map(|vm| vm.name.clone()),
        labels: if let ForwardTarget::Labels(labels) = &forward.target { Some(labels.clone()) } else { None },
        cluster: forward.target == ForwardTarget::Cluster,
        ports: forward.ports,
        at: forward.at,
        from: forward.from.clone(),
        addresses: addresses.collect(),
        vms: vms
            .map(|vm| wire::ForwardVm { id: vm.id, name: vm.name.clone(), ready: ready.contains(&vm.id) })
            .collect(),
        warnings: Vec::new(),
    }
}

/// A forward that names no networks, and leads to a port which the firewall closes.
pub(crate) struct Conflict {
    pub(crate) seen: String,
    /// The command that mends it.
    pub(crate) command: String,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; to name its clients: {}", self.seen, self.command)
    }
}

pub(crate) fn conflict(forwarded: &Forwarded, rules: &Guards<'_>) -> Option<Conflict> {
    let (closed, forward) = (closed_target(forwarded, rules)?, &forwarded.forward);
    let opening = forward.opening();
    let seen = match forwarded.passes_rules {
        true => format!("the forward {opening} admits everyone to {closed}, which the firewall closes"),
        false => format!("the firewall closes {closed}, so the forward {opening} admits only what a rule allows"),
    };
    let target = if let ForwardTarget::Labels(labels) = &forward.target { quote(&spelled(labels)) } else { closed };
    let words = [Some(target), forward.ports.map(String::from), forward.at.map(|at| format!("--at {at}"))];
    let words = Vec::from_iter(words.into_iter().flatten()).join(" ");
    Some(Conflict { seen, command: format!("waifuctl net forward add {words} --from NETWORK --replace") })
}

/// The first closed VM of a forward without networks. Its labels stand for the VMs that do not exist yet.
pub(crate) fn closed_target(Forwarded { forward, vms, .. }: &Forwarded, rules: &Guards<'_>) -> Option<String> {
    let ports = Service::behind(forward.ports);
    match &forward.target {
        _ if !forward.from.is_empty() => None,
        ForwardTarget::Labels(labels) if vms.is_empty() => rules.close(ports, labels).then(|| spelled(labels)),
        _ => vms.iter().find(|vm| rules.close(ports, &vm.spec.labels)).map(|vm| vm.name.to_string()),
    }
}
