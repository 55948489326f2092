//! The source of a move: it takes the steps that [`plan_move`] returns, until the move is no longer in the VM's record.

use super::{
    AGAIN, Migrator, arrival,
    link::{self, Request},
    notes::MoveNote,
    outgoing::Outgoing,
};
use crate::{
    jobs::{
        JobError, Result,
        queue::{Job, Work},
    },
    reconcile::{MoveAttempt, MoveStep, TargetGuest, plan_move},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use waifud_common::causes::chain;
use waifud_hypervisor::DomainState;
use waifud_model::{
    command::Command,
    ids::{TaskId, VmId},
    migration::{Migration, MigrationCommand, MigrationPhase, Mode},
    vm::{Desired, Vm},
};
use waifud_storage::volumes::VolumeError;
use waifud_tasks::{Kind, Object};

/// How long the target of a stopped VM may be away before the move is undone: enough for a reboot.
const TARGET_AWAY_FOR: Duration = Duration::from_mins(5);

const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// How often to look whether the guest has shut down.
const STOPPED_AGAIN: Duration = Duration::from_millis(250);

/// One run of a daemon for a move.
pub(crate) struct Run {
    pub(crate) job: Job,
    pub(crate) attempt: MoveAttempt,
    pub(crate) outgoing: Option<Outgoing>,
    /// Since when the target cannot be reached.
    pub(crate) away_since: Option<Instant>,
    /// Since when the move waits for the guest to shut down.
    stopping_since: Option<Instant>,
    /// The state of a guest that was on here when its move had failed. Only the record of that is left to do.
    stays: Option<DomainState>,
}

impl Migrator {
    /// The VM and its move, while this node is the source.
    pub(crate) async fn current(&self, vm: VmId, id: TaskId) -> Result<Option<(Vm, Migration)>> {
        let record = self.read(vm).await?.filter(|record| record.node == self.me);
        Ok(record.and_then(|record| {
            let current = record.moves.current.as_deref().filter(|current| current.id == id)?.clone();
            Some((record, current))
        }))
    }

    /// Waits until the move is in another phase.
    pub(crate) async fn phase_ends(&self, vm: VmId, migration: &Migration) -> Result<()> {
        let mut applied = self.jobs.consensus.applied();
        while self.current(vm, migration.id).await?.is_some_and(|(_, now)| now.phase == migration.phase) {
            drop(timeout(AGAIN, applied.changed()).await);
        }
        Ok(())
    }

    /// Takes a move to its end. Reconcile has cleared up after any earlier one.
    pub(crate) async fn lead(&self, vm: VmId, id: TaskId) -> Result<()> {
        let note = self.jobs.moves.of(vm);
        let Some((_, first)) = self.current(vm, id).await? else { return Ok(()) };
        let detail = format!("to {} ({})", first.to_name, first.mode);
        let task = self.jobs.tasks.begin_with_id(id, Kind::Migration, Object::Vm(vm), detail, first.by.clone());
        let job = self.jobs.job(vm, &task);
        // A backup is not in the queue while it waits for its target, and would be cancelled when the VM has left.
        let backup_is_running = || {
            note.is_none()
                && self.jobs.tasks.is_running(|task| task.kind == Kind::Backup && task.object == Object::Vm(vm))
        };
        let places = async {
            let mut changes = self.jobs.tasks.changes();
            if backup_is_running() {
                task.log("waiting for a backup");
            }
            while backup_is_running() && changes.changed().await.is_ok() {}
            (job.queue.start(Work::Backup).await, job.queue.start(Work::Round).await, job.queue.start(Work::Job).await)
        };
        let mut places = tokio::select! {
            biased;
            places = places => Some(places),
            _ = self.phase_ends(vm, &first), if first.phase != MigrationPhase::Cancelling => None,
            () = sleep(AGAIN), if first.phase == MigrationPhase::Cancelling => None,
        };
        let has_left = note.as_ref().is_some_and(|note| note.has_left);
        let attempt = MoveAttempt { is_interrupted: note.is_some(), has_left, ..MoveAttempt::default() };
        let mut run = Run { job, attempt, outgoing: None, away_since: None, stopping_since: None, stays: None };
        while let Some((record, migration)) = self.current(vm, id).await? {
            if let Err(error) = self.step(&mut run, &record, &migration).await {
                task.log(chain(&error));
                if run.stays.is_some() && places.is_some() {
                    match self.give_up(vm, id).await {
                        Ok(()) => places = None,
                        Err(error) => task.log(chain(&error)),
                    }
                }
                sleep(AGAIN).await;
            }
        }
        let end = self.jobs.consensus.read(move |view| view.migration_end(vm, id)).await?;
        let why = run.attempt.failure.unwrap_or_else(|| "the VM was deleted or replaced".to_owned());
        if end == Some(MigrationPhase::Switched) && first.mode == Mode::Restart {
            // Reconcile must not wait for that: it has to clear up here, or the VM could not come back.
            tokio::spawn(arrival::end_task(Arc::clone(&self.jobs), vm, first, task.clone()));
        } else {
            task.end((end != Some(MigrationPhase::Switched)).then_some(why));
        }
        // Before the work that waits in the queue, which would fail.
        if end == Some(MigrationPhase::Undone) && !self.jobs.moves.is_given_up(vm, id) {
            self.jobs.merge_covers(vm).await
        } else {
            Ok(())
        }
    }

    /// Lets snapshots and backups go on while there is no quorum to undo a move.
    async fn give_up(&self, vm: VmId, id: TaskId) -> Result<()> {
        self.jobs.merge_covers(vm).await?;
        if let Some(note) = self.jobs.moves.of(vm) {
            self.jobs.pools.reclaim(vm, &note.shared, id).await?;
        }
        self.jobs.moves.give_up(vm, id);
        Ok(())
    }

    async fn step(&self, run: &mut Run, vm: &Vm, migration: &Migration) -> Result<()> {
        let state = match migration.mode {
            _ if run.stays.is_some() => run.stays,
            // Nothing may delay the command that the guest waits for.
            Mode::Live if run.attempt.target == TargetGuest::Waits => None,
            Mode::Live if self.jobs.moves.of(vm.id).is_some() => self.end_sending(vm.id).await?,
            _ => self.jobs.hypervisor.find(vm.id).await?.map(|domain| domain.state),
        };
        if migration.phase == MigrationPhase::Stopping {
            run.attempt.stopping_for = run.stopping_since.get_or_insert_with(Instant::now).elapsed();
        }
        let step = plan_move(migration, state, &run.attempt);
        let answer = std::mem::take(&mut run.attempt.target);
        match step {
            MoveStep::Copy => return self.copy(run, vm, migration).await,
            MoveStep::AskTarget => run.attempt.target = self.ask_target(vm.id, migration, run).await,
            MoveStep::Wait => sleep(if answer == TargetGuest::Silent { AGAIN } else { STOPPED_AGAIN }).await,
            MoveStep::Advance(phase) => return self.switch(run, vm, migration, phase).await,
            MoveStep::Undo(mut why) => {
                run.stays = state.filter(|state| {
                    state.is_active() && migration.mode != Mode::Stopped && migration.phase != MigrationPhase::Stopping
                });
                run.outgoing = None;
                if migration.phase == MigrationPhase::Cancelling {
                    run.job.task.cancel();
                    let to = migration.to;
                    match self.jobs.consensus.read(move |view| view.node(to)).await? {
                        Some(target) if target.evacuation.is_none() => {}
                        Some(_) => why = format!("{why}; {} is being emptied", migration.to_name),
                        None => why = format!("{why}; {} was removed", migration.to_name),
                    }
                }
                tracing::info!(vm = %vm.id, why, "a move is being undone");
                run.attempt.failure = Some(why.clone());
                self.advance(vm.id, migration, MigrationPhase::Undone, Some(why)).await?;
            }
        }
        Ok(())
    }

    /// A failure undoes the move, except that the copy of a stopped VM waits a while for its target.
    async fn copy(&self, run: &mut Run, vm: &Vm, migration: &Migration) -> Result<()> {
        let Err(error) = self.send(run, vm, migration).await else { return Ok(()) };
        run.outgoing = None;
        let is_away = matches!(error, JobError::Volume(VolumeError::Link(_)));
        if is_away
            && migration.mode == Mode::Stopped
            && run.away_since.get_or_insert_with(Instant::now).elapsed() < TARGET_AWAY_FOR
        {
            return Err(error);
        }
        run.attempt.failure = Some(link::explain(&error, &migration.to_name));
        Ok(())
    }

    async fn ask_target(&self, vm: VmId, migration: &Migration, run: &Run) -> TargetGuest {
        let ask = async {
            let link = self.links.connect(migration.to).await.map_err(VolumeError::Link)?;
            Ok::<bool, JobError>(link::open(&*link).await?.ask(&Request::HasGuest(vm, migration.id)).await?)
        };
        match timeout(ANSWERS_WITHIN, ask).await {
            Ok(Ok(true)) => TargetGuest::Waits,
            Ok(Ok(false)) => TargetGuest::Lost,
            Ok(Err(_)) | Err(_) => {
                run.job.task.log(format!("the guest is paused on {}, which does not answer", migration.to_name));
                TargetGuest::Silent
            }
        }
    }

    async fn switch(&self, run: &mut Run, vm: &Vm, migration: &Migration, phase: MigrationPhase) -> Result<()> {
        let resumes = vm.desired == Desired::Running;
        let vm = vm.id;
        let began = Instant::now();
        let record = async { self.advance(vm, migration, phase, None).await.map(|()| began.elapsed()) };
        let outgoing = run.outgoing.take_if(|_| phase == MigrationPhase::Switched);
        let paused = outgoing.as_ref().and_then(|outgoing| outgoing.paused);
        let (recorded, ()) = tokio::join!(record, self.send_last_output(vm, outgoing));
        if let (Ok(recording), Some(paused)) = (&recorded, paused)
            && resumes
        {
            let millis = u64::try_from((paused + *recording).as_millis()).unwrap_or(u64::MAX);
            run.job.task.set_paused_ms(millis);
            run.job.task.log(format!("the guest was paused for about {millis} ms"));
        }
        if let Some(note) = self.jobs.moves.of(vm).filter(|note| recorded.is_err() && !note.has_left)
            && migration.mode == Mode::Live
        {
            self.jobs.moves.set(vm, MoveNote { has_left: true, ..note }).await?;
        }
        recorded.map(drop)
    }

    async fn advance(&self, vm: VmId, migration: &Migration, to: MigrationPhase, why: Option<String>) -> Result<()> {
        let command = MigrationCommand::Advance { vm, id: migration.id, from: migration.phase, to, why };
        self.jobs
            .proposer
            .propose(&format!("migration/{}", rand::random::<u64>()), Command::Migration(command))
            .await?;
        self.phase_ends(vm, migration).await
    }
}
