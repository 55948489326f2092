//! Which addresses are reserved and in use on this node.

use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};
use tokio::time::Instant;
use waifud_model::{ids::VmId, vm::Vm};
use waifud_net::{GuestNetwork, NetworkError, Reservation};

/// How long a list of reservations may be reused. Each listing returns all of them, and many tasks need it.
const LISTING: Duration = Duration::from_secs(5);

/// A cache of the listed reservations, updated with our own changes.
#[derive(Debug, Default)]
pub(super) struct Reserved {
    listed: Mutex<Option<(Instant, BTreeSet<Reservation>)>>,
    /// Allows one listing at a time; other tasks wait for it and share the result.
    listing: tokio::sync::Mutex<()>,
    vm_addresses: Mutex<BTreeMap<Ipv4Addr, VmId>>,
    unused: Mutex<BTreeSet<VmId>>,
    /// The addresses of the guests that were on in the last listing, including guests that the cluster does not know.
    running: Mutex<BTreeMap<VmId, Ipv4Addr>>,
}

impl Reserved {
    pub(super) fn set_vms<'a>(&self, vms: impl Iterator<Item = &'a Vm> + Clone) {
        *self.vm_addresses.lock() = vms.clone().map(|vm| (vm.ip, vm.id)).collect();
        *self.unused.lock() = vms.filter(|vm| !vm.spec.hardware.cluster_card).map(|vm| vm.id).collect();
    }

    /// Whether the VM has a card for its address.
    pub(super) fn is_used(&self, vm: VmId) -> bool {
        !self.unused.lock().contains(&vm)
    }

    pub(super) fn set_running(&self, addresses: BTreeMap<VmId, Ipv4Addr>) {
        *self.running.lock() = addresses;
    }

    pub(super) fn other_guest_at(&self, vm: &Vm) -> Option<VmId> {
        self.running.lock().iter().find(|(id, ip)| **ip == vm.ip && **id != vm.id).map(|(id, _)| *id)
    }

    pub(super) fn vm_at(&self, ip: Ipv4Addr) -> Option<VmId> {
        self.vm_addresses.lock().get(&ip).copied()
    }

    pub(super) fn address(&self, vm: VmId) -> Option<Ipv4Addr> {
        self.vm_addresses.lock().iter().find(|(_, whose)| **whose == vm).map(|(ip, _)| *ip)
    }

    pub(super) async fn has(&self, network: &dyn GuestNetwork, vm: &Vm) -> Result<bool, NetworkError> {
        let desired = reservation(vm);
        self.any(network, |listed| *listed == desired).await
    }

    /// True if the address is reserved, but not for a VM in this node's records.
    pub(super) async fn has_only(&self, network: &dyn GuestNetwork, ip: Ipv4Addr) -> Result<bool, NetworkError> {
        let taken = self.vm_addresses.lock().contains_key(&ip);
        Ok(!taken && self.any(network, |listed| listed.ip == ip).await?)
    }

    async fn any(
        &self,
        network: &dyn GuestNetwork,
        is_it: impl Fn(&Reservation) -> bool,
    ) -> Result<bool, NetworkError> {
        let _turn = self.listing.lock().await;
        let fresh = self.listed.lock().as_ref().is_some_and(|(at, _)| at.elapsed() < LISTING);
        if !fresh {
            let all = network.reserved().await?.into_iter().collect();
            *self.listed.lock() = Some((Instant::now(), all));
        }
        Ok(self.listed.lock().as_ref().is_some_and(|(_, all)| all.iter().any(is_it)))
    }

    pub(super) fn add(&self, vm: &Vm) {
        let new = reservation(vm);
        if let Some((_, all)) = self.listed.lock().as_mut() {
            all.retain(|old| !old.collides(&new));
            all.insert(new);
        }
    }

    pub(super) fn forget(&self, ip: Ipv4Addr) {
        if let Some((_, all)) = self.listed.lock().as_mut() {
            all.retain(|old| old.ip != ip);
        }
    }
}

fn reservation(vm: &Vm) -> Reservation {
    Reservation { ip: vm.ip, mac: vm.mac }
}
