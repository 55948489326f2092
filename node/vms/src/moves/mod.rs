//! Moves VMs to other nodes, and takes them from there. A [replica](crate::replicas) is a move that is prepared and kept fresh.
//!
//! ```text
//!   source:  survey ─► Begin is recorded ─► source (steps) ─► outgoing (disks, guest) ─► Switched or Undone ─► settle
//!   target:                                 target (takes them; the guest stays paused) ──────────────────────► settle
//! ```
//!
//! Each node settles by itself, when its replica shows how the move has ended. The target never resumes or starts the
//! guest before that, so undoing a move never loses a write.

mod error;
pub(crate) mod link;
mod notes;
pub(crate) mod outgoing;
mod source;
mod survey;
mod target;

pub use error::MoveError;

pub use link::{Link, Links};
pub use notes::MoveNotes;

use crate::{
    failover::ownership::Ownership,
    jobs::{Jobs, Result, on_file, queue::Work},
    reconcile::{Observations, Reconciler},
    usage::History,
};
use notes::MoveNote;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use waifud_common::causes::chain;
use waifud_hypervisor::{DomainState, OffReason, PauseReason, serial::SerialLogs};
use waifud_model::{
    ids::{NodeId, VmId},
    migration::MigrationPhase,
    vm::{Desired, Vm},
};
use waifud_storage::{images::ImageStore, volumes::Which};
use waifud_tasks::Periodic;

/// How long to wait before a step that has failed is repeated. Code that polls, because no event would wake it, waits as long.
pub(crate) const AGAIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Migrator {
    pub me: NodeId,
    pub jobs: Arc<Jobs>,
    pub links: Arc<dyn Links>,
    pub images: Arc<dyn ImageStore>,
    pub logs: SerialLogs,
    pub usage: History,
    pub reconciler: Arc<Reconciler>,
    pub observations: Arc<dyn Observations>,
}

impl Migrator {
    /// Runs one task for each VM that is moving, and one for each with a replica. Never returns.
    pub async fn maintain(self: Arc<Self>, periodic: Periodic) {
        tokio::join!(self.jobs.moves.due.serve(|vm| Arc::clone(&self).follow(vm)), self.maintain_replicas(periodic));
    }

    pub(crate) async fn read(&self, vm: VmId) -> Result<Option<Vm>> {
        Ok(self.jobs.consensus.read(move |view| view.vm(vm)).await?)
    }

    async fn follow(self: Arc<Self>, vm: VmId) {
        let mut applied = self.jobs.consensus.applied();
        let mut last_error = None;
        loop {
            applied.mark_unchanged();
            match async {
                self.lead(vm).await?;
                self.settle(vm).await
            }
            .await
            {
                Ok(true) => {
                    self.jobs.replicas.wake(vm);
                    return self.jobs.wake(vm);
                }
                Ok(false) => drop(timeout(AGAIN, applied.changed()).await),
                Err(error) => {
                    let error = chain(&error);
                    if last_error.replace(error.clone()).is_none_or(|last| last != error) {
                        tracing::warn!(%vm, error, "could not complete a move; trying again");
                    }
                    sleep(AGAIN).await;
                }
            }
        }
    }

    /// Does what the end of a move asks of this node. Returns whether that is done.
    async fn settle(&self, vm: VmId) -> Result<bool> {
        let Some(note) = self.jobs.moves.of(vm) else { return Ok(true) };
        let id = note.id;
        let notes = Arc::clone(&self.jobs.notes);
        let is_current = notes.is_current();
        let read = self.jobs.consensus.read(move |view| {
            let record = view.vm(vm)?;
            if record.as_ref().and_then(|record| record.moves.current.as_ref()).is_some_and(|current| current.id == id)
            {
                return Ok(None);
            }
            Ok(Some((view.migration_end(vm, id)?, record.map_or(Ok(None), |record| notes.as_here(view, record))?)))
        });
        let Some((end, here)) = read.await? else { return Ok(false) };
        if let (true, Some(record)) = (note.is_incoming, &here)
            && (end == Some(MigrationPhase::Switched) || (end.is_none() && is_current))
        {
            return self.arrive(record, &note).await.map(|()| true);
        }
        if end.is_none() && !is_current {
            return Ok(false);
        }
        let _turn = self.jobs.queue(vm).start(Work::Job).await;
        // The target may have taken another offer meanwhile.
        if self.jobs.moves.of(vm).is_none_or(|now| now.id != id) {
            return Ok(false);
        }
        if !note.is_incoming && end != Some(MigrationPhase::Switched) {
            self.jobs.merge_covers(vm).await?;
        }
        let _disks = self.jobs.exclusive(vm).await;
        if !note.is_incoming && end == Some(MigrationPhase::Undone) {
            self.jobs.pools.reclaim(vm, &note.shared, id).await?;
        }
        match (note.is_incoming, end) {
            (true, Some(MigrationPhase::Undone)) => self.discard(vm, &note).await?,
            // The VM was deleted before it was started here. Reconcile removes it.
            (true, Some(_)) => {}
            // No record says what these disks are, so they are kept, and listed as unclaimed.
            (true, None) => self.remove_guest(vm).await?,
            (false, Some(MigrationPhase::Switched)) => self.depart(vm, note).await?,
            (false, Some(_)) if here.is_some() => self.stay(vm, &note).await?,
            // A failover or a deletion has ended it, so the guest must not go on.
            (false, Some(_)) => self.jobs.hypervisor.end_migration(vm).await?,
            (false, None) => {}
        }
        self.jobs.moves.remove(vm).await.map(|()| true)
    }

