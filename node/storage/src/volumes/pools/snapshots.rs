//! Takes, lists, copies and deletes snapshots, which may span several pools.
//!
//! ```text
//!   prepare_snapshot ─► freeze ─► the guest's step, capture ─► thaw ─► finish_snapshot
//! ```

use super::Pools;
use crate::volumes::{
    DataVolume, GuestStep, Merge, Snapshot, Volume, VolumeError, Which,
    base::header,
    error::at,
    pool::Origin,
    work::{Result, on_thread},
};
use futures::future::OptionFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};
use tempfile::NamedTempFile;
use waifud_model::{
    ids::{Generation, SnapshotId, VmId},
    name::PoolName,
    size::ByteSize,
    storage::DiskSet,
};

/// A snapshot that can be taken now. If it is dropped, [`Pools::settle`] and [`Pools::tidy`] undo the preparation.
#[derive(Debug)]
pub struct PreparedSnapshot {
    pub(super) vm: VmId,
    /// The disks, with the pools and sizes that they really have.
    pub disks: DiskSet,
    pub(super) switch: Vec<(PathBuf, PathBuf)>,
    /// The pools whose disks get new files, and those that take snapshots themselves.
    switched: Vec<(PoolName, Vec<Which>)>,
    pub(super) native: Vec<(PoolName, Vec<Which>)>,
    /// Whether the disks of the latter get new files too.
    pub(super) has_covers: bool,
    /// Whether one of the latter takes its disks one by one.
    is_piecemeal: bool,
}

impl PreparedSnapshot {
    #[must_use]
    pub fn step(&self) -> Option<GuestStep> {
        (!self.switch.is_empty()).then(|| GuestStep::Switch(self.switch.clone()))
    }

    /// Whether the guest must be paused, so that all disks have the content of the same moment.
    pub fn needs_pause(&self) -> bool {
        self.is_piecemeal || (!self.has_covers && self.native.len() + usize::from(!self.switch.is_empty()) > 1)
    }
}

pub(super) fn variables_of(vm: VmId, id: SnapshotId) -> String {
    format!("{vm}.{id}")
}

impl Pools {
    /// The snapshots of a VM in the available pools, oldest first.
    pub async fn snapshots(&self, vm: VmId) -> Result<Vec<Snapshot>> {
        let mut found = BTreeMap::new();
        for (name, pool) in self.available().await {
            for snapshot in pool.contents(vm).await?.snapshots {
                let whole = (!snapshot.incomplete).then_some(name);
                found.entry((snapshot.number, snapshot.id)).or_insert((snapshot, Vec::new())).1.extend(whole);
            }
        }
        let judged = found.into_values().map(|(snapshot, pools)| {
            let incomplete = Which::all(&snapshot.disks).iter().any(|(_, pool, _)| !pools.contains(&pool));
            Snapshot { incomplete, ..snapshot }
        });
        Ok(judged.collect())
    }

    pub async fn snapshot(&self, vm: VmId, id: SnapshotId) -> Result<Snapshot> {
        self.snapshots(vm).await?.into_iter().find(|snapshot| snapshot.id == id).ok_or(VolumeError::NoSnapshot(id))
    }

    /// What was written to a VM's disks between each of these snapshots and the one before.
    pub async fn snapshot_sizes(&self, vm: VmId, of: &[Snapshot]) -> Result<BTreeMap<SnapshotId, ByteSize>> {
        let pools: BTreeSet<_> = of.iter().flat_map(|one| Which::all(&one.disks)).map(|(_, pool, _)| pool).collect();
        let mut sizes = BTreeMap::new();
        for (_, pool) in self.available().await.into_iter().filter(|(name, _)| pools.contains(*name)) {
            for (id, size) in pool.snapshot_sizes(vm).await? {
                sizes.entry(id).and_modify(|sum| *sum = *sum + size).or_insert(size);
            }
        }
        Ok(sizes)
    }

    /// Fails if the VM has other snapshots than `listed`, and a pool is unavailable.
    pub async fn check_all_listed(&self, vm: VmId, listed: &[Snapshot]) -> Result<()> {
        let all = on_thread(&self.records, move |records| records.snapshots(vm)).await?;
        if all.iter().all(|id| listed.iter().any(|snapshot| snapshot.id == *id)) {
            return Ok(());
        }
        self.check_available().await
    }

    /// The most files that a disk of the VM consists of, including its image.
    pub async fn longest_chain(&self, vm: VmId) -> Result<usize> {
        Ok(self.locate(vm).await?.chain)
    }

    /// The snapshots whose deletion shortens the long chain of one of these disks.
    pub async fn crowding(&self, vm: VmId, disks: &DiskSet) -> Result<Vec<SnapshotId>> {
        let (places, mut found) = (self.places(vm).await?, Vec::new());
        for (which, ..) in Which::all(disks) {
            let Some(Ok(pool)) = OptionFuture::from(places.get(&which).map(|pool| self.pool(pool))).await else {
                continue;
            };
            found.extend(pool.contents(vm).await?.crowding.remove(&which).unwrap_or_default());
        }
        Ok(found)
    }

