//! Which VMs get the connections of a forward, and which host holds a floating address. Pure, apart from reading the state.
//!
//! Each node decides this for itself from gossip, so it needs no quorum and works in a cluster of two. Nodes may disagree
//! for a moment. That needs no fence: every host can serve every forward, so two holders do no harm.

use crate::ports::{NodeSeen, Observed};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use waifud_consensus::{
    recover::takeovers,
    state::{ReadError, View, VmBrief},
};
use waifud_model::{
    forward::{Forward, ForwardTarget, HostNetworks, Protocol},
    ids::{NodeId, VmId},
    name::NodeName,
    observed::VmState,
    vm::{Desired, Vm},
};

/// The forwards and the hosts, as they are recorded.
#[derive(Debug, Clone, Default)]
pub struct Forwards {
    pub all: Vec<Forwarded>,
    /// Sorted by name.
    pub hosts: Vec<(NodeId, NodeName)>,
}

#[derive(Debug, Clone)]
pub struct Forwarded {
    pub forward: Forward,
    /// The VMs that it [reaches](Forward::reaches), sorted by name. Their records lack the guests' documents.
    pub vms: Vec<Arc<Vm>>,
    /// The VM that it names, even if that has no card in the cluster's network.
    pub named: Option<Arc<Vm>>,
    /// Whether its clients from outside get into a closed VM without a rule.
    pub passes_rules: bool,
}

impl Forwards {
    pub fn read(view: &View<'_>) -> Result<Self, ReadError> {
        Self::of(view, view.forwards()?)
    }

    /// The same for forwards that need not be recorded. Without any, it reads nothing.
    pub fn of(view: &View<'_>, forwards: Vec<Forward>) -> Result<Self, ReadError> {
        if forwards.is_empty() {
            return Ok(Self::default());
        }
        let labelled = forwards.iter().filter_map(|forward| match &forward.target {
            ForwardTarget::Labels(labels) => Some(labels),
            ForwardTarget::Vm(_) | ForwardTarget::Cluster => None,
        });
        let all = match Vec::from_iter(labelled)[..] {
            [] => Vec::new(),
            [labels] => view.vms_labelled(labels)?,
            _ => view.vms_brief()?.into_iter().map(|brief| brief.vm).collect(),
        };
        let all: Vec<_> = all.into_iter().map(Arc::new).collect();
        let (settings, level) = (view.settings()?, view.level()?);
        let with_vms = |forward: Forward| {
            let named = match forward.target {
                ForwardTarget::Vm(id) => view.vm(id)?.map(|vm| Arc::new(VmBrief::from(vm).vm)),
                ForwardTarget::Labels(_) | ForwardTarget::Cluster => None,
            };
            let candidates = if named.is_some() { named.as_slice() } else { &all };
            let vms = candidates.iter().filter(|vm| forward.reaches(vm)).cloned().collect();
            Ok(Forwarded { passes_rules: settings.passes_rules(&forward, level), forward, vms, named })
        };
        Ok(Self {
            all: forwards.into_iter().map(with_vms).collect::<Result<_, ReadError>>()?,
            hosts: view.hosts()?.into_iter().map(|node| (node.id, node.name)).collect(),
        })
    }

    /// The hosts that have reported their networks, whether they are alive or not.
    pub fn networks<'a>(
        &'a self,
        observed: &'a Observed,
    ) -> impl Iterator<Item = (NodeId, &'a NodeName, &'a HostNetworks)> {
        self.hosts.iter().filter_map(|(id, name)| Some((*id, name, observed.seen(*id)?.networks.as_ref()?)))
    }

    /// The holder of each floating address that a live host can hold.
    ///
    /// An address stays with its holder, because its connections break elsewhere. It only follows a VM that has it alone. One
    /// without a holder goes to the oldest of its VMs that is up, or else to the host that has been alive longest.
    pub fn holders(&self, observed: &Observed) -> BTreeMap<IpAddr, Holder> {
        let mut by_address = BTreeMap::<_, Vec<_>>::new();
        for forwarded in &self.all {
            forwarded.forward.at.into_iter().for_each(|at| by_address.entry(at).or_default().push(forwarded));
        }
        // Nodes that a takeover has left out have another state, and would hold addresses twice.
        let newest = observed.newest_history().map(takeovers);
        let is_current = |seen: &NodeSeen| seen.history.is_none_or(|history| Some(takeovers(history)) >= newest);
        let holder = |(at, forwards): (IpAddr, Vec<&Forwarded>)| {
            let able = self.networks(observed).filter(|(_, _, own)| forwards.iter().all(|one| one.suits(own)));
            let mut able: Vec<_> = able.filter_map(|(id, ..)| Some((id, observed.alive(id)?))).collect();
            able.retain(|(_, seen)| is_current(seen));
            // Another host may have taken over a guest that is cut off.
            let vms = forwards.iter().flat_map(|forwarded| &forwarded.vms);
            able.retain(|(id, seen)| {
                let mut own = vms.clone().filter(|vm| vm.node == *id);
                !own.clone().any(|vm| seen.silenced.contains(&vm.id)) || own.any(|vm| is_up(vm, seen))
            });
            // A halted node does not learn of changes.
            if able.iter().any(|(_, seen)| seen.halted.is_none()) {
                able.retain(|(_, seen)| seen.halted.is_none());
            }
            // Of two holders, the one that has just returned gives way.
            able.sort_by_key(|(id, seen)| (seen.since, *id));
            let is_live = |vm: &&Arc<Vm>| observed.alive(vm.node).is_some_and(|seen| is_up(vm, seen));
            let mut up: Vec<_> = vms.clone().filter(is_live).collect();
            up.sort_by_key(|vm| (vm.created_at, vm.id));
            up.dedup_by_key(|vm| vm.id);
            let leading = up.iter().map(|vm| vm.node).find(|node| able.iter().any(|(id, _)| id == node));
            // A host of 0.4 always takes the address of the oldest VM, so the others must choose alike.
            let all_report = able.iter().all(|(_, seen)| seen.floating.is_some());
            let present = able.iter().find_map(|(id, seen)| Some((*id, *seen.floating.as_ref()?.get(&at)?)));
            let has_ports = forwards.iter().all(|one| one.forward.ports.is_some());
            let was_shared = has_ports && present.is_some_and(|(_, was_shared)| was_shared);
            let node = match present {
                Some((node, _)) if all_report && (up.len() > 1 || was_shared || leading.is_none()) => node,
                _ => leading.unwrap_or(able.first()?.0),
            };
            let may_serve = |vm: &&Arc<Vm>| {
                observed.seen(vm.node).filter(|seen| is_current(seen) && is_up(vm, seen)).is_some_and(|seen| {
                    // A daemon that starts is heard before it has reported its networks.
                    let Some(own) = &seen.networks else { return true };
                    !seen.alive && own.can_hold(at) && (seen.floating.is_none() || seen.holds(at))
                })
            };
            let holder = Holder {
                node,
                follows: up.iter().find(|vm| vm.node == node).map(|vm| Arc::clone(vm)),
                is_shared: up.len() > 1 || (was_shared && up.iter().any(|vm| vm.node != node)),
                left_with: vms.filter(may_serve).map(|vm| vm.node).collect(),
            };
            Some((at, holder))
        };
        by_address.into_iter().filter_map(holder).collect()
    }

    /// The TCP ports of a node's VMs whose answers decide where connections go.
    pub fn checks(&self, node: NodeId) -> BTreeSet<Check> {
        let checked = self.all.iter().filter_map(|forwarded| Some((forwarded, forwarded.checked_port()?)));
        let of_vms = checked.flat_map(|(forwarded, port)| forwarded.vms.iter().map(move |vm| (vm, port)));
        of_vms.filter(|(vm, _)| vm.node == node).map(|(vm, port)| Check { vm: vm.id, ip: vm.ip, port }).collect()
    }
}

