//! Consensus never halts on any node, because no simulated fault justifies it.

use super::{ClusterView, Invariant};

/// Checks the nodes' own status.
#[derive(Debug)]
pub(super) struct NotHalted;

impl Invariant for NotHalted {
    fn name(&self) -> &'static str {
        "no node halts"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        let halted = |replica: &super::Replica| Some((replica.node, replica.halted.clone()?));
        match view.replicas.iter().find_map(halted) {
            Some((node, why)) => Err(format!("consensus halted on {node}: {why}")),
            None => Ok(()),
        }
    }
}
