//! Gives the web crate the snapshots and jobs of this node's VMs.

use async_trait::async_trait;
use futures::TryStreamExt as _;
use std::{collections::BTreeMap, fs::File, sync::Arc, time::Duration};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep},
};
use tokio_util::io::ReaderStream;
use waifud_api::{
    disk::{ExportQuery, HostDisk},
    domain::OutsideDisk,
    import::{DiskFile, DiskFormat},
    snapshot as wire,
};
use waifud_common::causes::chain;
use waifud_control::ports::{
    CephStatus, DiskBlock, DiskBlocks, Exported, Judgement, OwnSnapshot, Requested, Storage, StorageError, Survey,
    Upload,
};
use waifud_model::{
    failover::FenceRights,
    ids::{NodeId, SnapshotId, VmId},
    migration::Migration,
    name::{DiskName, PoolName, SnapshotName},
    replica::Point,
    size::ByteSize,
    storage::DiskSet,
    template::ImageFormat,
    vm::{Vm, VmSpec},
};
use waifud_storage::{
    images::FileFormat,
    volumes::{
        DiskImportError, Disks, Export, IncomingBlock, IncomingDisk, Leftover, Snapshot, SnapshotKind, UnusedDisk,
        VolumeError, Volumes as _, Which,
    },
};
use waifud_tasks::Task;
use waifud_vms::{
    jobs::{JobError, Jobs, SAFETY_KEPT_FOR, why_undeletable},
    moves::Migrator,
};

/// How long a request waits for a node that has just started or joined.
const READY_WITHIN: Duration = Duration::from_secs(3);
/// How long the plan of a move waits for disks that are not made yet.
const MADE_WITHIN: Duration = Duration::from_secs(10);
/// The size of the pieces in which an exported disk is read.
const PIECE: usize = 1 << 20;

/// Empty until the pools are open: a machine that has just joined serves its API before it knows its record.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeStorage(Arc<SetOnce<Arc<Migrator>>>);

impl NodeStorage {
    pub(crate) fn attach(&self, migrator: Arc<Migrator>) {
        if self.0.set(migrator).is_err() {
            tracing::error!("the pools were opened twice");
        }
    }

    pub(crate) async fn jobs(&self) -> Result<&Arc<Jobs>, StorageError> {
        Ok(&self.migrator().await?.jobs)
    }

    async fn unclaimed(
        &self,
        HostDisk { file, standing, .. }: &HostDisk,
        snapshot: Option<&SnapshotName>,
        disk: Option<&DiskName>,
    ) -> Result<UnusedDisk, StorageError> {
        let pools = &self.jobs().await?.pools;
        let find = async {
            let left = pools.departures().await?.into_iter().find(|left| left.file() == *file).map(Leftover::Departure);
            let items =
                if standing == HostDisk::DELETED { pools.deleted_disks().await } else { pools.inventory().await };
            let found = left.or(items?.into_iter().find(|item| item.name() == *file).map(Leftover::File));
            pools.in_leftover(found.ok_or_else(|| VolumeError::NoDisk(file.clone()))?, snapshot, disk).await
        };
        find.await.map_err(failed)
    }

    pub(crate) async fn migrator(&self) -> Result<&Arc<Migrator>, StorageError> {
        let attached = tokio::time::timeout(READY_WITHIN, self.0.wait()).await;
        attached.map_err(|_| StorageError::NotNow("this node has not opened its pools yet".to_owned()))
    }
}

pub(crate) fn failed(error: impl Into<JobError>) -> StorageError {
    let error = error.into();
    let kind = match error {
        JobError::Volume(VolumeError::Choose { .. }) => StorageError::Missing,
        JobError::NameTaken(_) => StorageError::NameTaken,
        JobError::TooMany
        | JobError::TooManyForReplica
        | JobError::Unmerged(_)
        | JobError::Volume(VolumeError::LongChain(_)) => StorageError::TooMany,
        JobError::Volume(
            VolumeError::Reserve { .. } | VolumeError::NoSpace { .. } | VolumeError::NoRoomToHandOver { .. },
        ) => StorageError::Full,
        JobError::Cancelled
        | JobError::Deleted
        | JobError::NotReady
        | JobError::NameUnsure(..)
        | JobError::BeingRestored
        | JobError::DomainInTheWay(_)
        | JobError::Volume(VolumeError::Outside | VolumeError::InUse { .. } | VolumeError::Shared(_))
        | JobError::Volume(VolumeError::Unavailable { .. } | VolumeError::NoSnapshot(_) | VolumeError::NoDisk(_)) => {
            StorageError::NotNow
        }
        _ => StorageError::Failed,
    };
    kind(chain(&error))
}

