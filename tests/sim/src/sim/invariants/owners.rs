//! A node creates and runs domains only for its own VMs.

use super::{ClusterView, Invariant};

/// The owner is chosen together with the VM's id, and no command changes it.
#[derive(Debug)]
pub(super) struct Owners;

impl Invariant for Owners {
    fn name(&self) -> &'static str {
        "only the owner has a VM's domain"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        for host in view.hosts {
            for (vm, minted) in &view.oracle.minted {
                if minted.node != host.id && host.has(*vm) {
                    return Err(format!("{} has a part of VM {vm}, which belongs to {}", host.name, minted.node));
                }
            }
            if let Some(vm) = host.hypervisor.active().iter().find(|vm| !view.oracle.minted.contains_key(vm)) {
                return Err(format!("{} runs VM {vm}, which no request created", host.name));
            }
        }
        Ok(())
    }
}
