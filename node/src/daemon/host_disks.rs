//! Lists the disk files on this node for users, and deletes those of deleted VMs.
//!
//! In: the directory of disks, and the cluster's records of their VMs. A disk that no VM uses must only be deleted after a request to
//! delete it, or some time after a request to delete its VM.

use super::reconcile_ports::UnusedDisks;
use async_trait::async_trait;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use waifud_api::disk::HostDisk;
use waifud_model::{hardware::DataDisk, ids::VmId, name::NodeName, size::ByteSize, vm::Vm};
use waifud_storage::{
    room::Room,
    volumes::{DataVolume, Deleted, DeletedVm, VolumeError, unused},
};
use waifud_web::ports::{Disks, DisksError};

/// How often to check for deleted VMs whose disks are due.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// While less than this share (one tenth) of the file system is free, disks of deleted VMs are deleted early.
const FREE_SHARE: u64 = 10;

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct NodeDisks {
    pub(super) unused_disks: UnusedDisks,
    /// How long the disks of deleted VMs are kept.
    pub(super) keep: Duration,
}

impl NodeDisks {
    fn deleted(&self) -> Deleted {
        Deleted::beside(&self.unused_disks.dir)
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, DisksError> {
        let this = self.clone();
        Ok(tokio::task::spawn_blocking(move || work(this)).await??)
    }

    /// Deletes the disks of deleted VMs when their retention time ends, or when the file system fills up. Ends with `stop`.
    pub(super) async fn keep(self, stop: CancellationToken) {
        let work = async {
            let mut last = Instant::now();
            loop {
                sleep(CHECK_INTERVAL.min(self.keep.max(Duration::from_secs(1)))).await;
                let run = last.elapsed();
                // Only whole seconds are recorded; the remainder counts next time.
                last += Duration::from_secs(run.as_secs());
                if let Err(error) = self.sweep(run).await {
                    tracing::warn!(error = &*error, "could not delete the disks of deleted VMs; trying again later");
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    async fn sweep(&self, run: Duration) -> Result<(), DisksError> {
        let (run_time, all) = self
            .on_thread(move |this| {
                this.deleted().add_run_time(run)?;
                Ok((this.deleted().run_time(), this.deleted().list()?))
            })
            .await?;
        // Sorted by age, oldest first: if one is not due, no later one is.
        for DeletedVm { id, record, .. } in all {
            let is_due = self.left(record.run_time, run_time).is_zero();
            if !is_due && !self.on_thread(|this| Ok(is_full(&this.unused_disks.dir))).await? {
                break;
            }
            // If the deletion was just undone, the VM gets its disks back.
            if self.unused_disks.consensus.read(move |view| view.vm(id)).await?.is_some() {
                continue;
            }
            self.on_thread(move |this| this.deleted().purge(id)).await?;
            let name = record.vm.map(|vm| vm.name.to_string());
            tracing::info!(vm = %id, name, "permanently deleted the disks of a deleted VM");
        }
        Ok(())
    }

    /// The path of a disk, if it is on this node and no VM uses it.
    async fn unused(&self, file: &str) -> Result<Option<PathBuf>, DisksError> {
        let all = self.unused_disks.examine().await?;
        let found = all.into_iter().find(|(disk, _)| file_name(&disk.path) == file);
        let found = found.filter(|(disk, owner)| owner.why_unused(disk.is_kept).is_some());
        Ok(found.map(|(disk, _)| disk.path))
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

/// Whether disks of deleted VMs must be deleted early to free space. False if the free space is unknown.
fn is_full(dir: &Path) -> bool {
    Room::of(dir).is_ok_and(|room| room.free.as_bytes() < room.all.as_bytes() / FREE_SHARE)
}

#[async_trait]
impl Disks for NodeDisks {
    async fn list(&self) -> Result<Vec<HostDisk>, DisksError> {
        let node = self.name().await?;
        let mut found = Vec::new();
        for (disk, owner) in self.unused_disks.examine().await? {
            let why = owner.why_unused(disk.is_kept);
            found.push(HostDisk {
                node: node.clone(),
                file: file_name(&disk.path),
                size: disk.size,
                changed_at: disk.changed_at.into(),
                standing: if why.is_some() { HostDisk::UNCLAIMED } else { HostDisk::USED }.to_owned(),
                vm_id: disk.vm,
                vm: owner.name().and_then(|name| name.parse().ok()),
                why,
                deleted_at: None,
                kept_seconds: None,
            });
        }
        let deleted = self
            .on_thread(|this| {
                let (run_time, all) = (this.deleted().run_time(), this.deleted().list()?.into_iter());
                Ok(all.map(|vm| (this.left(vm.record.run_time, run_time), vm)).collect::<Vec<_>>())
            })
            .await?;
        for (left, DeletedVm { id, record, disks }) in deleted {
            found.extend(disks.into_iter().map(|(path, size)| HostDisk {
                node: node.clone(),
                file: file_name(&path),
                size,
                changed_at: record.deleted_at.into(),
                standing: HostDisk::DELETED.to_owned(),
                vm_id: id,
                vm: record.vm.as_ref().map(|vm| vm.name.clone()),
                why: Some("its VM was deleted".to_owned()),
                deleted_at: Some(record.deleted_at.into()),
                kept_seconds: Some(left.as_secs()),
            }));
        }
        Ok(found)
    }

    async fn renew(&self, vm: VmId) -> Result<Option<Vm>, DisksError> {
        self.on_thread(move |this| this.deleted().renew(vm)).await
    }

    async fn delete(&self, file: &str) -> Result<(), DisksError> {
        if let Some(path) = self.unused(file).await? {
            unused::size(&path).await?;
            let file = file.to_owned();
            return self.on_thread(move |this| unused::delete(&this.unused_disks.dir, &file)).await;
        }
        let file = file.to_owned();
        self.on_thread(move |this| this.deleted().remove_disk(&file)).await
    }

    async fn room(&self, file: &str) -> Result<ByteSize, DisksError> {
        let path = self.unused(file).await?.ok_or_else(|| format!("there is no disk {file} that no VM uses"))?;
        Ok(unused::size(&path).await?)
    }

    async fn rename(&self, file: &str, vm: VmId, disk: &DataDisk) -> Result<String, DisksError> {
        let (file, disk) = (file.to_owned(), DataVolume::from(disk));
        self.on_thread(move |this| unused::rename(&this.unused_disks.dir, &file, vm, &disk)).await
    }

    async fn rename_back(&self, renamed: &str, file: &str) -> Result<(), DisksError> {
        let (renamed, file) = (renamed.to_owned(), file.to_owned());
        self.on_thread(move |this| unused::move_file(&this.unused_disks.dir, &renamed, &file)).await
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
