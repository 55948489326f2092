//! Nothing is left of a VM that the state no longer has, because another VM may have its address.

use super::{ClusterView, Invariant};
use std::collections::BTreeMap;
use waifud_model::ids::VmId;

/// The last index at which each VM existed.
#[derive(Debug, Default)]
pub(super) struct Gone(BTreeMap<VmId, u64>);

impl Invariant for Gone {
    fn name(&self) -> &'static str {
        "nothing is left of deleted VMs"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        for replica in view.replicas {
            for vm in replica.state.vms.keys() {
                let last = self.0.entry(*vm).or_default();
                *last = replica.index.max(*last);
            }
        }
        for replica in view.replicas {
            let vms = &replica.state.vms;
            let gone = self.0.iter().filter(|(vm, last)| **last < replica.index && !vms.contains_key(vm));
            for (vm, _) in gone {
                if let Some(host) = view.hosts.iter().find(|host| host.has(*vm)) {
                    let (node, index) = (replica.node, replica.index);
                    return Err(format!(
                        "on {node} VM {vm} is gone at index {index}, but {} still has its domain or disks",
                        host.name
                    ));
                }
            }
        }
        Ok(())
    }
}
