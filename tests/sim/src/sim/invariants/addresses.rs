//! No IP or MAC address belongs to two VMs at the same log index, in any replicas or between two checks, and no two domains use
//! the same IP address. The model's own rules check names, which can change between two checks.

use super::{ClusterView, Invariant};
use std::{collections::BTreeMap, net::Ipv4Addr};
use waifud_model::{
    ids::VmId,
    vm::{Mac, Vm},
};

/// The addresses of each VM and the log indexes at which it existed.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    uses: BTreeMap<VmId, AddressUse>,
}

#[derive(Debug)]
struct AddressUse {
    ip: Ipv4Addr,
    mac: Mac,
    /// The first and the last index at which it was seen.
    from: u64,
    to: u64,
}

impl Invariant for Addresses {
    fn name(&self) -> &'static str {
        "addresses are unique"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        for replica in view.replicas {
            for vm in replica.state.vms.values() {
                self.see(vm, replica.index)?;
            }
        }
        domains(view)
    }
}

impl Addresses {
    fn see(&mut self, vm: &Vm, index: u64) -> Result<(), String> {
        let fresh = || AddressUse { ip: vm.ip, mac: vm.mac, from: index, to: index };
        let used = self.uses.entry(vm.id).or_insert_with(fresh);
        if (used.ip, used.mac) != (vm.ip, vm.mac) {
            return Err(format!("VM {} had {used:?} and is now {vm:?}", vm.id));
        }
        (used.from, used.to) = (used.from.min(index), used.to.max(index));
        let (from, to) = (used.from, used.to);
        let shares = |other: &AddressUse| other.ip == vm.ip || other.mac == vm.mac;
        let other =
            self.uses.iter().find(|(id, other)| **id != vm.id && shares(other) && other.from <= to && from <= other.to);
        other.map_or(Ok(()), |(id, other)| Err(format!("VM {id} ({other:?}) and VM {} share an address", vm.id)))
    }
}

/// Checks the addresses of domains. A domain keeps its address until it is undefined, so this finds addresses that were reused
/// too early.
fn domains(view: &ClusterView<'_>) -> Result<(), String> {
    let mut holders: BTreeMap<Ipv4Addr, VmId> = BTreeMap::new();
    for host in view.hosts {
        for vm in view.oracle.minted.keys() {
            let Some(spec) = host.hypervisor.spec(*vm) else { continue };
            if let Some(other) = holders.insert(spec.nic.ip, *vm)
                && other != *vm
            {
                return Err(format!("the domains of VM {other} and VM {vm} both use {}", spec.nic.ip));
            }
        }
    }
    Ok(())
}