    /// Replaces the description of a complete snapshot.
    pub async fn describe(&self, vm: VmId, snapshot: &Snapshot) -> Result<()> {
        for (which, pool, _) in Which::all(&snapshot.disks) {
            self.pool(&pool).await?.describe(vm, &[which], snapshot).await?;
        }
        Ok(())
    }

    /// Checks that nothing has the VM's disks open, except its guest by the paths in `open`.
    pub async fn check_closed(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        for (which, (pool, _)) in
            self.locate(vm).await?.disks.iter().filter(|(_, (_, volume))| !open.contains(&volume.path))
        {
            self.pool(pool).await?.check_closed(vm, which).await?;
        }
        Ok(())
    }

    /// Does everything for a snapshot of `disks` that need not happen at its moment.
    pub async fn prepare_snapshot(&self, vm: VmId, mut disks: DiskSet) -> Result<PreparedSnapshot> {
        let mut located = self.locate(vm).await?.uncovered(vm)?;
        let mut by_pool = BTreeMap::<_, Vec<_>>::new();
        for (which, ..) in Which::all(&disks) {
            let (pool, _) = located.take(vm, &which)?;
            let size = ByteSize::bytes(self.pool(&pool).await?.size(vm, &which).await?);
            if let Some(data) = disks.data.iter_mut().find(|data| Some(&data.name) == which.name()) {
                data.size = size;
                disks.data_pools.insert(data.name.clone(), pool.clone());
            } else {
                disks.root = size;
                disks.pool = pool.clone();
            }
            by_pool.entry(pool).or_default().push(which);
        }
        disks.data_pools.retain(|name, pool| !pool.is_default() && disks.data.iter().any(|data| data.name == *name));
        let mut prepared = PreparedSnapshot {
            vm,
            disks,
            switch: Vec::new(),
            switched: Vec::new(),
            native: Vec::new(),
            has_covers: false,
            is_piecemeal: by_pool.iter().any(|(pool, disks)| {
                disks.len() > 1 && self.all.get(pool).is_some_and(|watched| watched.pool.ceph().is_some())
            }),
        };
        for (pool, disks) in by_pool {
            let switch = self.pool(&pool).await?.prepare_snapshot(vm, &disks).await?;
            if switch.is_empty() { &mut prepared.native } else { &mut prepared.switched }.push((pool, disks));
            prepared.switch.extend(switch);
        }
        Ok(prepared)
    }

    /// Takes the snapshot in the pools that need no step of the guest.
    pub async fn capture(&self, prepared: &PreparedSnapshot, snapshot: &Snapshot) -> Result<()> {
        for (pool, disks) in &prepared.native {
            self.watched(pool)?.pool.snapshot(prepared.vm, disks, snapshot).await?;
        }
        Ok(())
    }

    /// Replaces the description that [`Self::capture`] has stored.
    pub async fn correct(&self, prepared: &PreparedSnapshot, snapshot: &Snapshot) -> Result<()> {
        for (pool, disks) in &prepared.native {
            self.pool(pool).await?.describe(prepared.vm, disks, snapshot).await?;
        }
        Ok(())
    }

    /// Completes the snapshot, with the guest's UEFI variables.
    pub async fn finish_snapshot(
        &self,
        prepared: PreparedSnapshot,
        snapshot: &Snapshot,
        variables: Option<Vec<u8>>,
    ) -> Result<()> {
        if let Some(variables) = variables.as_ref().filter(|variables| !variables.is_empty()) {
            for pool in prepared
                .native
                .iter()
                .chain(&prepared.switched)
                .filter_map(|(pool, _)| self.all.get(pool)?.pool.shared())
            {
                pool.set_note(prepared.vm, &snapshot.id.to_string(), Some(variables)).await?;
            }
        }
        let owner = variables_of(prepared.vm, snapshot.id);
        on_thread(&self.records, move |records| records.set_variables(owner, variables)).await?;
        for (pool, disks) in &prepared.switched {
            self.pool(pool).await?.snapshot(prepared.vm, disks, snapshot).await?;
        }
        Ok(())
    }

    /// Deletes a snapshot. [`Self::tidy`] frees its space.
    pub async fn delete_snapshot(&self, vm: VmId, id: SnapshotId) -> Result<()> {
        for (_, pool) in self.available().await {
            pool.delete_snapshot(vm, id).await?;
        }
        on_thread(&self.records, move |records| records.set_variables(variables_of(vm, id), None)).await
    }

