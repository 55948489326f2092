//! Lists the disk files on this node for users, and deletes them on request.
//!
//! In: the directory of disks, and the cluster's records of their VMs. A disk that no VM uses must only be deleted after a request to
//! delete it, or some time after a request to remove it or to delete its VM.

mod sweep;

use super::unused_disks::UnusedDisks;
use async_trait::async_trait;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Mutex, time::Instant};
use waifud_api::disk::HostDisk;
use waifud_control::ports::{DiskRefused, Disks, DisksError};
use waifud_model::{
    command::Command,
    hardware::DataDisk,
    ids::VmId,
    name::NodeName,
    size::ByteSize,
    storage::{DiskSet, StorageCommand},
    vm::{Phase, Vm},
};
use waifud_storage::volumes::{Deleted, DiskFile, Pools, VolumeError, Which};

#[derive(Debug, Clone)]
pub(crate) struct NodeDisks {
    pub(crate) unused_disks: UnusedDisks,
    /// How long removed disks and those of deleted VMs are kept.
    pub(crate) keep: Duration,
    /// When an `undelete` has last found each VM. It is locked while a deleted VM is erased.
    pub(crate) renewed: Arc<Mutex<BTreeMap<VmId, Instant>>>,
}

impl NodeDisks {
    async fn pools(&self) -> Result<&Arc<Pools>, DisksError> {
        Ok(&self.unused_disks.storage.jobs().await?.pools)
    }

    async fn with_deleted<T: Send + 'static>(
        &self,
        work: impl FnOnce(Deleted) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, DisksError> {
        let deleted = self.pools().await?.deleted();
        Ok(tokio::task::spawn_blocking(move || work(deleted)).await??)
    }

    /// One entry for each pool in which a move has left something behind.
    async fn departed(&self, node: &NodeName, run_time: u64) -> Result<Vec<HostDisk>, DisksError> {
        let (pools, mut found) = (self.pools().await?, Vec::new());
        for departure in pools.departures().await? {
            let mut sizes = BTreeMap::<_, ByteSize>::new();
            for disk in pools.departed_disks(&departure).await? {
                let sum = sizes.entry(disk.pool).or_default();
                *sum = *sum + disk.size;
            }
            let snapshots = if departure.has_snapshots { ", with the snapshots that stayed" } else { "" };
            found.extend(sizes.into_iter().map(|(pool, size)| HostDisk {
                node: node.clone(),
                file: departure.file(),
                path: None,
                pool,
                size,
                changed_at: departure.at.into(),
                standing: HostDisk::UNCLAIMED.to_owned(),
                vm_id: departure.vm,
                vm: Some(departure.name.clone()),
                why: Some(format!(
                    "the copy of VM {} from before it or its replica moved to another node{snapshots}",
                    departure.name
                )),
                deleted_at: None,
                labels: Default::default(),
                kept_seconds: (!departure.has_snapshots).then(|| self.left(departure.run_time, run_time).as_secs()),
            }));
        }
        Ok(found)
    }

    /// A disk that no VM uses.
    async fn unused(&self, file: &str) -> Result<DiskFile, DisksError> {
        let all = self.unused_disks.examine().await?.into_iter();
        let unclaimed =
            all.filter(|(disk, owner)| owner.why_unused(disk.is_kept).is_some()).map(|(disk, _)| disk).collect();
        let unused: [Vec<_>; 2] = [unclaimed, self.pools().await?.deleted_disks().await?];
        Ok(unused
            .into_iter()
            .flatten()
            .find(|disk| disk.name() == file)
            .ok_or_else(|| format!("there is no disk {file} that no VM uses"))?)
    }

    /// How much longer to keep disks that were deleted when this node had run for `deleted` seconds, if it has now run for `run_time`.
    fn left(&self, deleted: u64, run_time: u64) -> Duration {
        self.keep.saturating_sub(Duration::from_secs(run_time.saturating_sub(deleted)))
    }

    async fn name(&self) -> Result<NodeName, DisksError> {
        let me = self.unused_disks.me;
        let node = self.unused_disks.consensus.read(move |view| view.node(me)).await?;
        Ok(node.ok_or("this node is not in the cluster's state")?.name)
    }
}

fn refused(error: VolumeError) -> DisksError {
    match error {
        VolumeError::InUse { .. } | VolumeError::Foreign { .. } => DiskRefused(error.to_string()).into(),
        other => other.into(),
    }
}

