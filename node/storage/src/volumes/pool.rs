//! What every kind of pool provides. A pool knows only its own disks, and is used only while it has the right id.

use super::{
    Merge, Snapshot, Volume, VolumeError, Which,
    base::Base,
    dir::DirPool,
    fence::Fence,
    rbd::RbdPool,
    shipment::{Holdings, Packed, Piece, Receiver, Sender},
    work::{Result, Source},
};
use crate::room::Room;
use async_trait::async_trait;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};
use waifud_model::{
    ids::{SnapshotId, TaskId, VmId},
    name::PoolName,
    size::ByteSize,
    time::Timestamp,
};

/// What is at the place of a pool.
#[derive(Debug, Clone, Default)]
pub(super) struct Examined {
    pub(super) id: String,
    /// Who uses it; empty if that is not written.
    pub(super) mark: String,
    pub(super) room: Room,
    /// Why it is degraded, with the remedy.
    pub(super) warning: Option<String>,
    /// The free space without the quota that limits `room`. At a quota, guests only wait, so they need not be paused.
    pub(super) without_quota: Option<ByteSize>,
    /// It reads but does not write, as the warning explains.
    pub(super) is_stuck: bool,
    /// See [`PoolRecord::is_unproven`](waifud_model::storage::PoolRecord::is_unproven).
    pub(super) is_unproven: bool,
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) disks: BTreeMap<Which, Volume>,
    /// The files that guests would write to, but that are gone.
    pub(super) missing: BTreeMap<Which, PathBuf>,
    pub(super) snapshots: Vec<Snapshot>,
    /// The most files that one of the disks consists of, including the image.
    pub(super) chain: usize,
    /// For each disk with a long chain, the snapshots whose deletion shortens it.
    pub(super) crowding: BTreeMap<Which, Vec<SnapshotId>>,
    /// Whether a guest may have other files open than `disks`, because a step for it has begun.
    pub(super) unsettled: bool,
}

/// A disk, or without `which` all snapshots of a VM.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) vm: VmId,
    pub(super) which: Option<Which>,
    pub(super) path: PathBuf,
    pub(super) used: ByteSize,
    pub(super) changed_at: Timestamp,
}

/// How a disk in one snapshot differs from the same disk in an earlier one.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// It is equal outside these ranges, which are in any order.
    pub(super) ranges: Vec<Range<u64>>,
    /// See [`Source::data`].
    pub(super) data: Option<Vec<Range<u64>>>,
}

