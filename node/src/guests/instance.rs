//! The metadata that a guest may learn about itself. This is the only place that builds an [`Instance`] from records of
//! the replica.

use std::{collections::BTreeSet, net::Ipv4Addr};
use waifud_cloudinit::{Instance, instance::Cards};
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    cloud_init::CloudDefaults,
    hardware::{BRIDGES_MAX, bridge_mac},
    network,
    node::Node,
    vm::Vm,
};

/// The instance of `vm`. None while the replica does not contain its owner, which `apply` prevents.
pub(crate) fn describe(view: &View<'_>, vm: &Vm, mtu: u16) -> Result<Option<Instance>, ReadError> {
    let Some(owner) = view.node(vm.node)? else { return Ok(None) };
    Ok(Some(build(vm, &owner, view.cloud_defaults()?, mtu)))
}

/// The same, if owner and defaults have been read already.
pub(crate) fn build(vm: &Vm, owner: &Node, defaults: CloudDefaults, mtu: u16) -> Instance {
    let gateway: Ipv4Addr = network::gateway(owner.subnet);
    Instance {
        id: vm.id,
        instance: vm.instance,
        name: vm.name.clone(),
        ip: vm.ip,
        subnet: network::subnet_of(vm.ip, owner.subnet.prefix_len()),
        gateway,
        mac: vm.mac,
        dns: vec![gateway],
        mtu,
        arch: owner.capacity.arch,
        cpus: vm.spec.cpus,
        memory: vm.spec.memory,
        cloud_init: vm.spec.cloud_init.clone(),
        defaults,
        node: owner.name.clone(),
        template: vm.spec.image.template.clone(),
        created_at: vm.created_at,
        labels: vm.spec.labels.clone(),
        guest_id: vm.history.identity.map(|identity| identity.id),
        cards: cards(vm),
    }
}

fn cards(vm: &Vm) -> Cards {
    let hardware = &vm.spec.hardware;
    let assigned = (0..).take(BRIDGES_MAX).map(|number| bridge_mac(vm.mac.last_octets(), number));
    let possible: BTreeSet<_> = assigned.chain(hardware.macs.chosen()).filter(|_| hardware.lan_dhcp).collect();
    Cards {
        lacks_cluster_card: !hardware.cluster_card,
        configured: vm.spec.generates_network_config().then(|| vm.bridge_macs()),
        possible: possible.into_iter().collect(),
    }
}
