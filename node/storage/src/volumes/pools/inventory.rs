//! All disks of a node, and what users do with those that no VM uses.

use super::Pools;
use crate::{
    images::Dependents,
    volumes::{
        VolumeError, Which,
        pool::{Area, Item},
        records::Kept,
        work::{Result, on_thread},
    },
};
use std::{collections::BTreeSet, path::PathBuf};
use waifud_common::nfs::is_on_share;
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize, time::Timestamp};

/// A disk, or all snapshots of a VM in one pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskFile {
    pub vm: VmId,
    /// The disk; none for snapshots.
    pub which: Option<Which>,
    pub pool: PoolName,
    pub path: PathBuf,
    /// The space that it takes.
    pub size: ByteSize,
    /// When it was last written to; on ZFS, when it was created.
    pub changed_at: Timestamp,
    /// True if the disk was detached or removed from its VM.
    pub is_kept: bool,
    /// The [run time](crate::volumes::Deleted::run_time) at which it was removed at a user's request. Only such a disk expires.
    pub removed_at: Option<u64>,
    /// The VM that had it until it moved to another node.
    pub left_by: Option<VmId>,
    /// True if its VM was deleted, which can still be undone.
    pub is_deleted: bool,
}

impl DiskFile {
    /// The name by which users refer to it.
    #[must_use]
    pub fn name(&self) -> String {
        file_name(self.vm, self.which.as_ref(), &self.pool)
    }

    fn disk(&self) -> Result<&Which> {
        self.which
            .as_ref()
            .ok_or_else(|| VolumeError::Foreign { path: self.path.clone(), why: "these are snapshots".to_owned() })
    }
}

pub(super) fn file_name(vm: VmId, which: Option<&Which>, pool: &PoolName) -> String {
    which.map_or_else(|| format!("{vm}.snapshots-{pool}"), |which| which.file(vm))
}

impl Pools {
    /// Everything in the available pools, except what belongs to deleted VMs.
    pub async fn inventory(&self) -> Result<Vec<DiskFile>> {
        self.items(Area::Live).await
    }

    pub async fn deleted_disks(&self) -> Result<Vec<DiskFile>> {
        self.items(Area::Deleted).await
    }

    /// [`DiskFile::removed_at`] and [`DiskFile::left_by`] of all removed disks. No pool is read for this.
    pub async fn removals(&self) -> Result<Vec<(u64, Option<VmId>)>> {
        on_thread(&self.records, |records| records.removals()).await
    }

    pub(super) async fn items(&self, area: Area) -> Result<Vec<DiskFile>> {
        let mut items = Vec::new();
        for (name, pool) in self.available().await {
            items.extend(pool.inventory(area).await?.into_iter().map(|item| (name.clone(), item)));
        }
        on_thread(&self.records, move |records| {
            let file = |(pool, Item { vm, which, path, used, changed_at })| {
                let is_kept = which.as_ref().is_some_and(|which| records.is_kept(vm, which));
                let kept = which.as_ref().filter(|_| is_kept).map(|which| records.kept(vm, which));
                let Kept { left_by, removed_at } = kept.unwrap_or_default();
                let is_deleted = area == Area::Deleted;
                DiskFile { vm, which, pool, path, size: used, changed_at, is_kept, removed_at, left_by, is_deleted }
            };
            Ok(items.into_iter().map(file).collect())
        })
        .await
    }

    /// The size that a guest sees of a disk that no guest has open.
    pub async fn unused_size(&self, disk: &DiskFile) -> Result<ByteSize> {
        let pool = self.pool(&disk.pool).await?;
        pool.check_closed(disk.vm, disk.disk()?).await?;
        pool.size(disk.vm, disk.disk()?).await.map(ByteSize::bytes)
    }

