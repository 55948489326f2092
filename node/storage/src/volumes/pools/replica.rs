//! Keeps the snapshots of a VM on another node equal to those here. A replica has no disks, only snapshots. Its newest
//! [point](SnapshotKind::Point) is the moment that a failover starts from, and counts only when all its disks are there.

use super::{Pools, snapshots::variables_of};
use crate::volumes::{
    Sender, Snapshot, SnapshotKind, Volume, VolumeError, Which,
    pool::Area,
    shipment::{Holdings, Order},
    sync,
    work::{Result, on_thread},
};
use std::collections::{BTreeMap, BTreeSet};
use waifud_model::{
    digest::Blake3,
    ids::{SnapshotId, TaskId, VmId},
    name::PoolName,
    size::ByteSize,
};

pub(super) fn note_of(vm: VmId) -> String {
    format!("{vm}.replica")
}

impl Sender {
    /// Begins a round. The other node calls [`Pools::take`].
    pub async fn holdings(&mut self) -> Result<Holdings> {
        self.wire.ask(&Order::List).await
    }
}

impl Pools {
    /// Sends a point and the snapshots before it, and has those deleted that are deleted here. Then compares these
    /// [slices](sync::SLICES) of the point, and returns whether they are equal. If not, the other node deletes all but the
    /// point, and this one must delete its points, so that the next round trusts nothing.
    pub async fn replicate(
        &self,
        vm: VmId,
        (point, slices): (&Snapshot, BTreeSet<u64>),
        mut theirs: Holdings,
        sender: &mut Sender,
    ) -> Result<bool> {
        // A first copy that cannot fit would fill the other pool in each round.
        for pool in Which::all(&point.disks).into_iter().map(|(_, pool, _)| pool).collect::<BTreeSet<_>>() {
            let Some(room) = theirs.room.get(&pool) else { continue };
            let mut items = self.pool(&pool).await?.inventory(Area::Live).await?;
            items
                .retain(|item| item.vm == vm && item.which.iter().any(|which| Which::of(&point.disks).contains(which)));
            let needed: ByteSize = items.iter().map(|item| item.used).sum();
            if needed > *room {
                return Err(VolumeError::Target(format!(
                    "it needs {needed}, but pool {pool} has {room} above its reserve"
                )));
            }
        }
        let mut ours = self.all_snapshots(vm).await?;
        ours.retain(|snapshot| snapshot.is_lasting() || snapshot.is_point());
        let twin = |other: &Snapshot| ours.iter().find(|own| own.is(other));
        for other in theirs.complete.iter().filter(|other| !other.is_point()) {
            let Some(own) = twin(other) else {
                sender.wire.ask::<()>(&Order::Delete(other.id)).await?;
                continue;
            };
            let kind = if own.kind == SnapshotKind::Manual { own.kind } else { other.kind };
            let described = Snapshot { kind, note: own.note.clone(), ..other.clone() };
            if described != *other {
                sender.wire.ask::<()>(&Order::Describe(Box::new(described))).await?;
            }
        }
        theirs.complete.retain(|other| other.is_point() || twin(other).is_some());
        for id in theirs.partial.iter().filter(|id| ours.iter().all(|own| own.id != **id)) {
            sender.wire.ask::<()>(&Order::Delete(*id)).await?;
        }
        let earlier = ours.iter().filter(|own| !own.is_point() && !own.incomplete && own.number <= point.number);
        self.send_snapshots(vm, earlier.chain([point]).cloned().collect(), &mut theirs, sender).await?;
        let mut is_equal = true;
        for (which, ..) in Which::all(&point.disks).into_iter().filter(|_| !slices.is_empty()) {
            let order = Order::Digest { snapshot: point.id, disk: which.file(vm), slices: slices.clone() };
            let both = tokio::try_join!(self.digest(vm, point.id, &which, &slices), sender.wire.ask::<Blake3>(&order))?;
            is_equal &= both.0 == both.1;
        }
        for other in theirs.complete.iter().filter(|other| other.id != point.id && (other.is_point() || !is_equal)) {
            sender.wire.ask::<()>(&Order::Delete(other.id)).await?;
        }
        sender.wire.ask::<()>(&Order::End).await?;
        Ok(is_equal)
    }