    /// The guest is resumed first, because it stands still until then.
    async fn arrive(&self, vm: &Vm, note: &MoveNote) -> Result<()> {
        let Jobs { hypervisor, pools, moves, .. } = &*self.jobs;
        let is_on = !hypervisor.open_files(vm.id).await?.is_empty();
        if is_on && vm.desired == Desired::Running {
            self.jobs.register_guest(vm.id).await?;
            hypervisor.resume(vm.id).await?;
        }
        if !note.shared.is_empty() {
            // Detached disks were lent with the others.
            pools.leave_others(vm.id, &Which::of(&note.disks)).await?;
        }
        if is_on {
            self.jobs.adopt_firmware(vm.id, note.disks.disk_life).await?;
        }
        hypervisor.end_migration(vm.id).await?;
        self.jobs.ownership.set(vm.id, Ownership::Owner);
        self.jobs.queue(vm.id).state().has_arrived = true;
        self.jobs.queue(vm.id).need_upkeep();
        moves.remove(vm.id).await
    }

    pub(crate) async fn remove_guest(&self, vm: VmId) -> Result<()> {
        let hypervisor = &self.jobs.hypervisor;
        hypervisor.force_stop(vm).await?;
        hypervisor.undefine(vm).await?;
        hypervisor.end_migration(vm).await?;
        let logs = self.logs.clone();
        on_file(logs.path(vm), move |_| logs.remove(vm)).await
    }

    /// Deletes the target's copy of a VM that never ran there.
    async fn discard(&self, vm: VmId, note: &MoveNote) -> Result<()> {
        self.remove_guest(vm).await?;
        match note.replica {
            Some(replica) => Ok(self.jobs.pools.step_back(vm, &Which::of(&note.disks), replica).await?),
            None => Ok(self.jobs.pools.abandon(vm, &note.pools).await?),
        }
    }

    async fn depart(&self, vm: VmId, note: MoveNote) -> Result<()> {
        let MoveNote { id, name, ip, disks, leaves_snapshots, replica, is_live, shared, .. } = note;
        self.jobs.ownership.forget(vm);
        self.jobs.notes.note_departure(vm).await?;
        self.remove_guest(vm).await?;
        self.reconciler.release_address(vm, ip).await?;
        // After a restart, the target shuts the old guest out as in a failover, so that a drill tries that too.
        if is_live {
            self.jobs.pools.sign_off(vm, &shared).await?;
        }
        let Some(replica) = replica else {
            return Ok(self.jobs.pools.depart(id, (vm, name), &disks, leaves_snapshots).await?);
        };
        self.jobs.pools.step_back(vm, &Which::of(&disks), replica).await?;
        self.publish_point(vm).await
    }

    /// Lets the source's guest go on. If it had left, reconcile starts it in a new domain.
    async fn stay(&self, vm: VmId, note: &MoveNote) -> Result<()> {
        let hypervisor = &self.jobs.hypervisor;
        let life = note.disks.disk_life;
        if self.end_sending(vm).await? == Some(DomainState::Off(OffReason::Migrated)) {
            self.jobs.pools.keep_variables(vm, life, self.jobs.variables(vm, life).await?).await?;
            hypervisor.undefine(vm).await?;
        }
        Ok(())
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