#[derive(Debug, Clone)]
pub struct Holder {
    pub node: NodeId,
    /// The oldest of its VMs that is up on that host.
    pub follows: Option<Arc<Vm>>,
    /// Several of its VMs are up; or the last of them is on another host, and may have connections from that time.
    pub is_shared: bool,
    /// The silent hosts that had it, and one of its VMs. Their kernels may still serve it, so it stays while one answers for it.
    pub left_with: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Check {
    pub vm: VmId,
    pub ip: Ipv4Addr,
    pub port: u16,
}

impl Forwarded {
    /// Whether a host with these networks can hold its floating address.
    pub fn suits(&self, host: &HostNetworks) -> bool {
        let Forward { target, at, ports, .. } = &self.forward;
        let has_api = *target != ForwardTarget::Cluster || host.api_port == ports.map(|ports| ports.outer.first);
        has_api && at.is_some_and(|at| host.can_hold(at))
    }

    /// The VMs that run, and whose port answers if they share a TCP port.
    pub fn ready(&self, observed: &Observed) -> Vec<&Vm> {
        let answers = |vm: &Vm, seen: &NodeSeen| {
            self.checked_port().is_none_or(|port| seen.answers.get(&vm.id).is_some_and(|ports| ports.contains(&port)))
        };
        self.on_live_nodes(observed, |vm, seen| runs(vm, seen) && answers(vm, seen))
    }

    /// The VMs that get new connections. If none is [ready](Self::ready), they go to those that may be: reports come late
    /// after a move or a restart of waifud, and the VM may answer all the same.
    pub fn receivers(&self, observed: &Observed) -> Vec<&Vm> {
        let should_run = || self.vms.iter().map(Arc::as_ref).filter(|vm| vm.desired == Desired::Running).collect();
        let known = [self.ready(observed), self.on_live_nodes(observed, is_up)];
        known.into_iter().find(|vms| !vms.is_empty()).unwrap_or_else(should_run)
    }

    /// A single VM is not checked, so its log has no connections of its node.
    fn checked_port(&self) -> Option<u16> {
        let ports = self.forward.ports.filter(|ports| ports.protocol == Protocol::Tcp && self.vms.len() > 1);
        ports.map(|ports| ports.inner.first)
    }

    fn on_live_nodes(&self, observed: &Observed, is_good: impl Fn(&Vm, &NodeSeen) -> bool) -> Vec<&Vm> {
        let vms = self.vms.iter().map(Arc::as_ref);
        vms.filter(|vm| observed.alive(vm.node).is_some_and(|seen| is_good(vm, seen))).collect()
    }
}

fn runs(vm: &Vm, owner: &NodeSeen) -> bool {
    owner.vms.get(&vm.id).is_some_and(|report| report.state == VmState::Running)
}

/// Whether a VM runs or is about to. A move passes through other states, and the address must not leave the VM meanwhile.
fn is_up(vm: &Vm, owner: &NodeSeen) -> bool {
    let is_off = owner.vms.get(&vm.id).is_some_and(|report| {
        report.generation >= vm.generation
            && matches!(report.state, VmState::Stopped | VmState::Failed | VmState::Crashed)
    });
    !owner.silenced.contains(&vm.id) && (runs(vm, owner) || (vm.desired == Desired::Running && !is_off))
}

#[cfg(test)]
mod tests;
