//! Implements [`Records`] with the local replica of the state. The data may be slightly behind the rest of the
//! cluster, but lookups never wait for another node.

use super::{Owner, Records, RecordsError};
use async_trait::async_trait;
use std::{
    fmt::Debug,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};
use waifud_consensus::{Handle, ReadError};
use waifud_model::{
    name::{NodeName, VmName},
    network::gateway,
    vm::Vm,
};

/// Knows the IPv6 address that a guest has taken. Clients would try one that it lacks in vain.
pub trait Ipv6Of: Send + Sync + Debug {
    fn ipv6_of(&self, vm: &Vm) -> Option<Ipv6Addr>;
}

/// Names from this node's copy of the state.
#[derive(Debug)]
pub struct Replica(Handle, Option<Box<dyn Ipv6Of>>);

impl Replica {
    pub const fn new(handle: Handle) -> Self {
        Self(handle, None)
    }

    #[must_use]
    pub fn with_ipv6(self, taken: impl Ipv6Of + 'static) -> Self {
        Self(self.0, Some(Box::new(taken)))
    }
}

const fn is_connected(vm: &Vm) -> bool {
    vm.spec.hardware.cluster_card
}

fn unreadable(error: ReadError) -> RecordsError {
    RecordsError(Box::new(error))
}

#[async_trait]
impl Records for Replica {
    async fn vm(&self, name: &VmName) -> Result<Vec<IpAddr>, RecordsError> {
        let name = name.clone();
        let vm = self.0.read(move |view| view.vm_by_name(&name)).await.map_err(unreadable)?;
        let Some(vm) = vm.filter(is_connected) else { return Ok(Vec::new()) };
        let ipv6 = self.1.as_ref().and_then(|taken| taken.ipv6_of(&vm));
        Ok([vm.ip.into()].into_iter().chain(ipv6.map(IpAddr::V6)).collect())
    }

    async fn node(&self, name: &NodeName) -> Result<Option<Ipv4Addr>, RecordsError> {
        let name = name.clone();
        let read = self.0.read(move |view| Ok(view.node_by_name(&name)?.map(|node| gateway(node.subnet))));
        read.await.map_err(unreadable)
    }

    async fn owner(&self, ip: Ipv4Addr) -> Result<Option<Owner>, RecordsError> {
        let read = self.0.read(move |view| {
            if let Some(vm) = view.vm_by_ip(ip)?.filter(is_connected) {
                return Ok(Some(Owner::Vm(vm.name)));
            }
            // There are few nodes, and no index for gateway addresses: each is the first address of its subnet.
            let node = view.nodes_brief()?.into_iter().find(|node| gateway(node.subnet) == ip);
            Ok(node.map(|node| Owner::Node(node.name)))
        });
        read.await.map_err(unreadable)
    }
}