#[async_trait]
impl Disks for NodeDisks {
    async fn list(&self) -> Result<Vec<HostDisk>, DisksError> {
        let node = self.name().await?;
        let mut found = Vec::new();
        let (run_time, records) =
            self.with_deleted(|deleted| Ok((deleted.run_time(), BTreeMap::from_iter(deleted.readable()?)))).await?;
        for (disk, owner) in self.unused_disks.examine().await? {
            let why = match (owner.why_unused(disk.is_kept), disk.removed_at.and(owner.name())) {
                (Some(_), Some(name)) => Some(format!("it was removed from VM {name}")),
                (why, _) => why,
            };
            let why =
                why.map(|why| if disk.pool.is_outside() { format!("{why}; {}", disk.path.display()) } else { why });
            // The snapshots of a VM have a list of their own.
            if disk.which.is_none() && why.is_none() {
                continue;
            }
            found.push(HostDisk {
                node: node.clone(),
                path: disk.which.as_ref().map(|_| disk.path.display().to_string()),
                file: disk.name(),
                pool: disk.pool,
                size: disk.size,
                changed_at: disk.changed_at.into(),
                standing: if why.is_some() { HostDisk::UNCLAIMED } else { HostDisk::USED }.to_owned(),
                vm_id: disk.vm,
                vm: owner.name().and_then(|name| name.parse().ok()),
                why,
                deleted_at: None,
                labels: Default::default(),
                kept_seconds: disk.removed_at.map(|at| self.left(at, run_time).as_secs()),
            });
        }
        found.extend(self.departed(&node, run_time).await?);
        let mut deleted = self.pools().await?.deleted_disks().await?;
        // Without these, a VM whose pool is away would seem to be gone.
        let here: BTreeSet<_> = deleted.iter().map(|disk| disk.vm).collect();
        for vm in records.values().filter_map(|record| record.vm.as_ref()).filter(|vm| !here.contains(&vm.id)) {
            let (id, pools) = (vm.id, self.pools().await?);
            let is_back = self.unused_disks.consensus.read(move |view| view.vm(id)).await?.is_some();
            for (which, pool, _) in Which::all(&DiskSet::of(vm)) {
                if !is_back && !pool.is_outside() && pools.status(&pool).await.is_err() {
                    let (path, size, changed_at) = Default::default();
                    let which = Some(which);
                    deleted.push(DiskFile {
                        vm: id,
                        which,
                        pool,
                        path,
                        size,
                        changed_at,
                        is_kept: false,
                        removed_at: None,
                        left_by: None,
                        is_deleted: true,
                    });
                }
            }
        }
        for disk in deleted {
            let record = records.get(&disk.vm);
            found.push(HostDisk {
                node: node.clone(),
                path: None,
                file: disk.name(),
                pool: disk.pool,
                size: disk.size,
                changed_at: record.map_or(disk.changed_at, |record| record.deleted_at).into(),
                standing: HostDisk::DELETED.to_owned(),
                vm_id: disk.vm,
                vm: record.and_then(|record| Some(record.vm.as_ref()?.last_name().clone())),
                why: Some("its VM was deleted".to_owned()),
                deleted_at: record.map(|record| record.deleted_at.into()),
                labels: record.and_then(|record| Some(record.vm.as_ref()?.spec.labels.clone())).unwrap_or_default(),
                kept_seconds: record.map(|record| self.left(record.run_time, run_time).as_secs()),
            });
        }
        Ok(found)
    }

    async fn renew(&self, vm: VmId) -> Result<Option<Vm>, DisksError> {
        self.renewed.lock().await.insert(vm, Instant::now());
        self.with_deleted(move |deleted| deleted.renew(vm)).await
    }

    async fn delete(&self, file: &str) -> Result<(), DisksError> {
        if let Some(departure) =
            self.pools().await?.departures().await?.iter().find(|departure| departure.file() == file)
        {
            return self.pools().await?.purge_departed(departure).await.map_err(refused);
        }
        let disk = self.unused(file).await?;
        let _exclusive = self.unused_disks.storage.jobs().await?.exclusive(disk.vm).await;
        // An `undelete` or `disk attach` may have given it to a VM meanwhile.
        let disk @ DiskFile { vm, .. } = self.unused(file).await?;
        let me = self.unused_disks.me;
        if disk.is_deleted
            && let Some(back) = self.unused_disks.consensus.read(move |view| view.vm(vm)).await?
            && (back.node, back.phase) == (me, Phase::Live)
        {
            return Err(DiskRefused(format!("VM {} is back, and is about to use {file}", back.name)).into());
        }
        self.pools().await?.delete_unused(&disk).await.map_err(refused)
    }

    async fn room(&self, file: &str) -> Result<ByteSize, DisksError> {
        let pools = self.pools().await?;
        if Which::of_file(file).is_none() {
            let why = format!(
                "{file} is not a single disk, so it cannot be attached; waifuctl disk export saves its data, and waifuctl disk to-vm makes a VM of it"
            );
            return Err(DiskRefused(why).into());
        }
        pools.unused_size(&self.unused(file).await?).await.map_err(refused)
    }

    async fn rename(&self, file: &str, vm: VmId, disk: &DataDisk) -> Result<String, DisksError> {
        let name = Which::Data(disk.into()).file(vm);
        self.rename_back(file, &name).await?;
        Ok(name)
    }

    async fn forget_detached(&self, file: &str) {
        let Some((vm, _)) = Which::of_file(file) else { return };
        let forget = async {
            let read = self.unused_disks.consensus.read(move |view| Ok((view.vm(vm)?, view.orphans()?)));
            // A detached disk that has outlived its VM was renamed to an id that no VM has.
            let candidates: Vec<_> = match read.await? {
                (Some(record), _) => vec![(vm, record.history.detached)],
                (None, all) => {
                    let here = all.into_iter().filter(|orphans| orphans.node == self.unused_disks.me);
                    here.map(|orphans| (orphans.vm, orphans.disks)).collect()
                }
            };
            let mut detached =
                candidates.into_iter().flat_map(|(of, disks)| disks.into_iter().map(move |disk| (of, disk)));
            if let Some((of, disk)) = detached.find(|(_, disk)| Which::Data(disk.into()).file(vm) == file) {
                let command = Command::Storage(StorageCommand::ForgetDetached(of, disk));
                self.unused_disks.storage.jobs().await?.proposer.propose(&format!("detached/{file}"), command).await?;
            }
            Ok::<_, DisksError>(())
        };
        if let Err(error) = forget.await {
            tracing::warn!(%vm, file, error = &*error, "a disk that is no longer detached stays in its VM's record");
        }
    }

    async fn rename_back(&self, renamed: &str, file: &str) -> Result<(), DisksError> {
        let disk = self.unused(renamed).await?;
        let _exclusive = self.unused_disks.storage.jobs().await?.exclusive(disk.vm).await;
        Ok(self.pools().await?.rename(&disk, file).await?)
    }
}