/// What a new disk starts from.
#[derive(Debug, Clone, Copy)]
pub(super) enum Origin<'a> {
    Zeros,
    Image(&'a Base),
    /// A disk in a snapshot of this VM, in the same pool.
    Snapshot(VmId, SnapshotId, &'a Which),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Area {
    Live,
    /// For VMs whose deletion can still be undone.
    Deleted,
    /// For what this move to another node has left behind.
    Moved(TaskId),
}

/// See the module. The methods with a default matter only for some kinds.
#[async_trait]
pub(super) trait Pool: Send + Sync + Debug {
    /// Itself, if other nodes have it too.
    fn shared(&self) -> Option<&dyn Fence> {
        None
    }

    /// Itself, if it is on Ceph.
    fn ceph(&self) -> Option<&RbdPool> {
        None
    }

    /// Itself, if it is a directory.
    fn directory(&self) -> Option<&DirPool> {
        None
    }

    /// None if there is no id.
    async fn examine(&self) -> Result<Option<Examined>>;

    /// How long the result of [`Self::examine`] may be used.
    fn examine_every(&self) -> Duration {
        Duration::ZERO
    }

    /// What to do if the pool lacks this id.
    fn remedy(&self, id: &str) -> String;

    /// Prepares the place for its first use, and writes the id last.
    async fn initialise(&self, id: &str) -> Result<()>;

    /// Replaces [`Examined::mark`].
    async fn set_mark(&self, _mark: &str) -> Result<()> {
        Err(VolumeError::Outside)
    }

    /// The command with which an administrator does the same.
    fn mark_command(&self, _mark: &str) -> String {
        String::new()
    }

    /// Closes what it keeps open, because the node no longer has the pool. It is never dropped.
    async fn close(&self) -> Result<()> {
        Ok(())
    }

    /// Called when the pool has become available.
    async fn open(&self) -> Result<()> {
        Ok(())
    }

    /// Whether each snapshot makes the chains of files longer.
    fn chains_snapshots(&self) -> bool {
        false
    }

    async fn inventory(&self, area: Area) -> Result<Vec<Item>>;

    async fn contents_in(&self, area: Area, vm: VmId) -> Result<Contents>;

    async fn contents(&self, vm: VmId) -> Result<Contents> {
        self.contents_in(Area::Live, vm).await
    }

    /// Prepares for disks that start from an image. `check` refuses if that many bytes must not be written.
    async fn import(&self, _vm: VmId, _base: &Base, _check: &(dyn Fn(ByteSize) -> Result<()> + Sync)) -> Result<()> {
        Ok(())
    }

    /// Creates a disk that does not exist, completely or not at all.
    async fn create(&self, vm: VmId, which: &Which, origin: Origin<'_>, size: u64) -> Result<Volume>;

    /// Makes a disk ready to be opened, and grows it to `size`.
    async fn adapt(&self, vm: VmId, which: &Which, base: Option<&Base>, size: u64) -> Result<()>;

    /// The size that a guest sees.
    async fn size(&self, vm: VmId, which: &Which) -> Result<u64>;

    /// Fails if a guest has the disk open.
    async fn check_closed(&self, vm: VmId, which: &Which) -> Result<()>;

    /// Makes a closed disk, or its content in a snapshot, readable until the next [`Self::tidy`].
    async fn read_in(&self, area: Area, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source>;

    async fn read(&self, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source> {
        self.read_in(Area::Live, vm, which, snapshot).await
    }

    /// Compares a disk in an old and a new snapshot, without reading what has not changed. None if that is not possible.
    async fn changes(&self, _vm: VmId, _which: &Which, _snapshots: [SnapshotId; 2]) -> Result<Option<Changes>> {
        Ok(None)
    }

    /// The space that merges may need after this snapshot and all later ones are deleted.
    async fn room_to_delete(&self, _vm: VmId, _id: SnapshotId) -> Result<ByteSize> {
        Ok(ByteSize::ZERO)
    }

    /// Gives a disk another name or VM. Its snapshots stay with the first VM.
    async fn rename(&self, from: (VmId, &Which), to: (VmId, &Which)) -> Result<()>;

    /// Deletes a disk. Its snapshots stay.
    async fn remove(&self, area: Area, vm: VmId, which: &Which) -> Result<()>;

    /// Deletes all disks and snapshots of a VM.
    async fn remove_all(&self, area: Area, vm: VmId) -> Result<()>;

    /// Moves all disks and snapshots of a VM to the other area.
    async fn move_to(&self, area: Area, vm: VmId) -> Result<()>;

    /// Moves what a move has left behind of a VM to [`Area::Live`].
    async fn bring_back(&self, _id: TaskId, _vm: VmId) -> Result<()> {
        Ok(())
    }

    /// Returns the files for [`GuestStep::Switch`](super::GuestStep::Switch). If there are any, the snapshot has the content
    /// from that moment, otherwise from the moment of [`Self::snapshot`].
    async fn prepare_snapshot(&self, _vm: VmId, _disks: &[Which]) -> Result<Vec<(PathBuf, PathBuf)>> {
        Ok(Vec::new())
    }

    /// Records a snapshot of these disks, all or none.
    async fn snapshot(&self, vm: VmId, disks: &[Which], snapshot: &Snapshot) -> Result<()>;

    async fn describe(&self, _vm: VmId, _disks: &[Which], _snapshot: &Snapshot) -> Result<()> {
        Ok(())
    }

    /// For each disk of each snapshot, the bytes that were written to it since the snapshot before. A file with reflinks
    /// counts whole.
    async fn snapshot_sizes(&self, _vm: VmId) -> Result<Vec<(SnapshotId, ByteSize)>> {
        Ok(Vec::new())
    }

    async fn delete_snapshot(&self, vm: VmId, id: SnapshotId) -> Result<()>;

    /// Frees what only deleted disks and snapshots of a VM needed. If that takes a merge, it returns the top and the base.
    /// That merge has no file in common with those that have `failed`.
    async fn tidy(&self, vm: VmId, failed: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>>;

    /// The same while a backup reads a temporary snapshot. Nothing that it has open changes.
    async fn tidy_beside_reader(&self, _vm: VmId, _failed: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        Ok(None)
    }

    /// Copies the data of a closed file into the one below it. [`Self::settle`] completes the merge.
    async fn commit(&self, _vm: VmId, _top: &Path) -> Result<()> {
        Ok(())
    }

    /// Completes the steps that have begun, given the files that now make up the disks.
    async fn settle(&self, _vm: VmId, _open: &BTreeSet<PathBuf>) -> Result<()> {
        Ok(())
    }

    /// What another pool of this kind needs to have these disks and snapshots.
    async fn pack(&self, _vm: VmId, _disks: &[Which], _snapshots: &[Snapshot]) -> Result<Packed> {
        Err(VolumeError::Outside)
    }

    /// Sends its parts of a snapshot to the pool with this name on a node that has these snapshots.
    async fn send_snapshot(&self, _vm: VmId, _: &Snapshot, _to: (&Holdings, &PoolName), _: &mut Sender) -> Result<()> {
        Err(VolumeError::Outside)
    }

    /// Creates the disk that a snapshot was taken of, from that snapshot. It is the newest one that has arrived.
    async fn continue_from(&self, _vm: VmId, _which: &Which, _snapshot: SnapshotId) -> Result<Volume> {
        Err(VolumeError::Outside)
    }

    /// Deletes what has arrived only in part, unless [`Self::remove_all`] would.
    async fn drop_partial(&self, _vm: VmId) -> Result<()> {
        Ok(())
    }

    /// Takes a piece of what [`Self::pack`] or [`Self::send_snapshot`] give.
    async fn unpack(&self, _vm: VmId, _piece: Piece, _receiver: &mut Receiver<'_>) -> Result<()> {
        Err(VolumeError::Outside)
    }

    /// Deletes what a move has brought of a VM that never ran here.
    async fn abandon(&self, vm: VmId) -> Result<()> {
        self.remove_all(Area::Live, vm).await
    }

    /// Frees what no VM needs any more. Returns what had to stay because of other programs.
    async fn sweep(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
}
