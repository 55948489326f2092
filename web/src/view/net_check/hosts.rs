//! What the hosts' own packet filters do to a connection between a VM and the outside, as `node/net/src/firewall.rs` has it.

use super::{End, World, advertised, is_plain, limited, no, provided, yes};
use std::net::Ipv4Addr;
use waifud_api::firewall::NetCheck;
use waifud_model::{
    firewall::{Borders, Knock, spelled},
    forward::Forward,
    level, network,
    node::Node,
    vm::Vm,
};

impl World {
    /// Whether a forward is at this address of a host, or at any.
    pub(super) fn is_opened(&self, forward: &Forward, node: &Node, named: Option<Ipv4Addr>) -> bool {
        match self.observed.seen(node.id).and_then(|seen| seen.networks.as_ref()) {
            Some(own) => {
                let mut all = own.addresses.iter().map(|own| own.addr());
                all.any(|address| named.is_none_or(|named| named == address) && forward.opens(address))
            }
            None => named.map_or(forward.at.is_none(), |named| !node.subnet.contains(&named) && forward.opens(named)),
        }
    }

    pub(super) fn is_held(&self, floating: Ipv4Addr) -> bool {
        let mut live = self.nodes.iter().filter_map(|node| self.observed.alive(node.id)?.networks.as_ref());
        live.any(|own| own.can_hold(floating))
    }

    pub(super) fn towards_node(&self, vm: &Vm, node: &Node, named: Option<Ipv4Addr>, knock: Knock) -> NetCheck {
        let gateway = network::gateway(node.subnet);
        let (address, is_own) = (named.or_else(|| advertised(node)).unwrap_or(gateway), node.id == vm.node);
        let is_further = !is_own && address != gateway && advertised(node) != Some(address);
        let closed = || no(format!("{} is a node, whose own ports are closed to VMs", node.name));
        match knock {
            _ if is_further && self.level < level::FIFTH => self.towards_outside(vm, address, knock),
            Knock::Port(53, _) if named == Some(gateway) => yes("every gateway answers for names"),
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

    pub(super) fn towards_outside(&self, vm: &Vm, address: Ipv4Addr, knock: Knock) -> NetCheck {
        let is_floating = self.forwards.iter().any(|forward| forward.at == Some(address));
        if is_floating && knock != Knock::Ping {
            return no(format!("{address} is a floating address, where VMs reach only the forwards to VMs"));
        }
        if is_floating && !self.is_held(address) {
            return no(format!("no live host can hold {address}"));
        }
        let ends = (End::Vm(vm.clone().into()), End::Address(address));
        let check = self.by_rules((&ends.0, vm.ip), (&ends.1, address), knock);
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
        let is_opened = borders.no_masquerade.iter().any(|network| network.contains(&address));
        let may_be_closed = network::TAILNET.contains(&address) && !is_opened;
        provided(check, may_be_closed.then(|| format!("{address} is not in the tailnet of its node")))
    }

    /// Whether the hosts let a machine connect to a VM's own address, and on which condition.
    pub(super) fn way_in(&self, address: Ipv4Addr, vm: &Vm) -> Result<Option<String>, String> {
        if self.laptops.iter().any(|laptop| laptop.ip == address) {
            return Ok(None);
        }
        if self.is_inside(address) {
            return Err(format!("no VM and no laptop has {address}"));
        }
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

    fn is_inside(&self, address: Ipv4Addr) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.cidr.contains(&address))
    }

    fn in_closed(&self, vm: &Vm, address: Ipv4Addr) -> Option<NetCheck> {
        let network = self.borders(vm)?.closed.iter().find(|network| network.contains(&address))?;
        Some(no(format!("the node of {} has {network} in [network] closed", vm.name)))
    }

    /// None unless the connection is for a server of a pool or a target.
    fn towards_storage(&self, vm: &Vm, address: Ipv4Addr, knock: Knock) -> Option<NetCheck> {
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
