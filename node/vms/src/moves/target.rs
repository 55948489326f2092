//! The target of a move: it answers the source's requests, as long as its own replica has the move.

use super::{
    AGAIN, Migrator, MoveError,
    link::{self, Delivery, Request, Verdict, Welcome},
    notes::MoveNote,
};
use crate::jobs::{JobError, Result, on_file, queue::Work};
use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    path::PathBuf,
    time::Duration,
};
use tokio::time::{sleep, timeout};
use waifud_common::causes::chain;
use waifud_hypervisor::Line;
use waifud_model::{
    digest::Sha256,
    ids::{NodeId, TaskId, VmId},
    name::{PoolName, TemplateName},
    size::ByteSize,
    template::{ImageFormat, Source, TemplateVersion},
    vm::Vm,
};
use waifud_storage::volumes::{DiskFile, VolumeError, wire::Wire};

/// How long this node may be behind the source, with its replica or with an earlier move of the VM.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

impl Migrator {
    /// Serves one stream of the node `from`.
    pub async fn serve(&self, from: NodeId, line: Box<dyn Line>) {
        let mut wire = Wire(line);
        let served = match self.answer(from, &mut wire).await {
            Ok(Some(local)) => link::join(local, wire).await,
            Ok(None) => Ok(()),
            Err(error @ JobError::Volume(VolumeError::Link(_))) => Err(error),
            Err(error) => wire.refuse(chain(&error)).await.map_err(JobError::from),
        };
        if let Err(error) = served {
            tracing::debug!(%from, error = chain(&error), "a stream of a move has ended early");
        }
    }

    /// Returns the hypervisor's end if the stream is a channel.
    async fn answer(&self, from: NodeId, wire: &mut Wire) -> Result<Option<Box<dyn Line>>> {
        let hypervisor = &self.jobs.hypervisor;
        match wire.receive().await? {
            Request::Survey(vm, needed) => wire.answer(self.verdict(vm, needed, false).await?).await?,
            Request::SurveyReturn(vm, needed) => wire.answer(self.verdict(vm, needed, true).await?).await?,
            Request::Judge(guest) => wire.answer(self.start_obstacle(guest).await?).await?,
            Request::Leases(asks) => wire.answer(self.answer_leases(from, asks).await).await?,
            Request::EndedLease(vm, epoch) => wire.answer(self.ended_lease(from, vm, epoch).await?).await?,
            Request::Probe => {
                wire.bytes().await?;
                wire.answer(()).await?;
            }
            Request::Offer(vm, note, images) => self.take(from, vm, *note, images, wire).await?,
            Request::Channel(vm, id, channel) => {
                self.incoming(from, vm, id).await?;
                let local = hypervisor.accept_channel(vm, channel).await?;
                wire.answer(()).await?;
                return Ok(Some(local));
            }
            Request::Ownership(vm, epoch) => wire.answer(self.ownership(from, vm, epoch).await?).await?,
            Request::HandIn(vm, replica) => self.hand_in(from, vm, replica, wire).await?,
            Request::Round(vm, replica, images) => self.take_round(from, vm, replica, images, wire).await?,
            Request::HasGuest(vm, id) => {
                let is_on = hypervisor.find(vm).await?.is_some_and(|domain| domain.state.is_active());
                // Without a note, the VM has arrived in a history that the source does not know.
                let has_it = match self.jobs.moves.of(vm) {
                    Some(note) => note.id == id && is_on,
                    None => !self.jobs.pools.places(vm).await?.is_empty(),
                };
                wire.answer(has_it).await?;
            }
        }
        Ok(None)
    }

    /// Whether this node can take so many bytes of a VM.
    async fn verdict(&self, vm: VmId, mut needed: BTreeMap<PoolName, ByteSize>, is_return: bool) -> Result<Verdict> {
        // What an earlier move has left would vanish while it is examined.
        let current = self.read(vm).await?.and_then(|record| record.moves.current);
        self.cleared_up(vm, current.map(|current| current.id)).await?;
        let host = self.jobs.hypervisor.host_facts(vm).await?;
        let mut expendable = self.jobs.expendable_copies().await?;
        let mut has = ByteSize::ZERO;
        if is_return && let Some(base) = self.base_of_return(vm).await? {
            expendable.retain(|copy| *copy != base);
            for disk in self.jobs.pools.departed_disks(&base).await? {
                has = has + disk.size;
                needed.entry(disk.pool).and_modify(|bytes| *bytes = bytes.saturating_sub(disk.size));
            }
        }
        let mut problems = Vec::new();
        let mut erases = BTreeSet::new();
        for (pool, bytes) in needed {
            match self.jobs.pools.room_for(vm, &pool, bytes, &expendable).await {
                Ok(copies) => erases.extend(copies.iter().map(|copy| format!("the old copy {}", copy.file()))),
                Err(error @ VolumeError::Reserve { .. }) => problems.push(format!("needs {bytes}, but {error}")),
                Err(error) => problems.push(format!("cannot take it: {}", chain(&error))),
            }
        }
        if self.jobs.moves.of(vm).is_none() {
            problems.extend(self.in_the_way(vm).await?);
        }
        Ok(Verdict { host, problems, erases: erases.into_iter().collect(), has })
    }

