//! Moves VMs to other nodes, and takes them from there. A [replica](crate::replicas) is a move that is prepared and kept fresh.
//!
//! ```text
//!   source:  survey ─► Begin is recorded ─► source (steps) ─► outgoing (disks, guest) ─► Switched or Undone ─► end
//!   target:                                 target (takes them; the guest stays paused) ──────────────────────► end
//! ```
//!
//! Each node takes the steps at the end by itself, when its replica shows how the move has ended. The target never resumes or starts the
//! guest before that, so undoing a move never loses a write.
//!
//! A move to another node is in the VM's record, as phases (`model::migration`). The source leads it and ends it, because only
//! it knows whether the guest has left. Disks and libvirt's sockets share a QUIC connection of their own.

mod arrival;
mod end;
mod error;
mod judge;
pub(crate) mod link;
mod notes;
pub(crate) mod outgoing;
mod returns;
mod source;
mod survey;
mod target;

pub use error::MoveError;

pub use link::{Link, Links};
pub use notes::MoveNotes;

use crate::{
    jobs::{Jobs, Result, on_file},
    reconcile::{DomainDefaults, Observations},
    usage::History,
};
use std::{sync::Arc, time::Duration};
use waifud_hypervisor::{DomainState, PauseReason, serial::SerialLogs};
use waifud_model::{
    ids::{NodeId, VmId},
    vm::Vm,
};
use waifud_storage::images::ImageStore;

/// How long to wait before a step that has failed is repeated. Code that polls, because no event would wake it, waits as long.
pub(crate) const AGAIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Migrator {
    pub me: NodeId,
    pub jobs: Arc<Jobs>,
    pub links: Arc<dyn Links>,
    pub images: Arc<dyn ImageStore>,
    pub domains: DomainDefaults,
    pub logs: SerialLogs,
    pub usage: History,
    pub observations: Arc<dyn Observations>,
}

impl Migrator {
    pub(crate) async fn read(&self, vm: VmId) -> Result<Option<Vm>> {
        Ok(self.jobs.consensus.read(move |view| view.vm(vm)).await?)
    }

    pub(crate) async fn remove_guest(&self, vm: VmId) -> Result<()> {
        let hypervisor = &self.jobs.hypervisor;
        hypervisor.force_stop(vm).await?;
        hypervisor.undefine(vm).await?;
        hypervisor.end_migration(vm).await?;
        let logs = self.logs.clone();
        on_file(logs.path(vm), move |_| logs.remove(vm)).await
    }

    /// Makes sure that the guest is not being sent, and returns its state.
    async fn end_sending(&self, vm: VmId) -> Result<Option<DomainState>> {
        let hypervisor = &self.jobs.hypervisor;
        hypervisor.end_migration(vm).await?;
        let state = hypervisor.find(vm).await?.map(|domain| domain.state);
        if state == Some(DomainState::Paused(PauseReason::Busy)) {
            hypervisor.resume(vm).await?;
        }
        Ok(state)
    }
}
