//! What the source of a move or a replica and its target say to each other about disks.

use super::{Pools, Snapshot, Which, dir, wire::Wire, work::Result, zfs};
use crate::images::pace::Pace;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};
use tokio::sync::watch;
use waifud_model::{ids::SnapshotId, name::PoolName, size::ByteSize};

/// Where the disks of a VM go.
#[derive(Debug, Clone)]
pub struct Route {
    /// The target's pool for each of the source's.
    pub pools: BTreeMap<PoolName, PoolName>,
    /// Whether snapshots come along, which needs pools of the same kinds. Otherwise each disk is copied as its guest sees it.
    pub is_whole: bool,
    /// The target has this point, in a replica or an old copy. The disks have not changed since, except in their top files.
    pub point: Option<SnapshotId>,
    /// The pools that both nodes have, so that nothing in them is copied.
    pub shared: BTreeSet<PoolName>,
}

/// The snapshots that a node has of a VM.
#[derive(Debug, Serialize, Deserialize)]
pub struct Holdings {
    /// How much of the VM each directory can hold above its reserve. Only before the first copy.
    pub room: BTreeMap<PoolName, ByteSize>,
    /// See [`Deleted::run_time`](super::Deleted::run_time).
    pub(super) run_time: u64,
    /// Oldest first.
    pub complete: Vec<Snapshot>,
    pub(super) partial: Vec<SnapshotId>,
    /// Those whose files another program has written to.
    pub(super) altered: BTreeSet<SnapshotId>,
}

impl Holdings {
    /// Whether it has this disk of a snapshot in this pool.
    pub(super) fn has(&self, snapshot: &Snapshot, disk: &str, pool: &PoolName) -> bool {
        let disk = Which::of_file(disk).map(|(_, which)| which);
        let mut parts =
            self.complete.iter().filter(|other| other.is(snapshot)).flat_map(|other| Which::all(&other.disks));
        parts.any(|(which, there, _)| Some(which) == disk && there == *pool)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The guest runs. This snapshot of it is sent, and [`Self::Closed`] follows.
    Early(SnapshotId),
    /// The guest runs, and will copy what it writes to by itself.
    Open,
    /// The guest is off. What is on ZFS must be in a snapshot, unless the route leaves those behind.
    Closed,
}

#[derive(Debug)]
pub struct Sender {
    pub wire: Wire,
    pace: Pace,
    done: watch::Sender<u64>,
    /// The files that the target has got, and that no guest writes to.
    pub(super) sent: BTreeSet<PathBuf>,
}

impl Sender {
    /// `done` counts the bytes that the target has.
    pub fn new(wire: Wire, rate: Option<ByteSize>, done: watch::Sender<u64>) -> Self {
        Self { wire, pace: Pace::new(rate), done, sent: BTreeSet::new() }
    }

    pub(super) fn count(&self, bytes: usize) {
        self.done.send_modify(|done| *done += bytes as u64);
    }

    pub(super) async fn send_note(&mut self, name: String, bytes: &[u8]) -> Result<()> {
        self.wire.send(&Order::Note(name)).await?;
        self.wire.send_bytes(bytes).await?;
        self.wire.reply().await
    }

    pub(super) async fn send_data(&mut self, bytes: &[u8]) -> Result<()> {
        let data: usize = super::wire::differences(bytes, None).iter().map(ExactSizeIterator::len).sum();
        self.pace.wait(data as u64).await;
        self.wire.send_bytes(bytes).await?;
        self.count(bytes.len());
        Ok(())
    }
}

/// The target's end, while it fills one pool.
#[derive(Debug)]
pub(super) struct Receiver<'a> {
    pub(super) wire: &'a mut Wire,
    pub(super) pools: &'a Pools,
    pub(super) pool: &'a PoolName,
}

impl Receiver<'_> {
    pub(super) async fn check_room(&mut self) -> Result<()> {
        self.pools.status(self.pool).await?.check_room(ByteSize::ZERO)
    }
}

/// Each is answered when it is done.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// The answer is the target's [run time](super::Deleted::run_time).
    Begin,
    Piece(PoolName, Piece),
    /// Have a disk of this size. With `content`, that follows. The answer is its volume.
    Disk {
        pool: PoolName,
        disk: String,
        size: u64,
        content: bool,
    },
    /// Read a shared pool again.
    Look(PoolName),
    /// Have the disk that this point was taken of. The answer is its volume.
    Continue(SnapshotId, String),
    /// The answer is the target's [`Holdings`].
    List,
    Delete(SnapshotId),
    Describe(Box<Snapshot>),
    /// The answer is the digest of these slices.
    Digest {
        snapshot: SnapshotId,
        disk: String,
        slices: BTreeSet<u64>,
    },
    /// A file among the records. Its bytes follow.
    Note(String),
    /// Its bytes follow. The answer is its path.
    Seed,
    End,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Piece {
    File(dir::FilePiece),
    Increment(dir::Increment),
    Part(Box<zfs::Part>),
}

/// The disks and snapshots of a VM in one pool.
#[derive(Debug)]
pub(super) enum Packed {
    Files(dir::PackedFiles),
    Parts(Vec<zfs::Part>),
}
