//! Finds out what the names and addresses in a question of `net check` stand for.

use super::{World, advertised};
use crate::{app::App, problem::Failure, request::vm_ref::VmRef, view::find_vm};
use std::{fmt, net::Ipv4Addr};
use waifud_control::{error::ControlError, further_addresses::holders};
use waifud_model::{name::VmName, network, node::Node, vm::Vm};

pub(super) enum End {
    Vm(Box<Vm>),
    /// A node, and the address by which it was named.
    Node(Box<Node>, Option<Ipv4Addr>),
    Address(Ipv4Addr),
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
        let forms = "give the name of a VM, a node or a laptop, or an IPv4 address";
        let (name, scope): (VmName, _) = (text.parse().map_err(|_| wrong(forms.to_owned()))?, self.scope.clone());
        let found = app.consensus.read(move |view| find_vm(view, &scope, &VmRef::from(name))).await?;
        let node = self.nodes.iter().find(|node| node.name.as_str() == text);
        match (found, node, self.laptops.iter().find(|laptop| laptop.name.as_str() == text)) {
            (Ok((vm, _)), ..) => Ok(End::Vm(Box::new(vm))),
            (Err(_), Some(node), _) => Ok(End::Node(node.clone().into(), None)),
            (Err(_), None, Some(laptop)) => Ok(End::Address(laptop.ip)),
            (Err(missing), None, None) => Err(ControlError::Missing(missing).into()),
        }
    }

    fn at(&self, ip: Ipv4Addr) -> Result<End, String> {
        let has_it = |node: &&Node| {
            let seen = self.observed.seen(node.id);
            advertised(node) == Some(ip)
                || network::gateway(node.subnet) == ip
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
        let is_for_vms = |all: &super::ClusterInfo| network::unusable(all.cidr, all.subnet_prefix, ip).is_none();
        let further = || holders(&self.seen.vms, &self.observed).remove(&ip);
        match self.seen.vms.iter().find(|vm| vm.ip == ip).or_else(further) {
            Some(vm) => Ok(End::Vm(Box::new(vm.clone()))),
            None if self.cluster.as_ref().is_some_and(is_for_vms) => {
                Err(format!("{ip} is in the VMs' range, but you have no VM there"))
            }
            None if ip.is_link_local() => {
                Err("VMs reach no link-local address, except that of the metadata".to_owned())
            }
            None if ip.is_loopback() || ip.octets()[0] == 0 || ip.octets()[0] >= 224 => {
                Err(format!("{ip} is not the address of another machine"))
            }
            None => Ok(End::Address(ip)),
        }
    }
}