    async fn in_the_way(&self, vm: VmId) -> Result<Option<String>> {
        let record = self.read(vm).await?;
        let is_replica = record.as_ref().is_some_and(|record| record.has_replica_on(self.me));
        self.jobs.pools.notice_reclaim(vm).await?;
        let mut all = self.jobs.pools.inventory().await?;
        // These are cleared away when the move begins.
        if let Some(record) = &record
            && self.jobs.pools.has_former_disks(record).await?
        {
            all.retain(|disk| self.jobs.pools.is_shared(&disk.pool));
        }
        all.retain(|disk| disk.vm == vm && (disk.which.is_some() || !is_replica));
        if let Some(old) = self.jobs.pools.deleted_disks().await?.iter().find(|disk| disk.vm == vm) {
            return Ok(Some(format!(
                "has {} from before a failover. Make it the replica first, which saves that as a snapshot, or delete it with \
                 waifuctl disk delete",
                old.name()
            )));
        }
        if all.iter().any(|disk| !disk.is_kept && self.jobs.pools.is_shared(&disk.pool)) {
            let why = "still has its shared disks from the last move or failover. Try again in a minute; if this lasts, \
                       see waifuctl doctor";
            return Ok(Some(why.to_owned()));
        }
        // A domain is cleared away too if it is off, and has no disks of its own. A node keeps one if it was put back to an older state.
        let is_all_shared =
            record.is_some_and(|record| record.spec.disks().all(|(pool, _)| self.jobs.pools.is_shared(pool)));
        let has_domain =
            self.jobs.hypervisor.find(vm).await?.is_some_and(|domain| domain.state.is_active() || !is_all_shared);
        let disks = Vec::from_iter(all.iter().map(DiskFile::name)).join(", ");
        let wait = "Just after a failover, try again in a moment";
        Ok(match (all.is_empty(), has_domain) {
            (true, false) => None,
            (true, true) => Some(format!("has the libvirt domain {vm} of this VM, which no record mentions. {wait}")),
            (false, _) => Some(format!(
                "has other disks of this VM, which no record mentions: {disks}. {wait}. Otherwise see waifuctl disk list \
                 --unclaimed, and attach them to another VM or delete them"
            )),
        })
    }

    /// The VM that `from` moves to this node.
    async fn incoming(&self, from: NodeId, vm: VmId, id: TaskId) -> Result<Vm> {
        let is_it = |record: &Vm| {
            record.node == from && record.moves.current.iter().any(|current| (current.id, current.to) == (id, self.me))
        };
        self.caught_up(vm, is_it).await?.ok_or_else(|| MoveError::Unknown.into())
    }

    /// Waits a while for this node's state to have such a record.
    pub(crate) async fn caught_up(&self, vm: VmId, is_it: impl Fn(&Vm) -> bool) -> Result<Option<Vm>> {
        let mut applied = self.jobs.consensus.applied();
        let find = async {
            loop {
                if let Some(record) = self.read(vm).await?.filter(&is_it) {
                    return Ok(Some(record));
                }
                drop(timeout(AGAIN, applied.changed()).await);
            }
        };
        timeout(CATCH_UP_WITHIN, find).await.unwrap_or(Ok(None))
    }

    /// Waits a while until nothing is left here of the VM's moves, except of this one.
    pub(crate) async fn cleared_up(&self, vm: VmId, except: Option<TaskId>) -> Result<()> {
        let settled = async {
            while self.jobs.moves.of(vm).is_some_and(|earlier| Some(earlier.id) != except) {
                sleep(AGAIN / 10).await;
            }
        };
        timeout(CATCH_UP_WITHIN, settled).await.map_err(|_| MoveError::EarlierMove.into())
    }

