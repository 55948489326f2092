//! Sends the disks, the output and the running guest of a VM to the target of its move.

use super::{
    Migrator, MoveError,
    link::{self, Delivery, Link, Request, Welcome},
    notes::MoveNote,
    source::Run,
    survey::Load,
};
use crate::{
    jobs::{
        JobError, Result, on_file,
        queue::{Job, Work},
        snapshots::Wanted,
    },
    reconcile::TargetGuest,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use waifud_common::causes::chain;
use waifud_hypervisor::{IoUring, Outbound};
use waifud_model::{
    ids::{SnapshotId, TaskId, VmId},
    migration::{Migration, MigrationPhase, Mode},
    size::ByteSize,
    storage::{DiskSet, PoolKind},
    vm::Vm,
};
use waifud_storage::volumes::{Sender, SnapshotKind, Stage, Volume, VolumeError};

const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// How long libvirt may take to report its own reason after a channel has failed.
const REASON_WITHIN: Duration = Duration::from_secs(3);

/// An offer that the target has taken.
pub(crate) struct Outgoing {
    link: Box<dyn Link>,
    sender: Sender,
    /// The target's paths for the images and the log.
    files: BTreeMap<PathBuf, PathBuf>,
    io_uring: IoUring,
    done: watch::Receiver<u64>,
    /// How much the target has of the guest's output since its boot.
    output: usize,
    /// How long the guest stood still before it had arrived.
    pub(crate) paused: Option<Duration>,
}

struct Shipment {
    load: Load,
    note: MoveNote,
    stage: Stage,
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The names and sizes of images.
pub(crate) async fn sizes_of(images: impl Iterator<Item = &PathBuf>) -> Result<BTreeMap<String, u64>> {
    let mut sizes = BTreeMap::new();
    for image in images {
        sizes.insert(file_name(image), on_file(image.clone(), |image| image.metadata()).await?.len());
    }
    Ok(sizes)
}

/// Shows the bytes that are `done` as the job's progress meanwhile.
pub(crate) async fn with_progress<T>(
    job: &Job,
    mut done: watch::Receiver<u64>,
    total: Option<ByteSize>,
    work: impl Future<Output = T>,
) -> T {
    let show = async {
        while done.changed().await.is_ok() {
            let done = ByteSize::bytes(*done.borrow());
            job.task.progress(done, total.map(|total| total.max(done)));
        }
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        result = work => result,
        never = show => match never {},
    }
}

impl Migrator {
    /// Sends what the mode and the phase ask for, unless the phase ends first. A move with a restart comes here twice: while the
    /// guest runs, and when it is off.
    pub(crate) async fn send(&self, run: &mut Run, vm: &Vm, migration: &Migration) -> Result<()> {
        let (load, note) = self.prepare(&run.job, vm, migration).await?;
        self.mark_departure(&run.job, vm, migration, &load).await;
        if let Some(stage) = self.choose_stage(&run.job, migration, &load, &note).await? {
            let phases = self.send_all(run, vm, migration, Shipment { load, note, stage });
            tokio::select! {
                biased;
                sent = phases => sent?,
                ended = self.phase_ends(vm.id, migration) => return ended.and(Err(MoveError::Cancelled.into())),
            }
        }
        run.attempt.copied = Some(migration.phase);
        Ok(())
    }

    /// The phases that need the target. They may be dropped at any point.
    async fn send_all(&self, run: &mut Run, vm: &Vm, migration: &Migration, shipment: Shipment) -> Result<()> {
        let Run { job, attempt, outgoing, away_since, .. } = run;
        let Shipment { mut load, note, stage } = shipment;
        // The guest runs on here for now, and keeps its shared disks and its log.
        let is_early = (migration.mode, migration.phase) == (Mode::Restart, MigrationPhase::Copying);
        let goes_by_point = note.goes_by_point();

        let outgoing = match outgoing {
            Some(outgoing) => outgoing,
            None => outgoing
                .insert(self.offer(vm.id, migration, note, load.payload.images.iter().cloned().collect()).await?),
        };
        *away_since = None;
        if goes_by_point {
            load.route.point = Some(self.send_point(job, vm, outgoing).await?);
            if is_early {
                return Ok(());
            }
        }
        if is_early {
            return self.send_disks(job, vm, &load, stage, outgoing).await.map(drop);
        }
        self.jobs.pools.lend(vm, &load.route.shared, migration.to, migration.id).await?;
        let volumes = self.send_disks(job, vm, &load, stage, outgoing).await?;
        self.send_output(vm.id, outgoing).await?;
        if stage == Stage::Open {
            let stays = |path: &&PathBuf| {
                self.jobs.pools.shared_with(path).is_some_and(|pool| load.route.shared.contains(pool))
            };
            let shared = volumes.keys().filter(stays).cloned().collect();
            let outbound = Outbound {
                shared,
                volumes,
                files: outgoing.files.clone(),
                io_uring: outgoing.io_uring.clone(),
                only_tops: load.route.is_whole,
                rate: migration.rate,
            };
            outgoing.paused = Some(self.send_guest(job, migration.id, outbound, outgoing).await?);
            attempt.has_left = true;
            attempt.target = TargetGuest::Waits;
        }
        Ok(())
    }

    /// Finds what has to be sent, and notes the move before it changes anything.
    async fn prepare(&self, job: &Job, vm: &Vm, migration: &Migration) -> Result<(Load, MoveNote)> {
        let id = vm.id;
        let jobs = &self.jobs;
        // The record may then lack disks that the VM has.
        if jobs.consensus.read(move |view| view.ahead(id)).await?.is_some() {
            return Err(MoveError::OlderState.into());
        }
        let is_first = jobs.moves.of(id).is_none();
        if is_first {
            // After a power cut, this node must still know of the move, or it could start the guest.
            jobs.sync_state().await?;
            // This only saves bytes.
            if let Err(error) = jobs.expire_and_merge(id).await {
                tracing::warn!(vm = %id, error = chain(&error), "could not merge before a move");
            }
        }
        let disks = job.queue.start(Work::Change).await;
        jobs.settle(id).await?;
        drop(disks);
        let load = self.load(vm, migration).await?;
        if let Some(obstacle) = load.obstacle(vm, migration) {
            return Err(MoveError::Obstacle(obstacle.why).into());
        }
        let note = MoveNote {
            id: migration.id,
            is_incoming: false,
            is_live: migration.mode == Mode::Live,
            name: vm.name.clone(),
            ip: vm.ip,
            disks: DiskSet::of(vm),
            pools: load.needed.keys().cloned().collect(),
            needed: load.needed.clone(),
            shared: load.route.shared.clone(),
            leaves_snapshots: load.leaves_snapshots || !load.incomplete.is_empty(),
            has_left: false,
            replica: vm.moves.replica.as_ref().filter(|replica| replica.node == migration.to).map(|replica| replica.id),
            is_return: jobs.moves.of(id).map_or_else(|| load.is_return(vm, migration), |note| note.is_return),
            base: None,
        };
        if is_first {
            // Once its images are lent, the guest cannot be registered, and a failover during the move must shut it out.
            jobs.register_guest(id).await?;
            jobs.moves.set(id, note.clone()).await?;
        }
        Ok((load, note))
    }

    /// How the disks can be read in this phase. None if nothing can be sent before the guest has stopped.
    async fn choose_stage(
        &self,
        job: &Job,
        migration: &Migration,
        load: &Load,
        note: &MoveNote,
    ) -> Result<Option<Stage>> {
        Ok(match (migration.mode, migration.phase) {
            // QEMU copies what the guest has open.
            (Mode::Live, _) => Some(Stage::Open),
            // A point carries the data.
            _ if note.goes_by_point() => Some(Stage::Closed),
            // All is in shared pools.
            (Mode::Restart, MigrationPhase::Copying) if load.route.shared.len() == load.route.pools.len() => None,
            // A snapshot goes ahead, so that the guest is off only for what it writes afterwards.
            (Mode::Restart, MigrationPhase::Copying) => match self.snapshot(job, migration, 1).await {
                Ok(snapshot) => Some(Stage::Early(snapshot)),
                Err(error) => {
                    job.task.log(format!("nothing is copied before the guest stops: {}", chain(&error)));
                    None
                }
            },
            // ZFS sends only snapshots.
            _ if load.route.is_whole && load.payload.kinds.values().any(|kind| *kind == Some(PoolKind::Zfs)) => {
                self.snapshot(job, migration, 2).await?;
                Some(Stage::Closed)
            }
            _ => Some(Stage::Closed),
        })
    }

    /// Brings the target's snapshots up to date, as a round does.
    async fn send_point(&self, job: &Job, vm: &Vm, outgoing: &mut Outgoing) -> Result<SnapshotId> {
        let Outgoing { sender, done, .. } = outgoing;
        sender.wire.send(&Delivery::Disks).await?;
        let theirs = sender.holdings().await?;
        let point = self.take_point(job, vm).await;
        if point.is_err() && vm.moves.replica.is_none() {
            self.forget_departure(job).await?;
        }
        let point = point?;
        let send = self.jobs.pools.replicate(vm.id, (&point, BTreeSet::new()), theirs, sender);
        with_progress(job, done.clone(), None, send).await?;
        Ok(point.id)
    }

    /// Takes the temporary snapshot with this number, unless the move has it already.
    async fn snapshot(&self, job: &Job, migration: &Migration, number: u64) -> Result<SnapshotId> {
        let id = SnapshotId::from_random(migration.id.get() ^ number);
        Ok(self.jobs.take(job, Wanted { id, name: None, kind: SnapshotKind::Temporary }).await?.id)
    }

    async fn offer(
        &self,
        vm: VmId,
        migration: &Migration,
        note: MoveNote,
        mut images: Vec<PathBuf>,
    ) -> Result<Outgoing> {
        let live = self.jobs.hypervisor.find(vm).await?.and_then(|domain| domain.live);
        images.extend(live.into_iter().flat_map(|live| [live.cd, live.extras.drivers_cd]).flatten());
        let sizes = sizes_of(images.iter()).await?;
        let link = self.links.connect(migration.to).await.map_err(VolumeError::Link)?;
        let mut wire = link::open(&*link).await?;
        let Welcome { images: there, log, io_uring } = wire.ask(&Request::Offer(vm, Box::new(note), sizes)).await?;
        let files =
            images.into_iter().filter_map(|image| there.get(&file_name(&image)).cloned().map(|there| (image, there)));
        let (count, done) = watch::channel(0);
        let files = files.chain([(self.logs.path(vm), log)]).collect();
        Ok(Outgoing {
            link,
            sender: Sender::new(wire, migration.rate, count),
            files,
            io_uring,
            done,
            output: 0,
            paused: None,
        })
    }

    async fn send_disks(
        &self,
        job: &Job,
        vm: &Vm,
        load: &Load,
        stage: Stage,
        Outgoing { sender, done, .. }: &mut Outgoing,
    ) -> Result<BTreeMap<PathBuf, Volume>> {
        let disks = DiskSet::of(vm);
        let variables = self.jobs.variables(vm.id, vm.disk_life).await?;
        sender.wire.send(&Delivery::Disks).await?;
        let send = self.jobs.pools.send(vm.id, (&disks, variables), &load.route, stage, sender);
        Ok(with_progress(job, done.clone(), Some(load.bytes()), send).await?)
    }

    async fn output(&self, vm: VmId) -> Result<[Vec<u8>; 2]> {
        let logs = self.logs.clone();
        on_file(logs.path(vm), move |_| logs.last_boots(vm)).await
    }

    async fn send_output(&self, vm: VmId, outgoing: &mut Outgoing) -> Result<()> {
        for boot in self.output(vm).await? {
            outgoing.output = boot.len();
            outgoing.deliver(&Delivery::Log { is_new_boot: true }, &boot).await?;
        }
        if let Some(usage) = self.usage.pack(vm) {
            outgoing.deliver(&Delivery::Usage, &usage).await?;
        }
        Ok(())
    }

    /// Sends what a guest wrote to its console while it was moved. The move does not depend on that.
    pub(crate) async fn send_last_output(&self, vm: VmId, outgoing: Option<Outgoing>) {
        let Some(mut outgoing) = outgoing.filter(|outgoing| outgoing.paused.is_some()) else { return };
        let send = async {
            let [_, output] = self.output(vm).await?;
            outgoing
                .deliver(&Delivery::Log { is_new_boot: false }, output.get(outgoing.output..).unwrap_or_default())
                .await
        };
        if let Err(error) = send.await {
            tracing::warn!(%vm, error = chain(&error), "the end of a guest's console log did not move with it");
        }
    }

    /// All channels are closed when this ends, so the guest never waits for a dead target.
    async fn send_guest(&self, job: &Job, id: TaskId, outbound: Outbound, outgoing: &mut Outgoing) -> Result<Duration> {
        let vm = job.vm;
        let hypervisor = &self.jobs.hypervisor;
        let link = &*outgoing.link;
        let interrupt = CancellationToken::new();
        job.queue.state().interrupt = interrupt.clone();
        let _running = job.queue.start(Work::Transfer).await;
        let live = hypervisor.find(vm).await?.and_then(|domain| domain.live);
        if live.iter().flat_map(|live| &live.disks).any(|disk| !outbound.volumes.contains_key(&disk.path)) {
            return Err(MoveError::OtherDisks.into());
        }
        let (channels, opened) = mpsc::unbounded_channel();
        let before = ByteSize::bytes(*outgoing.done.borrow());
        let show = async {
            loop {
                sleep(PROGRESS_EVERY).await;
                if let Ok(Some((done, total))) = hypervisor.sending(vm).await
                    && total > ByteSize::ZERO
                {
                    job.task.progress(before + done, Some(before + total));
                }
            }
        };
        let mut send = hypervisor.send_guest(vm, outbound, channels);
        let failure: JobError = tokio::select! {
            biased;
            sent = &mut send => return Ok(sent?),
            () = interrupt.cancelled() => MoveError::PowerChanged.into(),
            Err(error) = link::carry(link, vm, id, opened) => error,
            Err(error @ VolumeError::Target(_)) = outgoing.sender.wire.reply::<()>() => error.into(),
            never = show => never,
        };
        match timeout(REASON_WITHIN, send).await {
            Ok(Ok(paused)) => Ok(paused),
            Ok(Err(error)) if matches!(failure, JobError::Volume(VolumeError::Link(_))) => {
                Err(MoveError::LinkBroke { link: Box::new(failure), hypervisor: error }.into())
            }
            _ => Err(failure),
        }
    }
}

impl Outgoing {
    async fn deliver(&mut self, what: &Delivery, bytes: &[u8]) -> Result<()> {
        let wire = &mut self.sender.wire;
        wire.send(what).await?;
        wire.send_bytes(bytes).await?;
        Ok(wire.reply().await?)
    }
}