fn snapshot(Snapshot { id, name, at, kind, live, frozen, disks, note, incomplete, .. }: Snapshot) -> OwnSnapshot {
    let (kind, expires_at) = match kind {
        SnapshotKind::Manual | SnapshotKind::LostWrites => ("manual", None),
        SnapshotKind::Scheduled => ("scheduled", None),
        SnapshotKind::Safety { .. } => ("safety", Some(at.plus(SAFETY_KEPT_FOR).into())),
        SnapshotKind::Temporary | SnapshotKind::Point { .. } | SnapshotKind::Checkpoint { .. } => ("temporary", None),
    };
    let parts = Which::all(&disks).into_iter().map(|(which, pool, size)| wire::Disk {
        name: which.name().cloned(),
        pool,
        size,
    });
    let shown = wire::Snapshot {
        name,
        created_at: at.into(),
        kind: kind.to_owned(),
        live,
        frozen,
        complete: !incomplete,
        expires_at,
        disks: parts.collect(),
        note,
        size: None,
    };
    OwnSnapshot { id, shown, disks }
}

#[async_trait]
impl Storage for NodeStorage {
    async fn disks(&self, vm: &Vm) -> Result<wire::VmDisks, StorageError> {
        let jobs = self.jobs().await?;
        let mut places = jobs.pools.places(vm.id).await.map_err(failed)?;
        let disks = Which::all(&DiskSet::of(vm));
        // A client that follows a move takes any problem for its failure.
        let is_moving = disks.iter().any(|(which, pool, _)| places.get(which) != Some(pool));
        let problem = jobs.problem_of(vm).filter(|problem| !(problem.is_merge && is_moving));
        let disks = disks.into_iter().filter_map(|(which, _, size)| {
            Some(wire::Disk { name: which.name().cloned(), pool: places.remove(&which)?, size })
        });
        let mut outside = Vec::new();
        for (which, disk) in jobs.pools.user_disks(vm.id).await.map_err(failed)? {
            let undeletable = why_undeletable(disk.path.clone().into()).await.map_err(failed)?.map(str::to_owned);
            outside.push(OutsideDisk { name: which.name().cloned(), path: disk.path, undeletable });
        }
        Ok(wire::VmDisks { disks: disks.collect(), outside, problem: problem.map(|problem| problem.cause) })
    }

    async fn snapshots(&self, vm: VmId) -> Result<Vec<OwnSnapshot>, StorageError> {
        let pools = &self.jobs().await?.pools;
        let found = pools.snapshots(vm).await.map_err(failed)?;
        // A pool that is not mounted must not look like one without snapshots.
        if found.is_empty() {
            pools.check(vm, &pools.places(vm).await.map_err(failed)?.into_values().collect()).await.map_err(failed)?;
        }
        Ok(found.into_iter().filter(|found| !found.is_point() && !found.is_checkpoint()).map(snapshot).collect())
    }

    async fn check_all_listed(&self, vm: VmId) -> Result<(), StorageError> {
        let pools = &self.jobs().await?.pools;
        pools.check_all_listed(vm, &pools.snapshots(vm).await.map_err(failed)?).await.map_err(failed)
    }

