//! What the hosts' own packet filters do to a connection between a VM and the outside, as `node/net/src/firewall.rs` has it.

use super::{End, World, is_plain, limited, no, provided, yes};
use std::net::IpAddr;
use waifud_api::firewall::NetCheck;
use waifud_model::{
    firewall::{Borders, Knock, ServerKind, spelled},
    forward::{Forward, is_global},
    ipv6::{self, Family},
    level, network,
    node::Node,
    vm::Vm,
};

impl World {
    /// Whether a forward is at this address of a host, or at any.
    pub(super) fn is_opened(&self, forward: &Forward, node: &Node, named: Option<IpAddr>) -> bool {
        match self.observed.seen(node.id).and_then(|seen| seen.networks.as_ref()) {
            Some(own) => {
                let mut all = own.addresses.iter().map(|own| own.addr());
                all.any(|address| named.is_none_or(|named| named == address) && forward.opens(address))
            }
            None => named.map_or(forward.at.is_none(), |named| !self.is_inside(named) && forward.opens(named)),
        }
    }

    pub(super) fn floats_at(&self, forward: &Forward, address: IpAddr) -> bool {
        let mut hosts = self.observed.nodes.values().filter_map(|seen| seen.networks.as_ref());
        forward.at.is_some_and(|at| at == address || hosts.any(|host| host.completed(at) == Some(address)))
    }

    pub(super) fn is_held(&self, floating: IpAddr) -> bool {
        let mut live = self.nodes.iter().filter_map(|node| self.observed.alive(node.id)?.networks.as_ref());
        live.any(|own| own.can_hold(floating))
    }

    pub(super) fn towards_node(&self, vm: &Vm, node: &Node, named: Option<IpAddr>, knock: Knock) -> NetCheck {
        let gateway = self.family.address(network::gateway(node.subnet));
        let (address, is_own) = (named.or_else(|| self.advertised(node)).unwrap_or(gateway), node.id == vm.node);
        let is_further = !is_own && address != gateway && self.advertised(node) != Some(address);
        let closed = || no(format!("{} is a node, whose own ports are closed to VMs", node.name));
        match knock {
            _ if is_further && self.level < level::FIFTH => self.towards_outside(vm, address, knock),
            Knock::Port(53, _) if named == Some(gateway) && gateway.is_ipv4() => yes("every gateway answers for names"),
            _ if address == gateway && node.is_witness() => {
                no(format!("{} is a witness, without a gateway", node.name))
            }
            Knock::Ping if is_own && address == gateway => yes(format!("{} answers ping", node.name)),
            Knock::Ping if !vm.spec.outside.is_all() => no(limited(&vm.name, vm.spec.outside)),
            Knock::Ping => {
                let in_closed = self.in_closed(vm, address).filter(|_| !is_own && address != gateway);
                in_closed.unwrap_or_else(|| yes(format!("{} answers ping", node.name)))
            }
            Knock::Port(..) if !vm.spec.outside.is_all() => closed(),
            Knock::Port(..) => match self.towards_storage(vm, address, knock) {
                Some(check) => self.in_closed(vm, address).unwrap_or(check),
                None => closed(),
            },
        }
    }

    pub(super) fn towards_outside(&self, vm: &Vm, address: IpAddr, knock: Knock) -> NetCheck {
        let is_floating = self.forwards.iter().any(|forward| self.floats_at(forward, address));
        if is_floating && knock != Knock::Ping {
            return no(format!("{address} is a floating address, where VMs reach only the forwards to VMs"));
        }
        if is_floating && !self.is_held(address) {
            return no(format!("no live host can hold {address}"));
        }
        let ends = (End::Vm(vm.clone().into()), End::Address(address));
        let check = self.by_rules((&ends.0, self.address(vm)), (&ends.1, address), knock);
        if !check.allowed || self.laptops.iter().any(|laptop| laptop.ip == address) {
            return check;
        }
        if self.is_inside(address) {
            return no(format!("no VM and no laptop has {address}"));
        }
        let Some(borders) = self.borders(vm) else {
            return provided(check, Some("its node has not closed that address".to_owned()));
        };
        if let Some(check) = self.in_closed(vm, address).or_else(|| self.towards_storage(vm, address, knock)) {
            return check;
        }
        if knock != Knock::Ping && borders.other_nodes.contains(&address) {
            return no(format!("{address} is a node's, whose own ports are closed to VMs"));
        }
        let may_be_closed = match address {
            IpAddr::V4(ip) => {
                network::TAILNET.contains(&ip) && !borders.no_masquerade.iter().any(|network| network.contains(&ip))
            }
            IpAddr::V6(ip) => ipv6::TAILNET.contains(&ip),
        };
        let has_no_route = address.is_ipv6() && !self.is_near(address) && !self.has_global_ipv6(vm);
        let check = provided(check, has_no_route.then(|| "its node gets a global IPv6 address".to_owned()));
        provided(check, may_be_closed.then(|| format!("{address} is not in the tailnet of its node")))
    }

