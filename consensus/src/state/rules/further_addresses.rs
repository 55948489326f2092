//! The rule for the further addresses of a VM. Since feature level 5.

use super::{super::view::View, RuleError, bad};
use std::net::Ipv4Addr;
use waifud_model::{
    network,
    vm::{Vm, VmSpec},
};

/// Refuses an address that a VM gains and cannot have.
pub(super) fn are_usable(view: View<'_>, before: Option<&VmSpec>, after: &VmSpec) -> Result<(), RuleError> {
    let is_new = |ip: &&Ipv4Addr| before.is_none_or(|before| !before.further_addresses.contains(*ip));
    for ip in after.further_addresses.iter().filter(is_new) {
        if let Some(why) = obstacle(view, *ip)? {
            bad("further_addresses", format!("{ip} {why}"))?;
        }
    }
    Ok(())
}

/// The same for a new VM. One that comes back only loses the addresses that others have got meanwhile.
pub(super) fn of_new(view: View<'_>, vm: &mut Vm, is_back: bool) -> Result<(), RuleError> {
    if is_back {
        let mut usable = Vec::new();
        for ip in vm.spec.further_addresses.iter().filter(|ip| **ip != vm.ip) {
            usable.extend(obstacle(view, *ip)?.is_none().then_some(*ip));
        }
        vm.spec.further_addresses = usable.into_iter().collect();
    } else if vm.spec.further_addresses.contains(&vm.ip) {
        bad("further_addresses", format!("{} is the VM's own address; take one near the end of the subnet", vm.ip))?;
    }
    are_usable(view, None, &vm.spec)
}

fn obstacle(view: View<'_>, ip: Ipv4Addr) -> Result<Option<String>, RuleError> {
    // Laptops and routers know only the way to the hosts' subnets.
    Ok(if !view.hosts()?.iter().any(|host| network::is_guest(host.subnet, ip)) {
        Some("is no address for guests in the subnet of a host; waifuctl net lists the subnets".to_owned())
    } else if let Some(holder) = view.vm_by_ip(ip)? {
        Some(format!("belongs to VM {}", holder.name))
    } else {
        view.withheld_addresses(None)?.contains(&ip).then(|| "belongs to a VM that an older state lacks".to_owned())
    })
}
