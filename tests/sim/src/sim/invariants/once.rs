//! A request has at most one effect, however often it was sent. A request that certainly failed has none, and every VM belongs
//! to a request.

use super::{ClusterView, Invariant};
use crate::sim::oracle::AttemptOutcome;
use std::collections::BTreeMap;
use waifud_model::ids::VmId;

/// The VM that each request created.
#[derive(Debug, Default)]
pub(super) struct Once(BTreeMap<usize, VmId>);

impl Invariant for Once {
    fn name(&self) -> &'static str {
        "a request has one effect"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        if let Some(first) = view.oracle.contradictions.first() {
            return Err(first.clone());
        }
        for vm in view.replicas.iter().flat_map(|replica| replica.state.vms.values()) {
            let Some(minted) = view.oracle.minted.get(&vm.id) else {
                return Err(format!("no request created VM {}", vm.id));
            };
            if minted.outcome == AttemptOutcome::Never {
                return Err(format!("VM {} exists, although its creation certainly failed", vm.id));
            }
            let key = &view.oracle.requests[minted.request].key.key;
            let first = *self.0.entry(minted.request).or_insert(vm.id);
            if first != vm.id {
                return Err(format!("request {key} created VM {first} and VM {}", vm.id));
            }
            if vm.node != minted.node {
                return Err(format!("VM {} was placed on {} and is on {}", vm.id, minted.node, vm.node));
            }
        }
        Ok(())
    }
}