    async fn create_snapshot(
        &self,
        job: Requested,
        id: SnapshotId,
        name: Option<SnapshotName>,
    ) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.create_snapshot(job.vm, job.by, id, name).await.map(snapshot).map_err(failed)
    }

    async fn delete_snapshot(&self, job: Requested, id: SnapshotId) -> Result<(), StorageError> {
        self.jobs().await?.delete_snapshot(job.vm, job.by, id).await.map_err(failed)
    }

    async fn keep_snapshot(&self, job: Requested, id: SnapshotId) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.keep_snapshot(job.vm, job.by, id).await.map(snapshot).map_err(failed)
    }

    async fn note_snapshot(&self, job: Requested, id: SnapshotId, note: String) -> Result<OwnSnapshot, StorageError> {
        self.jobs().await?.note_snapshot(job.vm, job.by, id, note).await.map(snapshot).map_err(failed)
    }

    async fn snapshot_sizes(&self, vm: VmId) -> Result<BTreeMap<SnapshotId, ByteSize>, StorageError> {
        let pools = &self.jobs().await?.pools;
        pools.snapshot_sizes(vm, &pools.snapshots(vm).await.map_err(failed)?).await.map_err(failed)
    }

    async fn stage(&self, length: ByteSize) -> Result<File, StorageError> {
        self.jobs().await?.pools.unnamed_file(length).await.map_err(failed)
    }

    async fn pin(&self, vm: &Vm, id: SnapshotId) -> Result<(), StorageError> {
        self.jobs().await?.pin(vm, id).await.map_err(failed)
    }

    async fn copy(&self, task: &Task, vm: VmId, from: Option<SnapshotId>, to: VmId) -> Result<DiskSet, StorageError> {
        self.jobs().await?.copy(task, vm, from, to).await.map_err(failed)
    }

    async fn import(
        &self,
        vm: VmId,
        disks: DiskSet,
        files: Vec<DiskFile>,
        blocks: DiskBlocks,
    ) -> Result<(), StorageError> {
        let disks = Which::all(&disks).into_iter().zip(files).map(|((which, pool, size), file)| {
            let format = match file.format {
                DiskFormat::Raw => FileFormat::Raw,
                DiskFormat::Qcow2 => FileFormat::Qcow2,
                DiskFormat::Vmdk => FileFormat::Vmdk,
            };
            IncomingDisk { which, pool, size, format, length: file.length }
        });
        let disks: Vec<_> = disks.collect();
        let blocks = blocks.map_ok(|DiskBlock { file, offset, bytes }| IncomingBlock { disk: file, offset, bytes });
        self.jobs().await?.pools.import_disks(vm, &disks, blocks).await.map_err(|error| match error {
            DiskImportError::Volume(VolumeError::Reserve { .. } | VolumeError::NoSpace { .. }) => {
                StorageError::Full(format!("the disks do not fit, so nothing was kept: {error}"))
            }
            DiskImportError::Volume(error) => failed(error),
            DiskImportError::Check(_) => StorageError::Failed(chain(&error)),
            DiskImportError::Upload(_) | DiskImportError::Refused { .. } => StorageError::BadFile(chain(&error)),
        })
    }

    async fn import_firmware(&self, vm: VmId, variables: Vec<u8>, tpm: Vec<u8>) -> Result<(), StorageError> {
        self.jobs()
            .await?
            .pools
            .keep_variables(vm, 1, waifud_vms::jobs::Pair { variables, tpm }.pack())
            .await
            .map_err(failed)
    }

    async fn discard(&self, copy: VmId) -> Result<(), StorageError> {
        self.jobs().await?.pools.remove(copy).await.map_err(failed)
    }

    async fn export(&self, task: &Task, vm: VmId, from: Option<SnapshotId>) -> Result<Upload, StorageError> {
        let file = self.jobs().await?.export(task, vm, from).await.map_err(failed)?;
        Ok(Box::pin(ReaderStream::with_capacity(tokio::fs::File::from_std(file), PIECE)))
    }

    async fn export_disk(
        &self,
        task: &Task,
        of: Exported<'_>,
        query: &ExportQuery,
    ) -> Result<(u64, Upload), StorageError> {
        let jobs = self.jobs().await?;
        match of {
            Exported::Vm(vm, from) => jobs.export_disk(task, vm, from, query).await.map_err(failed),
            Exported::Unclaimed(disk) => {
                let disk = self.unclaimed(disk, query.snapshot.as_ref(), query.disk.as_ref()).await?;
                jobs.export_unused(task, disk, query.format, None).await.map_err(failed)
            }
        }
    }

    async fn peek(
        &self,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
    ) -> Result<(PoolName, ByteSize, Vec<u8>), StorageError> {
        let disk = self.unclaimed(disk, snapshot, None).await?;
        let pools = &self.jobs().await?.pools;
        let read = async {
            let pool = disk.pool.clone();
            let mut raw = Export::new(pools.open_unused(disk).await?, ImageFormat::Raw).await?;
            let found = (pool, ByteSize::bytes(raw.length), raw.next().await?.unwrap_or_default());
            raw.close().await.map(|()| found)
        };
        read.await.map_err(failed)
    }

    async fn copy_unclaimed(
        &self,
        task: &Task,
        disk: &HostDisk,
        snapshot: Option<&SnapshotName>,
        to: &Vm,
    ) -> Result<(), StorageError> {
        let source = self.unclaimed(disk, snapshot, None).await?;
        let copy =
            self.jobs().await?.pools.copy_unused(&source, disk.size, to.id, (&to.spec.hardware.pool, to.spec.disk));
        let copied = async { task.cancellable(copy).await?.map_err(failed) }.await;
        if copied.is_err() { self.discard(to.id).await.and(copied) } else { copied }
    }

    async fn survey(
        &self,
        vm: &Vm,
        migration: &Migration,
        measure: bool,
        earlier: &BTreeMap<PoolName, ByteSize>,
    ) -> Result<Survey, StorageError> {
        let (migrator, until) = (self.migrator().await?, Instant::now() + MADE_WITHIN);
        while Instant::now() < until {
            let survey = migrator.survey(vm, migration, measure, earlier).await;
            let lacks_disk = matches!(survey, Err(JobError::Volume(VolumeError::NoDisk(_))));
            if !lacks_disk || migrator.jobs.pools.missing(vm.id).await.map_err(failed)? != Disks::default() {
                return survey.map_err(failed);
            }
            sleep(MADE_WITHIN / 50).await;
        }
        Err(failed(JobError::NotReady))
    }

    async fn judge(&self, node: NodeId, spec: &VmSpec) -> Judgement {
        match self.migrator().await {
            Ok(migrator) => migrator.judge(node, spec).await,
            Err(error) => Judgement::Unanswered(error.to_string()),
        }
    }

    async fn replica_point(&self, vm: &Vm, claim: bool) -> Result<Option<Point>, StorageError> {
        self.migrator().await?.point(vm, claim).await.map_err(|error| StorageError::NotNow(chain(&error)))
    }

    fn given_leases(&self) -> BTreeMap<VmId, waifud_control::ports::GivenLease> {
        self.0.get().map(|migrator| migrator.given_leases()).unwrap_or_default()
    }

    async fn ceph_status(&self, vm: &Vm) -> Result<CephStatus, StorageError> {
        let found =
            self.jobs().await?.pools.ceph_status(vm).await.map_err(|error| StorageError::NotNow(chain(&error)))?;
        Ok(CephStatus { epoch: found.epoch, watchers: found.watchers, is_whole: found.is_whole })
    }

    async fn missing_right(&self, spec: &VmSpec, rights: FenceRights) -> Option<(String, String)> {
        self.0.get()?.jobs.pools.missing_right(|pool| spec.disks().any(|(used, _)| used == pool), rights).await
    }

    fn is_moving(&self, vm: &Vm) -> bool {
        self.0.get().map_or(vm.moves.current.is_some(), |migrator| migrator.jobs.is_moving(vm))
    }

    fn replica_problem(&self, vm: VmId) -> Option<String> {
        self.0.get()?.jobs.replica_problem(vm)
    }

    fn danger(&self, vm: &Vm) -> Option<(String, String)> {
        self.0.get()?.jobs.danger(vm.id)
    }

    fn upkeep_has_failed(&self, vm: &Vm) -> bool {
        self.0.get().is_some_and(|migrator| migrator.jobs.problem_of(vm).is_some())
    }
}
