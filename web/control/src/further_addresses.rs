//! Decides which VM has each further address now. Pure.
//!
//! Guests that share an address agree among themselves, as keepalived does. Their nodes ask them by ARP, and report the answers.

use crate::ports::Observed;
use std::{collections::BTreeMap, net::Ipv4Addr};
use waifud_model::vm::Vm;

/// The VMs that may use each further address, the oldest first.
pub fn users(vms: &[Vm]) -> BTreeMap<Ipv4Addr, Vec<&Vm>> {
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for vm in vms {
        vm.further_addresses().iter().for_each(|address| users.entry(*address).or_default().push(vm));
    }
    users.values_mut().for_each(|vms| vms.sort_by_key(|vm| (vm.created_at, vm.id)));
    users
}

/// Whether a guest has answered for an address, by the last report of its node.
pub fn answers(vm: &Vm, address: Ipv4Addr, observed: &Observed) -> bool {
    observed.seen(vm.node).and_then(|seen| seen.further.get(&vm.id)).is_some_and(|all| all.contains(&address))
}

/// The oldest VM that answers for each address. One on a silent node comes next, because its guest may well run.
pub fn holders<'a>(vms: &'a [Vm], observed: &Observed) -> BTreeMap<Ipv4Addr, &'a Vm> {
    let holder = |(address, users): (Ipv4Addr, Vec<&'a Vm>)| {
        let rank = |vm: &&Vm| (!answers(vm, address, observed), observed.alive(vm.node).is_none());
        Some((address, users.into_iter().min_by_key(rank)?))
    };
    users(vms).into_iter().filter_map(holder).collect()
}
