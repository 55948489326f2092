//! Forwards, with the addresses that they open and the VMs that they reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};
use waifud_api::forward as wire;
use waifud_control::{
    forwards::{Forwarded, Forwards, Holder},
    ports::Observed,
};
use waifud_model::{forward::ForwardTarget, ids::NodeId, scope::Scope, vm::Vm};

/// The forwards that a scope may see: its own, those that reach one of its VMs, and the cluster's address. With `of`, only
/// those of that VM.
pub(crate) fn list(forwards: &Forwards, observed: &Observed, scope: &Scope, of: Option<&Vm>) -> Vec<wire::Forward> {
    let holders = forwards.holders(observed);
    let is_listed = |Forwarded { forward, vms, named, .. }: &&Forwarded| {
        let mut vms = vms.iter().chain(named);
        match (of, &forward.target) {
            (Some(of), _) => vms.any(|vm| vm.id == of.id),
            (None, ForwardTarget::Cluster) => true,
            (None, ForwardTarget::Labels(labels)) if scope.has(labels) => true,
            (None, _) => vms.any(|vm| scope.has(&vm.spec.labels)),
        }
    };
    forwards.all.iter().filter(is_listed).map(|one| shown(forwards, one, &holders, observed, scope)).collect()
}

pub(crate) fn shown(
    forwards: &Forwards,
    forwarded: &Forwarded,
    holders: &BTreeMap<Ipv4Addr, Holder>,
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
        let all = own.chain(forward.at.filter(|_| holder == Some(id)));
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
