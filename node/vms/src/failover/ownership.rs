//! What shows whether this node may start a VM with a replica. Another node may have taken the VM over while this one was off,
//! and this node's state may not show that.

use crate::{
    jobs::{Jobs, Result},
    reconcile::{DesiredVm, Owner},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{ids::VmId, time::Timestamp, vm::Vm};

/// With fewer voters, the other node can have begun a history of its own.
const VOTERS_MIN: usize = 3;

/// Whether a node still owns a VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ownership {
    Owner,
    /// The replica's node has taken it over, in this epoch.
    Replaced(u32),
}

/// What this run of the daemon has learned.
#[derive(Debug)]
pub(crate) struct KnownOwnership {
    started: Timestamp,
    known: Mutex<BTreeMap<VmId, Ownership>>,
}

impl Default for KnownOwnership {
    fn default() -> Self {
        Self { started: SystemClock.now(), known: Mutex::default() }
    }
}

impl KnownOwnership {
    pub(crate) fn of(&self, vm: VmId) -> Option<Ownership> {
        self.known.lock().get(&vm).copied()
    }

    pub(crate) fn set(&self, vm: VmId, ownership: Ownership) {
        self.known.lock().insert(vm, ownership);
    }

    /// The answer of the replica's node, if one has come meanwhile, counts for more.
    pub(crate) fn confirm(&self, vm: &Vm) {
        let mut known = self.known.lock();
        if vm.moves.replica.is_none() || !known.contains_key(&vm.id) {
            known.insert(vm.id, Ownership::Owner);
        }
    }

    pub(crate) fn forget(&self, vm: VmId) {
        self.known.lock().remove(&vm);
    }
}

impl Jobs {
    pub(crate) async fn owner(&self, DesiredVm { vm, overridden_at, .. }: &DesiredVm) -> Result<Owner> {
        let is_agreed = || self.notes.is_current() && self.consensus.status().borrow().voters.len() >= VOTERS_MIN;
        // Without a replica, the plan does not look at these.
        let matters = vm.moves.replica.is_some();
        Ok(match self.ownership.of(vm.id) {
            Some(Ownership::Owner) => Owner::Confirmed,
            Some(Ownership::Replaced(epoch)) => Owner::Replaced(epoch),
            None => Owner::Unconfirmed {
                is_on: matters && self.hypervisor.find(vm.id).await?.is_some_and(|domain| domain.state.is_active()),
                is_asked_for: vm.power_at.max(*overridden_at) > Some(self.ownership.started),
                has_majority: matters && is_agreed() && self.record(vm.id).await.is_ok(),
            },
        })
    }
}
