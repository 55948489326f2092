//! A VM never runs on two nodes.

use super::{ClusterView, Invariant};
use std::collections::BTreeMap;

/// Compares the running domains of all hypervisors.
#[derive(Debug)]
pub(super) struct OneRunner;

impl Invariant for OneRunner {
    fn name(&self) -> &'static str {
        "one node runs a VM"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        let mut runners = BTreeMap::new();
        for host in view.hosts {
            for vm in host.hypervisor.active() {
                if let Some(other) = runners.insert(vm, &host.name) {
                    return Err(format!("VM {vm} runs on {other} and on {}", host.name));
                }
            }
        }
        Ok(())
    }
}
