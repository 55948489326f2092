//! Decides whether this node may start a VM with a replica. Another node may have taken the VM over while this one was off,
//! and this node's state may not show that.

use crate::{
    jobs::{Jobs, Result},
    reconcile::DesiredVm,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Mutex};
use waifud_common::{
    clock::{Clock as _, SystemClock},
    mutex::lock,
};
use waifud_model::{ids::VmId, time::Timestamp, vm::Desired};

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
        lock(&self.known).get(&vm).copied()
    }

    pub(crate) fn set(&self, vm: VmId, ownership: Ownership) {
        lock(&self.known).insert(vm, ownership);
    }

    pub(crate) fn forget(&self, vm: VmId) {
        lock(&self.known).remove(&vm);
    }
}

impl Jobs {
    /// Why the guest must not be started yet.
    pub(crate) async fn why_not_start(
        &self,
        DesiredVm { vm, overridden_at, .. }: &DesiredVm,
    ) -> Result<Option<String>> {
        let (name, Some(replica)) = (&vm.name, &vm.moves.replica) else {
            self.ownership.set(vm.id, Ownership::Owner);
            return Ok(None);
        };
        let other = &replica.name;
        let why = match self.ownership.of(vm.id) {
            Some(Ownership::Replaced(epoch)) if epoch > vm.moves.epoch => format!(
                "{other} has taken it over, which this node's state lacks. If waifuctl doctor says that their histories \
                 differ, run here: waifud rejoin"
            ),
            Some(_) => return Ok(None),
            None => {
                let is_asked_for = vm.power_at.max(*overridden_at) > Some(self.ownership.started);
                let has_majority =
                    self.notes.is_current() && self.consensus.status().borrow().voters.len() >= VOTERS_MIN;
                let is_on = self.hypervisor.find(vm.id).await?.is_some_and(|domain| domain.state.is_active());
                if is_on
                    || (is_asked_for && vm.desired != Desired::Stopped)
                    || (has_majority && self.record(vm.id).await.is_ok())
                {
                    self.ownership.set(vm.id, Ownership::Owner);
                    return Ok(None);
                }
                format!(
                    "{other} has its replica, and has not confirmed yet that it did not take it over. If you are sure: \
                     waifuctl start {name}"
                )
            }
        };
        Ok(Some(why).filter(|_| vm.desired != Desired::Stopped))
    }
}