    async fn take(
        &self,
        from: NodeId,
        vm: VmId,
        note: MoveNote,
        images: BTreeMap<String, u64>,
        wire: &mut Wire,
    ) -> Result<()> {
        let id = note.id;
        let moves = &self.jobs.moves;
        let record = self.incoming(from, vm, id).await?;
        self.cleared_up(vm, Some(id)).await?;
        let _turn = self.jobs.queue(vm).start(Work::Job).await;
        if moves.of(vm).is_none() {
            self.in_the_way(vm).await?.map_or(Ok(()), |why| Err(MoveError::InTheWay(why)))?;
            let has_domain = self.jobs.hypervisor.find(vm).await?.is_some();
            if has_domain {
                self.remove_guest(vm).await?;
            }
            if has_domain || self.jobs.pools.has_former_disks(&record).await? {
                self.jobs.pools.depart_by_failover(&record).await?;
            }
            let base = if note.is_return { self.base_of_return(vm).await?.map(|copy| copy.id) } else { None };
            moves.set(vm, MoveNote { is_incoming: true, base, ..note.clone() }).await?;
            self.jobs.wake(vm);
        }
        let pools = &self.jobs.pools;
        if let Some(id) = moves.of(vm).and_then(|note| note.base)
            && let Some(base) = pools.departures().await?.iter().find(|copy| copy.id == id)
        {
            pools.build_on(base).await?;
        }
        let _hold = pools
            .hold(vm, note.needed, images.keys().cloned().collect(), &self.jobs.expendable_copies().await?)
            .await?;
        pools.expect(&record);
        let logs = self.logs.clone();
        on_file(logs.path(vm), move |_| logs.remove(vm)).await?;
        let images = self.fetch(record, images).await?;
        wire.answer(Welcome { images, log: self.logs.path(vm), io_uring: waifud_hypervisor::IoUring::here() }).await?;
        loop {
            // QEMU copies the disks of a running guest meanwhile, and knows no reserve.
            let delivery = tokio::select! {
                biased;
                delivery = wire.receive() => delivery?,
                full = pools.reserve_reached(&note.pools), if note.is_live => return Err(full.into()),
            };
            match delivery {
                Delivery::Disks => pools.take(vm, wire).await?,
                Delivery::Usage => {
                    self.usage.take(vm, &wire.bytes().await?);
                    wire.answer(()).await?;
                }
                Delivery::Log { is_new_boot } => {
                    let logs = self.logs.clone();
                    let output = wire.bytes().await?;
                    let append = move |_: &_| {
                        if is_new_boot { logs.begin(vm) } else { Ok(()) }.and_then(|()| logs.append(vm, &output))
                    };
                    on_file(self.logs.path(vm), append).await?;
                    wire.answer(()).await?;
                }
            }
        }
    }

    /// Gets the images of the record, and those with these names and sizes. Each is verified by the digest in its name.
    pub(crate) async fn fetch(&self, vm: Vm, named: BTreeMap<String, u64>) -> Result<BTreeMap<String, PathBuf>> {
        let recorded = self.jobs.consensus.read(move |view| {
            let images = iter::once(&vm.spec.image).chain(vm.spec.hardware.cds());
            images
                .filter_map(|image| view.template_version(&image.template, image.version).transpose())
                .collect::<std::result::Result<Vec<_>, _>>()
        });
        for version in recorded.await? {
            self.images.ensure(&version).await?;
        }
        let mut paths = BTreeMap::new();
        for (name, size) in named {
            let version = self.version_of(&name, ByteSize::bytes(size));
            let version = version.ok_or_else(|| MoveError::UnknownImage(name.clone()))?;
            paths.insert(name, self.images.ensure(&version).await?);
        }
        Ok(paths)
    }

    /// What the store needs to know of an image. A snapshot may stand on one whose template version was deleted.
    fn version_of(&self, file: &str, size: ByteSize) -> Option<TemplateVersion> {
        let (digest, format) = file.split_once('.')?;
        Some(TemplateVersion {
            template: TemplateName::none(),
            version: digest.parse().ok()?,
            sha256: Sha256([0; 32]),
            size,
            virtual_size: ByteSize::ZERO,
            format: serde_json::from_value::<ImageFormat>(format.into()).ok()?,
            source: Source::Upload,
            origin: self.me,
            added_at: Default::default(),
            sha512: None,
            system: Default::default(),
            converted: None,
            reserved_until: None,
            only_for: None,
        })
    }
}
