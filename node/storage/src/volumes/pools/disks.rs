//! Creates, finds and deletes the disks of VMs.

use super::Pools;
use crate::volumes::{
    DataVolume, Disks, NewDisk, Volume, VolumeError, Volumes, Which,
    base::Base,
    error::at,
    pool::{Area, Origin},
    records::Kept,
    share::Share,
    work::{Result, on_thread, unlink},
};
use async_trait::async_trait;
use futures::future::join_all;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize, template::ImageFormat, vm::Vm};

/// Disks are whole sectors.
const SECTOR: u64 = 512;

pub(super) fn seed(vm: VmId) -> String {
    format!("{vm}.seed")
}

async fn open_base(vm: VmId, (path, format): (&Path, ImageFormat)) -> Result<Base> {
    on_thread(&path.to_owned(), move |path| Base::open(vm, path.clone(), format)).await
}

impl Pools {
    /// Deletes a disk. Its snapshots stay.
    pub async fn remove_disk(&self, vm: VmId, which: &Which) -> Result<()> {
        match self.locate(vm).await?.take(vm, which) {
            Err(VolumeError::NoDisk(_)) => {}
            found => self.pool(&found?.0).await?.remove(Area::Live, vm, which).await?,
        }
        self.note(which, move |records, which| records.forget(vm, which)).await
    }

    /// Deletes a data disk at once, with the copy that a move between pools has begun.
    pub async fn erase_data(&self, vm: VmId, disk: &DataVolume) -> Result<()> {
        let which = Which::Data(disk.clone());
        self.end_move(vm, &which).await?;
        self.remove_disk(vm, &which).await
    }

    /// Keeps a disk that its VM no longer uses, until a user attaches or deletes it.
    pub async fn keep_disk(&self, vm: VmId, which: &Which) -> Result<()> {
        self.note(which, move |records, which| records.keep(vm, which, Kept::default())).await
    }

    pub(super) async fn remove_seed(&self, vm: VmId) -> Result<()> {
        if *self.default.share.lock() == Share::Nothing {
            return Ok(());
        }
        on_thread(&self.dir, move |dir| unlink(dir, &seed(vm))).await
    }