    /// Sends the VM's new owner the snapshots that only this node has. They are manual ones there.
    pub async fn hand_in(&self, vm: VmId, sender: &mut Sender) -> Result<()> {
        let (mut theirs, mut lost) = (sender.holdings().await?, self.snapshots(vm).await?);
        lost.retain(|snapshot| snapshot.kind == SnapshotKind::LostWrites && !snapshot.incomplete);
        for snapshot in &mut lost {
            snapshot.kind = SnapshotKind::Manual;
            if theirs.complete.iter().any(|other| other.name == snapshot.name && other.id != snapshot.id) {
                let names = [format!("lost-{}", snapshot.name), format!("lost-{}", snapshot.id)];
                let is_free = |name: &_| theirs.complete.iter().all(|other| other.name != *name || other.is(snapshot));
                let name = names.iter().filter_map(|name| name.parse().ok()).find(is_free);
                snapshot.name = name.unwrap_or_else(|| snapshot.name.clone());
            }
        }
        self.send_snapshots(vm, lost.clone(), &mut theirs, sender).await?;
        for snapshot in &lost {
            self.describe(vm, snapshot).await?;
        }
        sender.wire.ask(&Order::End).await
    }

    /// Sends those that the other node lacks, in their order.
    async fn send_snapshots(
        &self,
        vm: VmId,
        snapshots: Vec<Snapshot>,
        theirs: &mut Holdings,
        sender: &mut Sender,
    ) -> Result<()> {
        for mut snapshot in snapshots {
            if theirs.complete.iter().any(|other| other.is(&snapshot)) {
                continue;
            }
            if let SnapshotKind::Safety { run_time } = &mut snapshot.kind {
                *run_time = theirs.run_time;
            }
            self.send_notes(vm, vec![variables_of(vm, snapshot.id)], sender).await?;
            for pool in Which::all(&snapshot.disks).into_iter().map(|(_, pool, _)| pool).collect::<BTreeSet<_>>() {
                self.pool(&pool).await?.send_snapshot(vm, &snapshot, (theirs, &pool), sender).await?;
            }
            theirs.complete.push(snapshot);
        }
        Ok(())
    }

    pub async fn holdings(&self, vm: VmId) -> Result<Holdings> {
        let (partial, complete): (Vec<_>, _) =
            self.all_snapshots(vm).await?.into_iter().partition(|snapshot| snapshot.incomplete);
        let run_time = on_thread(&self.deleted(), |deleted| deleted.count_run_time()).await?;
        let mut altered = BTreeSet::new();
        let mut room = BTreeMap::new();
        for (name, pool) in self.available().await {
            if let Some(directory) = pool.directory() {
                if complete.is_empty() {
                    let status = self.after_moves(name, Some(vm)).await?;
                    let here: ByteSize = pool
                        .inventory(Area::Live)
                        .await?
                        .iter()
                        .filter(|item| item.vm == vm)
                        .map(|item| item.used)
                        .sum();
                    room.insert(name.clone(), (status.room.free + here).saturating_sub(status.reserve()));
                }
                altered.extend(directory.altered(vm).await?);
            }
        }
        Ok(Holdings {
            room,
            run_time,
            altered,
            complete,
            partial: partial.iter().map(|snapshot| snapshot.id).collect(),
        })
    }

    /// The space that the disks and snapshots of a VM take in each pool.
    pub async fn used_by(&self, vm: VmId) -> Result<BTreeMap<PoolName, ByteSize>> {
        let mut used = BTreeMap::<_, ByteSize>::new();
        for item in self.inventory().await?.into_iter().filter(|item| item.vm == vm && !item.is_kept) {
            let sum = used.entry(item.pool).or_default();
            *sum = *sum + item.size;
        }
        Ok(used)
    }

    pub async fn complete_snapshots(&self, vm: VmId) -> Result<Vec<Snapshot>> {
        Ok(self.all_snapshots(vm).await?.into_iter().filter(|snapshot| !snapshot.incomplete).collect())
    }

    /// Fails if an unavailable pool may have more.
    async fn all_snapshots(&self, vm: VmId) -> Result<Vec<Snapshot>> {
        let all = self.snapshots(vm).await?;
        self.check_all_listed(vm, &all).await.map(|()| all)
    }