    /// Gives an unused disk the name of another disk. It counts as kept until a VM uses it.
    pub async fn rename(&self, disk: &DiskFile, name: &str) -> Result<()> {
        let (vm, which) = Which::of_file(name).ok_or_else(|| VolumeError::NoDisk(name.to_owned()))?;
        self.admit(&disk.pool, vm).await?;
        if let Some((_, volume)) = self.search(vm, &which).await? {
            return Err(VolumeError::Foreign {
                path: volume.path,
                why: format!("it is in the way of {}", disk.name()),
            });
        }
        self.keep_disk(vm, &which).await?;
        self.pool(&disk.pool).await?.rename((disk.vm, disk.disk()?), (vm, &which)).await?;
        let old = disk.vm;
        self.note(disk.disk()?, move |records, which| records.forget(old, which)).await
    }

    /// For a disk that no available pool has: fails if it was not deleted, and a pool is unavailable.
    pub async fn check_not_away(&self, vm: VmId, which: &Which) -> Result<()> {
        let records = on_thread(&self.records, move |records| records.of(vm)).await?;
        if records.kept.contains(which) || records.made.contains_key(which) {
            self.check_available().await
        } else {
            Ok(())
        }
    }

    pub async fn check_available(&self) -> Result<()> {
        self.with_statuses().await.into_iter().try_for_each(|(_, status)| status.available().map(drop))
    }

    /// Deletes something that no VM uses. With the last disk of a deleted VM goes everything else of it.
    pub async fn delete_unused(&self, disk: &DiskFile) -> Result<()> {
        let vm = disk.vm;
        let pool = self.pool(&disk.pool).await?;
        let area = if disk.is_deleted { Area::Deleted } else { Area::Live };
        let mut others = self.items(area).await?;
        others.retain(|other| other.vm == vm && other.which.is_some() && other.which != disk.which);
        match (&disk.which, others.iter().find(|other| other.pool == disk.pool)) {
            _ if disk.is_deleted && others.is_empty() => self.purge(vm).await,
            (Some(which), _) => {
                pool.remove(area, vm, which).await?;
                self.note(which, move |records, which| records.forget(vm, which)).await
            }
            (None, Some(other)) => {
                let why = format!("these are snapshots; first attach or delete {}", other.name());
                Err(VolumeError::Foreign { path: disk.path.clone(), why })
            }
            (None, None) => pool.remove_all(area, vm).await,
        }
    }

    /// Deletes all disks and snapshots of a deleted VM. Its record stays while a pool is unavailable.
    pub async fn purge(&self, vm: VmId) -> Result<()> {
        let pools = self.available().await;
        for (_, pool) in &pools {
            pool.remove_all(Area::Deleted, vm).await?;
        }
        if !self.are_all(&pools) {
            return Ok(());
        }
        on_thread(&self.records, move |records| records.forget_all(vm)).await?;
        on_thread(&self.deleted(), move |deleted| deleted.end(vm)).await
    }

    /// Frees what had to wait for its last clone. Returns the datasets of other programs that prevent this.
    pub async fn sweep(&self) -> Result<Vec<String>> {
        let mut foreign = Vec::new();
        for (_, pool) in self.available().await {
            foreign.extend(pool.sweep().await?);
        }
        Ok(foreign)
    }

    /// The images that files in the pools and the files `named` depend on. An unavailable pool may need any image.
    pub async fn dependents(&self, mut named: BTreeSet<PathBuf>) -> Result<Dependents> {
        // Those stand on the share's own copies, and may hang.
        named.retain(|file| !is_on_share(file));
        named.extend(self.held_images().into_iter().filter(|image| image.exists()));
        let mut found = on_thread(&(), move |()| Ok(Dependents::of(named))).await?;
        for (watched, status) in self.with_statuses().await {
            match watched.pool.directory().map(|dir| status.available().map(|_| dir)) {
                Some(Ok(dir)) => found.add(on_thread(dir, |dir| Ok(dir.dependents())).await?),
                Some(Err(_)) => {
                    let why = format!("pool {} is unavailable", watched.settings.name);
                    found.unread.insert(PathBuf::from(&watched.settings.place), why);
                }
                None => {}
            }
        }
        Ok(found)
    }
}