    /// Whether the hosts let a machine connect to a VM's own address, and on which condition.
    pub(super) fn way_in(&self, address: IpAddr, vm: &Vm) -> Result<Option<String>, String> {
        if self.laptops.iter().any(|laptop| laptop.ip == address) {
            return Ok(None);
        }
        if self.is_inside(address) {
            return Err(format!("no VM and no laptop has {address}"));
        }
        let IpAddr::V4(address) = address else {
            return Err("the outside has no route to the IPv6 addresses of VMs".to_owned());
        };
        let route = format!("{address} has a route to {}", vm.ip);
        // The node of its subnet passes packets on.
        let ways = self.nodes.iter().filter(|node| node.id == vm.node || node.subnet.contains(&vm.ip));
        let ways = Vec::from_iter(ways.filter_map(|node| self.observed.seen(node.id)?.borders.as_ref()));
        if ways.iter().flat_map(|borders| &borders.no_masquerade).any(|network| network.contains(&address)) {
            Ok(Some(route))
        } else if network::TAILNET.contains(&address) && ways.iter().any(|borders| borders.tailscale) {
            Ok(Some("the tailnet has approved the VM's route, and allows it".to_owned()))
        } else if self.borders(vm).is_none() {
            Ok(Some(format!("{route}, and is in [network] no_masquerade")))
        } else {
            Err(format!("the node of {} refuses {address}, which is not in [network] no_masquerade", vm.name))
        }
    }

    pub(super) fn other_way_in(&self, vm: &Vm) -> String {
        match self.forwards.iter().find(|forward| forward.reaches(vm)) {
            Some(forward) if forward.at.is_some() => format!("its forward is at {}", forward.opening()),
            Some(forward) => format!("its forward is at {} of the hosts' addresses", forward.opening()),
            None => "machines outside reach a VM through a forward".to_owned(),
        }
    }

    fn borders(&self, vm: &Vm) -> Option<&Borders> {
        self.observed.seen(vm.node)?.borders.as_ref()
    }

    fn is_inside(&self, address: IpAddr) -> bool {
        match (address, self.family) {
            (IpAddr::V4(ip), _) => self.cluster.as_ref().is_some_and(|cluster| cluster.cidr.contains(&ip)),
            (IpAddr::V6(ip), family) => matches!(family, Family::V6(prefix) if prefix.whole().contains(&ip)),
        }
    }

    /// Whether it is of IPv6, and private or around a node.
    fn is_near(&self, address: IpAddr) -> bool {
        let of_nodes = self.observed.nodes.values().flat_map(|seen| seen.addresses.iter().flatten().copied());
        ipv6::near(of_nodes).iter().any(|network| network.contains(&address))
    }

    fn has_global_ipv6(&self, vm: &Vm) -> bool {
        let own = self.observed.seen(vm.node).and_then(|seen| seen.addresses.as_ref());
        own.into_iter().flatten().any(|ip| ip.is_ipv6() && is_global(*ip))
    }

    fn in_closed(&self, vm: &Vm, address: IpAddr) -> Option<NetCheck> {
        let (Borders { closed, open_ipv6, .. }, name) = (self.borders(vm)?, &vm.name);
        if let Some(network) = closed.iter().find(|network| network.contains(&address)) {
            return Some(no(format!("the node of {name} has {network} in [network] closed")));
        }
        let is_unopened = matches!(address, IpAddr::V6(ip) if !open_ipv6.iter().any(|network| network.contains(&ip)));
        (!closed.is_empty() && is_unopened && self.is_near(address)).then(|| {
            no(format!(
                "the node of {name} has networks in [network] closed, and {address} is near and not in open_ipv6"
            ))
        })
    }

    /// None unless the connection is for a server of a pool or a target.
    fn towards_storage(&self, vm: &Vm, address: IpAddr, knock: Knock) -> Option<NetCheck> {
        let IpAddr::V4(address) = address else {
            let Knock::Port(port, _) = knock else { return None };
            let is_closed = ServerKind::ports_in_ipv6(self.is_near(address)).any(|ports| ports.contains(&port));
            return is_closed.then(|| no("VMs reach the ports of NFS and Ceph only by IPv4"));
        };
        let server = *self.borders(vm)?.closed_servers.iter().find(|server| server.serves(address, knock))?;
        if let Some(access) = self.settings.storage_access.iter().find(|access| access.opens(server, vm)) {
            return Some(yes(format!("by the exception \"{access}\"")));
        }
        let labels = Some(spelled(&vm.spec.labels)).filter(|labels| is_plain(labels) && self.scope.is_whole());
        Some(NetCheck {
            note: Some("an administrator can open them for a label".to_owned()),
            command: labels.map(|labels| format!("waifuctl net storage open {} {labels}", server.storage())),
            ..no(format!("{address} serves a pool or a backup target, so its {} ports are closed to VMs", server.0))
        })
    }
}