    /// Deletes a snapshot of a replica, unless a failover or a user may need it and only this node has it.
    pub(super) async fn delete_unneeded(&self, vm: VmId, id: SnapshotId) -> Result<()> {
        let all = self.snapshots(vm).await?;
        let is_needed = |snapshot: &Snapshot| {
            matches!(snapshot.kind, SnapshotKind::LostWrites | SnapshotKind::Point { claimed: Some(_), .. })
                || Snapshot::newest_point(&all) == Some(snapshot)
        };
        if all.iter().any(|snapshot| snapshot.id == id && is_needed(snapshot)) {
            return Ok(());
        }
        self.delete_snapshot(vm, id).await
    }

    async fn pool_of(&self, vm: VmId, id: SnapshotId, which: &Which) -> Result<PoolName> {
        let mut parts = Which::all(&self.snapshot(vm, id).await?.disks).into_iter();
        parts.find_map(|(part, pool, _)| (part == *which).then_some(pool)).ok_or(VolumeError::NoSnapshot(id))
    }

    pub(super) async fn digest(
        &self,
        vm: VmId,
        id: SnapshotId,
        which: &Which,
        slices: &BTreeSet<u64>,
    ) -> Result<Blake3> {
        let source = self.pool(&self.pool_of(vm, id, which).await?).await?.read(vm, which, Some(id)).await?;
        sync::digest(self.default.tool.open(&source, false).await?, &source.chain[0], slices).await
    }

    /// Gives a replica the disk that its newest point was taken of, for a move. It replaces that of an earlier try.
    pub(super) async fn continue_disk(&self, vm: VmId, point: SnapshotId, which: &Which) -> Result<Volume> {
        self.remove_disk(vm, which).await?;
        let pool = self.pool_of(vm, point, which).await?;
        let volume = self.pool(&pool).await?.continue_from(vm, which, point).await?;
        self.note_place(vm, which, &pool).await?;
        Ok(volume)
    }

    /// Makes what is here of a VM its replica. Its disks `saved` are deleted. The others get a new id that no VM has, so
    /// they are listed as unclaimed.
    pub async fn step_back(&self, vm: VmId, saved: &[Which], replica: TaskId) -> Result<()> {
        self.set_replica(vm, replica).await?;
        self.leave_others(vm, saved).await?;
        // These were lost, which may have been the reason for the failover. If one returns, it is listed as unclaimed.
        for (which, pool) in self.places(vm).await?.iter().filter(|(which, _)| !saved.contains(which)) {
            let pool = self.pool(pool).await?;
            let contents = pool.contents(vm).await?;
            if contents.missing.contains_key(which) {
                pool.remove(Area::Live, vm, which).await?;
            }
            if !contents.disks.contains_key(which) {
                self.keep_disk(vm, which).await?;
            }
        }
        // The root disk goes last, because it shows that this is not done.
        for which in saved.iter().rev() {
            self.remove_cover(vm, which).await?;
            self.remove_disk(vm, which).await?;
        }
        self.remove_seed(vm).await
    }

    /// The id of the replica that the snapshots of a VM on this node were last for.
    pub async fn replica(&self, vm: VmId) -> Result<Option<TaskId>> {
        let note = on_thread(&self.records, move |records| records.read(&note_of(vm))).await?;
        Ok(note.and_then(|id| String::from_utf8_lossy(&id).parse().ok()))
    }

    pub async fn set_replica(&self, vm: VmId, id: TaskId) -> Result<()> {
        if self.replica(vm).await? == Some(id) {
            return Ok(());
        }
        on_thread(&self.records, move |records| records.write(&note_of(vm), id.to_string().as_bytes())).await
    }

    /// Merges all that can be merged of a VM that no guest uses, and deletes what has arrived only in part.
    pub async fn tidy_closed(&self, vm: VmId) -> Result<()> {
        while let Some(merge) = self.tidy(vm, &[]).await? {
            self.check_room_to_merge(&merge).await?;
            self.merge_closed(vm, &merge).await?;
            self.settle(vm, &[merge.base].into()).await?;
        }
        Ok(())
    }

    /// Deletes a replica. Fails while a pool is away. No replica is in a shared pool: what is there is the VM itself.
    pub async fn remove_replica(&self, vm: VmId) -> Result<()> {
        self.check_available().await?;
        for (_, pool) in
            self.available().await.into_iter().filter(|(name, _)| !name.is_outside() && !self.is_shared(name))
        {
            pool.drop_partial(vm).await?;
            pool.remove_all(Area::Live, vm).await?;
        }
        on_thread(&self.records, move |records| records.forget_all(vm)).await
    }
}
