//! Cuts a guest off the network that a restore or a failover has replaced, while libvirt is down and cannot switch it off, or may
//! hang on it because its shared pool is lost.

use crate::jobs::{Jobs, Result};
use std::{sync::Arc, time::Duration};
use waifud_consensus::state::VmBrief;
use waifud_hypervisor::Health;
use waifud_model::{ids::NodeId, storage::PoolHealth};
use waifud_tasks::{Next, Periodic};

const LOOK_EVERY: Duration = Duration::from_secs(2);

impl Jobs {
    /// Never returns.
    pub async fn watch_replaced(self: Arc<Self>, me: NodeId, periodic: Periodic) {
        let health = self.hypervisor.health();
        let work = periodic.work("replaced guests", LOOK_EVERY).woken_by(health.clone()).woken_by(self.pools.changes());
        let round = async move || {
            let mut shared = self.observer.pools(me);
            shared.retain(|pool, _| self.pools.is_shared(pool));
            let has_lost_one = shared.values().any(|pool| pool.health == PoolHealth::Unavailable);
            if !has_lost_one && matches!(*health.borrow(), Health::Up | Health::Unknown) {
                return Ok(if self.pools.has_shared() { Next::Interval } else { Next::WhenWoken });
            }
            self.silence_replaced(me).await?;
            Ok(Next::Interval)
        };
        work.run(round).await;
    }

    /// The old guest has the MAC addresses of the VM that runs elsewhere now.
    async fn silence_replaced(&self, me: NodeId) -> Result<()> {
        let mut macs = Vec::new();
        for VmBrief { vm, .. } in self.consensus.read(|view| view.vms_brief()).await? {
            let has_replaced = vm.history.identity.is_some() || vm.moves.epoch > 0;
            if vm.node == me || !has_replaced || self.moves.of(vm.id).is_some() {
                continue;
            }
            // An older state may only lack that the VM has come here.
            if self.notes.has_lost(&vm).await? || self.pools.places(vm.id).await?.is_empty() {
                macs.extend(super::cards_of(&vm));
            }
        }
        if !macs.is_empty() && self.notes.is_current() && self.network.switch_ports(&macs, false).await? {
            tracing::warn!("cut a replaced guest off the network, because libvirt cannot switch it off");
        }
        Ok(())
    }
}
