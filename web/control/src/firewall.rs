//! What the firewall's [`Policy`] is made from, for a host's packet filter and for the API's answers about it.

mod hosts;

pub use hosts::{Connection, Memory, Places};

use crate::{further_addresses::holders, ports::Observed};
use ipnet::{IpNet, Ipv4Net};
use std::{collections::BTreeMap, net::IpAddr};
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    firewall::{Barrier, Between, Guest, Outside, Policy, Reason, Rule},
    ids::NodeId,
    ipv6::{self, Family, Prefix},
    vm::Vm,
};

/// The networks of each node that `outside: internet` closes beside the private ones.
pub type HostNetworks = BTreeMap<NodeId, Vec<IpNet>>;

#[derive(Debug, Clone, Default)]
pub struct Firewall {
    pub rules: Vec<Rule>,
    /// See [`View::vms_for`].
    pub vms: Vec<Vm>,
    /// The VMs with further addresses.
    pub with_further: Vec<Vm>,
    pub ipv6: Option<Prefix>,
    nodes: Vec<(NodeId, IpAddr)>,
    /// In a recovery drill: the VMs' range, which no guest leaves.
    drill: Option<Ipv4Net>,
}

impl Firewall {
    pub fn read(view: &View<'_>, is_drill: bool) -> Result<Self, ReadError> {
        let rules = view.net_rules()?;
        let mut vms = view.vms_for(&rules)?;
        let mut drill = None;
        if is_drill {
            drill = view.cluster()?.map(|cluster| cluster.cidr);
            vms.extend(view.vms_brief()?.into_iter().map(|brief| brief.vm));
        }
        let nodes = view.nodes_brief()?.iter().map(|node| (node.id, node.advertise.ip().to_canonical())).collect();
        Ok(Self { rules, vms, with_further: view.vms_with_further_addresses()?, ipv6: view.ipv6()?, nodes, drill })
    }

    /// A node that is not heard keeps its `earlier` networks.
    pub fn host_networks(&self, observed: &Observed, earlier: &HostNetworks) -> HostNetworks {
        let of_node = |(id, advertise): &(NodeId, IpAddr)| {
            let (seen, earlier) = (observed.seen(*id), earlier.get(id).into_iter().flatten().copied());
            let networks = seen.and_then(|seen| seen.networks.as_ref());
            let sites = seen.and_then(|seen| seen.addresses.as_ref());
            let mut all = Vec::from_iter(
                earlier.filter(|old| if old.addr().is_ipv4() { networks.is_none() } else { sites.is_none() }),
            );
            all.extend(
                networks.iter().flat_map(|own| &own.addresses).map(IpNet::trunc).chain([IpNet::from(*advertise)]),
            );
            all.extend(sites.into_iter().flatten().copied().filter_map(ipv6::site));
            all.retain(|network| !Policy::is_near(*network));
            (!all.is_empty()).then(|| (*id, IpNet::aggregate(&all)))
        };
        self.nodes.iter().filter_map(of_node).collect()
    }

    /// For each further address, the VM that has it now, with that address in place of its own.
    pub fn aliases(&self, observed: &Observed) -> Vec<Vm> {
        holders(&self.with_further, observed).into_iter().map(|(ip, vm)| Vm { ip, ..vm.clone() }).collect()
    }

    pub fn policy(&self, hosts: &HostNetworks, aliases: &[Vm]) -> Policy {
        let vms = [&self.vms, aliases].concat();
        let mut policy = Policy::new(&self.rules, &vms, &Vec::from_iter(hosts.values().flatten().copied()));
        policy.ipv6 = self.ipv6;
        if let Some(range) = self.drill {
            keep_inside(&mut policy, &vms, range);
        }
        policy
    }
}

/// Lets guests reach only each other. They are copies of real ones, and would send their mail and run their jobs again.
fn keep_inside(policy: &mut Policy, vms: &[Vm], range: Ipv4Net) {
    // This also keeps their queries for names on the host.
    policy.guests.extend(vms.iter().map(|vm| (vm.ip, Guest { mac: vm.mac, outside: Outside::None })));
    let other_half = |half: IpNet| half.supernet()?.subnets(half.prefix_len()).ok()?.find(|other| *other != half);
    let around = |family: Family| {
        std::iter::successors(Some(family.network(range.trunc())), IpNet::supernet).filter_map(other_half)
    };
    let elsewhere = Family::all(policy.ipv6).flat_map(around).collect();
    let between = Between::From(policy.guests.keys().copied().collect(), elsewhere);
    policy.barriers.insert(0, Barrier { reason: Reason::Drill, between, openings: Vec::new() });
}
