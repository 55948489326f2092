//! Implements [`Records`] with the local replica of the state. The data may be slightly behind the rest of the
//! cluster, but lookups never wait for another node.

use super::{Owner, Records, RecordsError};
use async_trait::async_trait;
use std::net::Ipv4Addr;
use waifud_consensus::{Handle, ReadError};
use waifud_model::{
    name::{NodeName, VmName},
    network::gateway,
    vm::Vm,
};

/// Names from this node's copy of the state.
#[derive(Debug)]
pub struct Replica(Handle);

impl Replica {
    pub const fn new(handle: Handle) -> Self {
        Self(handle)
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
    async fn vm(&self, name: &VmName) -> Result<Option<Ipv4Addr>, RecordsError> {
        let name = name.clone();
        self.0
            .read(move |view| Ok(view.vm_by_name(&name)?.filter(is_connected).map(|vm| vm.ip)))
            .await
            .map_err(unreadable)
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