    async fn ensure_one(
        &self,
        vm: VmId,
        which: Which,
        base: Option<Base>,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume> {
        let size = size.as_bytes().checked_next_multiple_of(SECTOR).unwrap_or(u64::MAX - SECTOR + 1);
        let mut located = self.locate(vm).await?;
        let found = if located.records.made.contains_key(&which) {
            Some(located.take(vm, &which)?)
        } else {
            self.search(vm, &which).await?
        };
        if let Some((pool, volume)) = found {
            self.pool(&pool).await?.adapt(vm, &which, base.as_ref(), size).await?;
            self.note_place(vm, &which, &pool).await?;
            return Ok(volume);
        }
        // A root disk that is missing when the VM gets a new one may be the only copy of something. If it returns, it is kept.
        for old in located.records.made.keys().filter(|old| !located.disks.contains_key(old)) {
            if matches!((old, &which), (Which::Root(old), Which::Root(new)) if old < new) {
                self.keep_disk(vm, old).await?;
            }
        }
        if let Some(id) = new.snapshot {
            let (pool, volume) = self.create_from(&self.snapshot(vm, id).await?, vm, (vm, &which)).await?;
            self.pool(&pool).await?.adapt(vm, &which, base.as_ref(), size).await?;
            return Ok(volume);
        }
        self.create(vm, &which, base.as_ref(), size, &new.pool).await
    }

    pub(super) async fn create(
        &self,
        vm: VmId,
        which: &Which,
        base: Option<&Base>,
        size: u64,
        name: &PoolName,
    ) -> Result<Volume> {
        let status = self.status(name).await?;
        // Recreating a VM is one way to get space back.
        if !matches!(which, Which::Root(2..)) {
            status.check_room(ByteSize::ZERO)?;
        }
        let pool = self.pool(name).await?;
        if let Some(base) = base {
            if base.size > size {
                let [have, wanted] = [base.size, size].map(ByteSize::bytes);
                return Err(VolumeError::BelowBase { vm, base: base.path.clone(), have, wanted });
            }
            pool.import(vm, base, &|more| status.check_room(more)).await?;
        }
        let volume = pool.create(vm, which, base.map_or(Origin::Zeros, Origin::Image), size).await?;
        self.note_place(vm, which, name).await?;
        Ok(volume)
    }

    async fn find_one(&self, vm: VmId, which: Which) -> Result<Option<Volume>> {
        Ok(self.locate(vm).await?.disks.remove(&which).map(|(_, volume)| volume))
    }
}

#[async_trait]
impl Volumes for Pools {
    async fn ensure(
        &self,
        vm: VmId,
        life: u32,
        base: Option<(&Path, ImageFormat)>,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume> {
        let base = match base {
            Some(base) => Some(open_base(vm, base).await?),
            None => None,
        };
        self.ensure_one(vm, Which::Root(life), base, size, new).await
    }

    async fn import(&self, pool: &PoolName, vm: VmId, base: (&Path, ImageFormat)) -> Result<()> {
        let status = self.status(pool).await?;
        self.pool(pool).await?.import(vm, &open_base(vm, base).await?, &|more| status.check_room(more)).await
    }

    async fn extend(&self, vm: VmId, which: &Which, size: ByteSize) -> Result<()> {
        match self.locate(vm).await?.disks.get(which) {
            Some((pool, Volume { format: ImageFormat::Raw, remote: None, .. })) => {
                self.pool(pool).await?.adapt(vm, which, None, size.as_bytes()).await
            }
            _ => Ok(()),
        }
    }

    async fn has_dropped_locks(&self, vm: VmId) -> bool {
        let pools = self.available().await.into_iter().filter_map(|(_, pool)| pool.shared());
        join_all(Vec::from_iter(pools.map(|pool| pool.has_dropped_locks(vm)))).await.contains(&true)
    }

    async fn find(&self, vm: VmId, life: u32) -> Result<Option<Volume>> {
        self.find_one(vm, Which::Root(life)).await
    }

    async fn disks(&self, vm: VmId) -> Result<Disks> {
        Ok(self.locate(vm).await?.disks.into_iter().map(|(which, (_, volume))| (which, volume.path)).collect())
    }

    async fn missing(&self, vm: VmId) -> Result<Disks> {
        let located = self.locate(vm).await?;
        let place =
            |pool: &PoolName| PathBuf::from(self.all.get(pool).map_or(pool.as_str(), |known| &known.settings.place));
        let missing = located.records.made.iter().filter(|(which, _)| !located.disks.contains_key(which));
        let outside = self.user_disks(vm).await?;
        let path = |which: &Which, pool| {
            let known =
                outside.get(which).map(|disk| PathBuf::from(&disk.path)).or(located.missing.get(which).cloned());
            known.unwrap_or_else(|| place(pool).join(which.file(vm)))
        };
        Ok(missing.map(|(which, pool)| (which.clone(), path(which, pool))).collect())
    }

    async fn remove_old_lives(&self, vm: VmId, keep: u32) -> Result<()> {
        for life in self.disks(vm).await?.roots.into_keys().filter(|life| *life < keep) {
            self.remove_disk(vm, &Which::Root(life)).await?;
        }
        Ok(())
    }

    async fn ensure_data(&self, vm: VmId, disk: &DataVolume, size: ByteSize, new: &NewDisk) -> Result<Volume> {
        self.ensure_one(vm, Which::Data(disk.clone()), None, size, new).await
    }

    async fn find_data(&self, vm: VmId, disk: &DataVolume) -> Result<Option<Volume>> {
        self.find_one(vm, Which::Data(disk.clone())).await
    }

    async fn remove_data(&self, vm: VmId, disk: &DataVolume) -> Result<()> {
        let which = Which::Data(disk.clone());
        self.end_move(vm, &which).await?;
        let mut located = self.locate(vm).await?;
        if located.records.kept.contains(&which) {
            return Ok(());
        }
        // A disk outside the pools is only forgotten, so it needs no time.
        match located.take(vm, &which) {
            Ok((pool, _)) if !pool.is_outside() => {}
            Ok(_) | Err(VolumeError::NoDisk(_)) => return self.remove_disk(vm, &which).await,
            Err(error) => return Err(error),
        }
        let removed_at = Some(on_thread(&self.deleted(), |deleted| deleted.count_run_time()).await?);
        self.note(&which, move |records, which| records.keep(vm, which, Kept { left_by: None, removed_at })).await
    }

    async fn keep_data(&self, vm: VmId, disk: &DataVolume) -> Result<()> {
        let which = Which::Data(disk.clone());
        self.end_move(vm, &which).await?;
        self.keep_disk(vm, &which).await
    }

    async fn write_seed(&self, vm: VmId, contents: Vec<u8>) -> Result<PathBuf> {
        self.status(&PoolName::default()).await?;
        on_thread(&self.dir.join(seed(vm)), move |path| {
            if !fs::read(path).is_ok_and(|there| there == contents) {
                files::replace(path, &contents).map_err(at("write", path))?;
            }
            Ok(path.clone())
        })
        .await
    }

    async fn set_aside(&self, vm: VmId, was: Option<&Vm>) -> Result<()> {
        self.status(&PoolName::default()).await?;
        self.drop_copies(vm).await?;
        let was = was.cloned();
        self.remove_seed(vm).await?;
        self.admit(&PoolName::default(), vm).await?;
        on_thread(&self.deleted(), move |deleted| deleted.begin(vm, was)).await?;
        // The pools with disks come last: while the VM has a disk, an interrupted deletion is continued.
        let places = self.places(vm).await?;
        let mut pools = self.available().await;
        pools.sort_by_key(|(name, _)| places.values().any(|pool| pool == *name));
        for (_, pool) in &pools {
            pool.move_to(Area::Deleted, vm).await?;
        }
        for (which, _) in places.iter().filter(|(_, pool)| pools.iter().any(|(name, _)| name == pool)) {
            self.note(which, move |records, which| records.forget_place(vm, which)).await?;
        }
        Ok(())
    }

    async fn take_back(&self, vm: VmId) -> Result<()> {
        if on_thread(&self.deleted(), move |deleted| deleted.find(vm)).await?.is_none() {
            return Ok(());
        }
        let pools = self.available().await;
        for (name, pool) in &pools {
            pool.move_to(Area::Live, vm).await?;
            for which in pool.contents(vm).await?.disks.keys() {
                let name = PoolName::clone(name);
                self.note(which, move |records, which| records.add_unknown(vm, which, &name)).await?;
            }
        }
        if self.are_all(&pools) { on_thread(&self.deleted(), move |deleted| deleted.end(vm)).await } else { Ok(()) }
    }

    async fn remove(&self, vm: VmId) -> Result<()> {
        self.remove_seed(vm).await?;
        let pools = self.available().await;
        for (_, pool) in &pools {
            pool.remove_all(Area::Live, vm).await?;
        }
        // Only these notes lead to the disks in a pool that is away, when it returns.
        let is_away = |place: &PoolName| self.all.contains_key(place) && pools.iter().all(|(name, _)| *name != place);
        if self.places(vm).await?.values().any(is_away) {
            return Ok(());
        }
        on_thread(&self.records, move |records| records.forget_all(vm)).await
    }

    async fn list(&self) -> Result<Vec<VmId>> {
        let used = self.inventory().await?.into_iter().filter(|disk| disk.which.is_some() && !disk.is_kept);
        Ok(used.map(|disk| disk.vm).collect::<BTreeSet<_>>().into_iter().collect())
    }
}