    /// Frees what only deleted snapshots and finished steps needed, and returns the next merge that does not depend on
    /// those that have `failed`. [`Self::settle`] must have been called after the last step.
    pub async fn tidy(&self, vm: VmId, failed: &[Merge]) -> Result<Option<Merge>> {
        self.drop_copies(vm).await?;
        for (name, pool) in self.available().await {
            if let Some((top, base)) = pool.tidy(vm, failed).await? {
                return Ok(Some(Merge { pool: name.clone(), top, base }));
            }
        }
        Ok(None)
    }

    /// The next merge that leaves the files of temporary snapshots alone, because a backup reads them.
    pub async fn tidy_beside_reader(&self, vm: VmId, failed: &[Merge]) -> Result<Option<Merge>> {
        for (name, pool) in self.available().await {
            if let Some((top, base)) = pool.tidy_beside_reader(vm, failed).await? {
                return Ok(Some(Merge { pool: name.clone(), top, base }));
            }
        }
        Ok(None)
    }

    /// Checks that a merge cannot fill its pool. Its base may grow by all data of the top, but not beyond the disk's size.
    pub async fn check_room_to_merge(&self, merge: &Merge) -> Result<()> {
        let growth = on_thread(merge, |Merge { top, base, .. }| {
            let length = |path: &PathBuf| path.metadata().map(|file| file.len()).map_err(at("look at", path));
            Ok(length(top)?.min(header(top)?.virtual_size.saturating_sub(length(base)?)))
        });
        let needed = ByteSize::bytes(growth.await?);
        let free = self.status(&merge.pool).await?.room.free;
        if needed < free { Ok(()) } else { Err(VolumeError::NoRoomToMerge { pool: merge.pool.clone(), needed, free }) }
    }

    /// Copies the data of a merge whose files no guest has open. [`Self::settle`] with its base completes it.
    pub async fn merge_closed(&self, vm: VmId, merge: &Merge) -> Result<()> {
        let pool = self.pool(&merge.pool).await?;
        if self.is_cover(merge) {
            return self.default.tool.commit(vm, &[merge.top.clone(), merge.base.clone()]).await;
        }
        pool.commit(vm, &merge.top).await
    }

    /// Creates a disk from the one with the same name in a snapshot of the VM `of`.
    pub(super) async fn create_from(
        &self,
        snapshot: &Snapshot,
        of: VmId,
        (vm, which): (VmId, &Which),
    ) -> Result<(PoolName, Volume)> {
        let part = Which::all(&snapshot.disks).into_iter().find(|(part, ..)| part.name() == which.name());
        let (part, pool, size) = part.ok_or(VolumeError::NoSnapshot(snapshot.id))?;
        if which.name().is_none() {
            let source = variables_of(of, snapshot.id);
            self.note(which, move |records, which| records.set_variables(which.file(vm), records.variables(source)?))
                .await?;
        }
        let volume = self
            .pool(&pool)
            .await?
            .create(vm, which, Origin::Snapshot(of, snapshot.id, &part), size.as_bytes())
            .await?;
        self.note_place(vm, which, &pool).await?;
        Ok((pool, volume))
    }

    /// Creates the disks of the new VM `to` from a snapshot of another one, in the same pools.
    pub async fn copy_snapshot(&self, vm: VmId, snapshot: &Snapshot, to: VmId) -> Result<()> {
        for (part, pool, size) in Which::all(&snapshot.disks) {
            let copied = if self.status(&pool).await?.chains_snapshots { size.as_bytes() } else { 0 };
            self.check_room_for(vm, &part, &pool, copied).await?;
            let which = match part {
                Which::Root(_) => Which::Root(1),
                Which::Data(data) => Which::Data(DataVolume { born: Generation::FIRST, ..data }),
            };
            self.create_from(snapshot, vm, (to, &which)).await?;
        }
        Ok(())
    }

    /// The root disk of a snapshot as one qcow2 file in the default pool.
    pub async fn export(&self, vm: VmId, Snapshot { id, disks, .. }: &Snapshot) -> Result<NamedTempFile> {
        let root = Which::Root(disks.disk_life);
        self.check_room_for(vm, &root, &PoolName::default(), disks.root.as_bytes()).await?;
        let source = self.pool(&disks.pool).await?.read(vm, &root, Some(*id)).await?;
        self.default.copy_of(vm, &source, disks.root.as_bytes()).await
    }

    /// The UEFI variables for a root disk that was created from a snapshot, or whose VM was deleted.
    pub async fn waiting_variables(&self, vm: VmId, life: u32) -> Result<Option<Vec<u8>>> {
        on_thread(&self.records, move |records| records.variables(Which::Root(life).file(vm))).await
    }

    /// Replaces them; with none once the hypervisor has them.
    pub async fn set_waiting_variables(&self, vm: VmId, life: u32, variables: Option<Vec<u8>>) -> Result<()> {
        on_thread(&self.records, move |records| records.set_variables(Which::Root(life).file(vm), variables)).await
    }
}
