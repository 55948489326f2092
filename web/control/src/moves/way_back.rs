//! Sends a VM back whose guest does not start after a move with a restart.
//!
//! That is an ordinary move. The copy that the first one has left is never used: it may be gone, and a start that fails may
//! have written to the disks.

use super::{begin, plan, summary};
use crate::{Control, error::ControlError, propose::Author};
use std::collections::BTreeMap;
use waifud_api::migration::MigrateQuery;
use waifud_model::{
    ids::VmId,
    migration::WayBack,
    vm::{Desired, Vm},
};

/// A single failure may pass by itself.
const FAILURES: u32 = 2;

/// For each VM, the failed attempt after which its return was last planned.
#[derive(Debug, Default)]
pub(super) struct Returns(BTreeMap<VmId, u32>);

pub(super) fn of(vm: &Vm) -> Option<&WayBack> {
    let is_open = vm.desired != Desired::Stopped && vm.moves.current.is_none();
    vm.moves.way_back.as_ref().filter(|way| is_open && way.generation == vm.generation)
}

impl Returns {
    /// Returns whether one of these VMs has not started yet.
    pub(super) async fn follow(&mut self, control: &Control, vms: &[Vm]) -> bool {
        self.0.retain(|id, _| vms.iter().any(|vm| vm.id == *id));
        let mut waits = false;
        for (vm, way) in vms.iter().filter_map(|vm| Some((vm, of(vm)?))) {
            let details = control.reconciler.details(vm.id).unwrap_or_default();
            if details.has_started {
                continue;
            }
            waits = true;
            let failures = details.last_error.and_then(|error| error.attempts).unwrap_or(0);
            if failures >= FAILURES && self.0.insert(vm.id, failures) != Some(failures) {
                let why = send_back(control, vm, way).await.unwrap_or_else(|error| Some(error.to_string()));
                why.inspect(
                    |why| tracing::warn!(vm = %vm.id, why, "a guest does not start after a move, and cannot return"),
                );
            }
        }
        waits
    }
}

/// Returns why it cannot go back. If its old node is being emptied, any other one will do.
async fn send_back(control: &Control, vm: &Vm, way: &WayBack) -> Result<Option<String>, ControlError> {
    let node = way.node;
    let to = control.consensus.read(move |view| view.node(node)).await?.filter(|node| !node.cordoned);
    let query = MigrateQuery { to: to.map(|node| node.name), pool: way.pool.clone(), ..MigrateQuery::default() };
    let author = Author::node(control);
    match plan(control, &author, vm, &query, &mut Default::default()).await? {
        (_, Some(migration)) => begin(control, &author, vm, migration).await.map(|_| None),
        (plan, None) => Ok(Some(summary(&plan).why)),
    }
}
