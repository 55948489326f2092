//! What commands say about the ways to a VM: its forwards, and its cards in the LAN.

use crate::{
    context::Context,
    route,
    views::forward::{arguments, places, target},
};
use waifud_api::{client::Endpoint, forward::Forward, vm::Vm};
use waifud_model::{observed::VmState, vm::Mac};

/// The most addresses to name for one forward. `net forward list -o wide` has all.
const PLACES_MAX: usize = 3;

/// Empty if they cannot be listed, because the command that asks has succeeded.
async fn forwards(context: &Context, vm: &Vm) -> Vec<Forward> {
    context.client.forwards(Some(&vm.name)).await.map(|answer| answer.value).unwrap_or_default()
}

/// Says how a VM can be reached from this machine.
pub(super) async fn explain(context: &Context, vm: &Vm) {
    if !vm.hardware.cluster_card && vm.hardware.bridges.is_empty() {
        context.hint(&format!("{0} has no network card; to give it one:  waifuctl set {0} --bridge BRIDGE", vm.name));
    }
    if context.quiet || !vm.hardware.cluster_card {
        return;
    }
    let when = if vm.status.state == VmState::Running && vm.status.silent.is_none() { "" } else { "when it runs, " };
    let forwards = forwards(context, vm).await;
    let open = forwards.iter().filter(|forward| forward.warnings.is_empty());
    for place in open.flat_map(|forward| places(forward).take(PLACES_MAX)) {
        context.hint(&format!("{when}{} is reachable at {place}", vm.name));
    }
    forwards.iter().flat_map(|forward| &forward.warnings).for_each(|warning| context.hint(warning));
    if forwards.is_empty() && vm.hardware.bridges.is_empty() && context.terminal.err {
        let is_routed = matches!(context.client.endpoint(), Endpoint::Unix(_)) || route::has_route_to(vm.ip);
        let who = match is_routed {
            true => format!("this machine reaches {}, but other computers need a route", vm.ip),
            false => format!("this machine has no route of its own to {}", vm.ip),
        };
        context.hint(&format!("{who}; to open a port:  waifuctl net forward add {} 8080:80", vm.name));
    }
}

/// Names the forwards that are deleted with these VMs.
pub(super) async fn list_going(context: &Context, vms: &[Vm]) {
    if vms.is_empty() {
        return;
    }
    let all = context.client.forwards(None).await.map(|answer| answer.value).unwrap_or_default();
    for vm in vms {
        let own = Vec::from_iter(all.iter().filter(|forward| forward.vm.as_ref() == Some(&vm.name)).map(arguments));
        if !own.is_empty() {
            context.hint(&format!("these forwards go with {}: {}", vm.name, own.join("; ")));
        }
    }
}

/// Names the forwards that a copy of `original` joins by its labels, because the cluster is too old for passive VMs.
pub(super) async fn warn_of_copy(context: &Context, original: &Vm, copy: &str) {
    for forward in forwards(context, original).await.iter().filter(|forward| forward.labels.is_some()) {
        let (labels, opening) = (target(forward), &forward.opening);
        context.hint(&format!("warning: {copy} has {labels}, so it gets connections of the forward {opening}"));
    }
}

/// Says what a guest needs for cards that it did not have at its first boot.
pub(super) fn explain_new_cards(context: &Context, vm: &Vm, had: &[Mac]) {
    for (mac, bridge) in vm.bridge_macs.iter().zip(&vm.hardware.bridges).filter(|(mac, _)| !had.contains(mac)) {
        context.hint(&format!(
            "the card on {bridge} has the MAC address {mac}. If waifuctl ip --lan {} finds no address, the guest does not run \
             DHCP on it: see \"Configuring a card in the guest\" in network.md",
            vm.name
        ));
    }
}
