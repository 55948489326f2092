//! Replicas at the same log index have the same state, even if they reached it at different times.

use super::{ClusterView, Invariant};
use std::collections::BTreeMap;
use waifud_model::{digest::Blake3, ids::NodeId};

/// The digest at each index, and the first node that had it.
#[derive(Debug, Default)]
pub(super) struct Agreement(BTreeMap<u64, (Blake3, NodeId)>);

impl Invariant for Agreement {
    fn name(&self) -> &'static str {
        "replicas at the same index are equal"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        for replica in view.replicas {
            let (digest, first) = *self.0.entry(replica.index).or_insert((replica.digest, replica.node));
            if digest != replica.digest {
                let index = replica.index;
                return Err(format!("at index {index}, {} differs from {first}", replica.node));
            }
        }
        Ok(())
    }
}
