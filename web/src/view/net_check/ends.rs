//! Finds out what the names and addresses in a question of `net check` stand for.

use super::World;
use crate::{app::App, problem::Failure, request::vm_ref::VmRef, view::find_vm};
use std::{fmt, net::IpAddr};
use waifud_control::{error::ControlError, further_addresses::holders};
use waifud_model::{
    forward::is_global,
    ipv6::{Family, is_suffix},
    name::VmName,
    network,
    node::Node,
    vm::Vm,
};

pub(super) enum End {
    Vm(Box<Vm>),
    /// A node, and the address by which it was named.
    Node(Box<Node>, Option<IpAddr>),
    Address(IpAddr),
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vm(vm) => vm.name.fmt(f),
            Self::Node(node, _) => node.name.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

impl World {
    pub(super) async fn end(&self, app: &App, field: &'static str, text: &str) -> Result<End, Failure> {
        let wrong = |why: String| Failure::from(ControlError::Field { field, why });
        if let Ok(ip) = text.parse() {
            return self.at(ip).map_err(wrong);
        }
        let text = text.trim_suffix(".waifu.internal");
        let forms = "give the name of a VM, a node or a laptop, or an IP address";
        let (name, scope): (VmName, _) = (text.parse().map_err(|_| wrong(forms.to_owned()))?, self.scope.clone());
        let found = app.consensus.read(move |view| find_vm(view, &scope, &VmRef::from(name))).await?;
        let node = self.nodes.iter().find(|node| node.name.as_str() == text);
        match (found, node, self.laptops.iter().find(|laptop| laptop.name.as_str() == text)) {
            (Ok((vm, _)), ..) => Ok(End::Vm(Box::new(vm))),
            (Err(_), Some(node), _) => Ok(End::Node(node.clone().into(), None)),
            (Err(_), None, Some(_)) if self.family != Family::V4 => Err(wrong("laptops have only IPv4".to_owned())),
            (Err(_), None, Some(laptop)) => Ok(End::Address(laptop.ip.into())),
            (Err(missing), None, None) => Err(ControlError::Missing(missing).into()),
        }
    }

    fn at(&self, ip: IpAddr) -> Result<End, String> {
        let has_it = |node: &&Node| {
            let seen = self.observed.seen(node.id);
            node.advertise.ip().to_canonical() == ip
                || self.family.address(network::gateway(node.subnet)) == ip
                || seen.iter().flat_map(|seen| &seen.addresses).any(|all| all.contains(&ip))
                || seen
                    .iter()
                    .flat_map(|seen| &seen.networks)
                    .flat_map(|own| &own.addresses)
                    .any(|own| own.addr() == ip)
        };
        if let Some(node) = self.nodes.iter().find(has_it) {
            return Ok(End::Node(node.clone().into(), Some(ip)));
        }
        let (of_vm, is_link_local, is_of_machine) = match ip {
            IpAddr::V4(v4) => (Some(v4), v4.is_link_local(), (1..224).contains(&v4.octets()[0])),
            IpAddr::V6(v6) => {
                let of_vm = self.seen.policy.ipv6.and_then(|prefix| prefix.ipv4(v6));
                (of_vm, v6.is_unicast_link_local(), v6.is_unique_local() || (is_global(ip) && !is_suffix(ip)))
            }
        };
        let is_for_vms =
            |(all, ip): (&super::ClusterInfo, _)| network::unusable(all.cidr, all.subnet_prefix, ip).is_none();
        let further = || holders(&self.seen.vms, &self.observed).remove(&of_vm.filter(|_| ip.is_ipv4())?);
        match self.seen.vms.iter().find(|vm| Some(vm.ip) == of_vm).or_else(further) {
            Some(vm) => Ok(End::Vm(Box::new(vm.clone()))),
            None if self.cluster.as_ref().zip(of_vm).is_some_and(is_for_vms) => {
                Err(format!("{ip} is in the VMs' range, but you have no VM there"))
            }
            None if is_link_local => Err("VMs reach no link-local address, except that of the metadata".to_owned()),
            None if is_suffix(ip) && !ip.is_loopback() => {
                Err(format!("give all of {ip}, as waifuctl net forward list -o wide shows it"))
            }
            None if ip.is_loopback() || !is_of_machine => Err(format!("{ip} is not the address of another machine")),
            None => Ok(End::Address(ip)),
        }
    }
}
