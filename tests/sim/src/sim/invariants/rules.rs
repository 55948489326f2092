//! The model's own invariants hold in every replica.

use super::{ClusterView, Invariant};
use waifud_model::invariant::{check, overbooked};

/// Checks the invariants of `waifud-model`.
#[derive(Debug)]
pub(super) struct Rules;

impl Invariant for Rules {
    fn name(&self) -> &'static str {
        "the model's invariants"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        for replica in view.replicas {
            if let Some(first) = check(&replica.state).into_iter().chain(overbooked(&replica.state)).next() {
                return Err(format!("on {} at index {}: {first}", replica.node, replica.index));
            }
        }
        Ok(())
    }
}
