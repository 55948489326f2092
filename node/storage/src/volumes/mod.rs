//! The disks of VMs and their snapshots, in the pools of one node. A VM has a root disk for each life, and data disks, which
//! outlast lives. Every operation may be interrupted and repeated. The caller runs one at a time for each VM.
//!
//! This module never decides whether a disk may be used or deleted. It does not change files that a guest has open: for those
//! it returns a [`GuestStep`], which the hypervisor carries out.
//!
//! ```text
//!   Pools (which disk is where; ids, reserve, deleted VMs) ──> Pool ──┬── dir: trees of qcow2 files
//!                                                                     ├── nfs: such trees on a server, which nodes share
//!                                                                     ├── outside: the disks of imported VMs
//!                                                                     ├── rbd: images on Ceph, which nodes share
//!                                                                     └── zfs: volumes and their clones
//! ```
//!
//! The record of a VM names the pool that each disk should be in; the owner's notes in `volumes.made` name the pool that it is
//! in. A difference is a move. The state has only the schedules of snapshots and the last request to restore one
//! (`model::storage`). The snapshots are known to the owner alone, and other nodes forward requests to it.
//!
//! A restore is a new life of the disks, as a recreation is: `apply` raises `disk_life`, and reconcile creates the new disks
//! from the snapshot. Nothing is overwritten, so the step can be interrupted anywhere.
//!
//! For a running guest, the storage returns a `GuestStep`, and `hypervisor/libvirt/block_jobs.rs` carries it out. The step is
//! noted before it begins. After a crash, the files that the guest has open show how far it got (`Pools::settle`). Under
//! AppArmor, a merge first removes libvirt's deny rules for its files (`libvirt/apparmor.rs`). Merges go downwards: pulling
//! data into the top file would need no such edit, but QEMU can lose the pulled data in a crash.
//!
//! A VM's tree notes the length and the time of each file of its snapshots. A snapshot with a file that differs is no base for
//! a backup or a round any more (`dir/stamps.rs`).
//!
//! A pool's mark names the node and the data directory that own it. It is read whenever the pool's id is, and the pure
//! `pools/marks.rs` decides. Nodes before 0.4 wrote no marks, so the first one that does enters all members whose records have
//! that id. In such a shared directory, `dir/vm_files.rs` hides all VMs but a fixed list (`volumes/share.rs`).
//!
//! The files decide which images are needed. No file of a VM gets or loses a name while its pool is scanned, and a scan in
//! which a file has vanished does not count. An image goes after scans that are 30 s apart (`images/garbage.rs`).

mod base;
mod deleted;
mod dir;
mod empty;
mod error;
mod export;
pub mod fake;
pub mod fake_files;
mod fence;
mod names;
mod nbd;
mod nfs;
mod outside;
mod pool;
mod pools;
mod rbd;
mod records;
mod share;
mod shipment;
mod snapshot;
mod sync;
#[cfg(test)]
mod tests;
mod tool;
pub mod wire;
mod work;
mod zfs;

pub use deleted::{Deleted, Record};
pub use error::VolumeError;
pub use export::Export;
pub use fence::{FenceStatus, ImageOwnership};
pub use names::Which;
pub use outside::backing_files;
pub use pools::{
    Claimant, Departure, Deviation, DiskFile, DiskImportError, DomainNote, Hold, IncomingBlock, IncomingDisk, Leftover,
    Members, Move, Payload, PoolSettings, PoolStatus, Pools, PreparedSnapshot, SnapshotDisk, Trial, UnusedDisk,
};
pub use rbd::{CephAccess, Danger, MissingRight, Remote, ceph_path, fake as fake_ceph, is_on_ceph};
pub use records::DiskPlaces;
pub use shipment::{Holdings, Route, Sender, Stage};
pub use snapshot::{CHAIN_MAX, CHAIN_MERGE_FROM, GuestStep, Merge, Snapshot, SnapshotKind};
pub use sync::SLICES;

use async_trait::async_trait;
use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    ops::Range,
    path::{Path, PathBuf},
};
use waifud_common::nfs::is_on_share;
use waifud_model::{
    hardware::DataDisk,
    ids::{Generation, SnapshotId, VmId},
    name::{DiskName, PoolName},
    size::ByteSize,
    template::ImageFormat,
    vm::Vm,
};

/// What a hypervisor needs to open a disk.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Volume {
    /// The absolute path of its file, or of its device below `/dev`. On Ceph, see [`ceph_path`].
    pub path: PathBuf,
    /// Its format. The hypervisor must not guess it, because a guest could write another header.
    pub format: ImageFormat,
    /// Whether it must go through the host's page cache.
    pub cached: bool,
    pub remote: Option<Box<Remote>>,
}

impl Volume {
    /// One in a file or a device.
    pub const fn local(path: PathBuf, format: ImageFormat, cached: bool) -> Self {
        Self { path, format, cached, remote: None }
    }

    /// Whether other nodes can open it too. It then needs no file of this node.
    pub fn is_shared(&self) -> bool {
        self.remote.is_some() || is_on_share(&self.path)
    }
}

/// How a disk is created if it does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewDisk {
    pub pool: PoolName,
    /// The snapshot that it starts from. It is then created in the snapshot's pool.
    pub snapshot: Option<SnapshotId>,
}

impl NewDisk {
    /// What the record of a VM says about one of its disks.
    pub fn of(vm: &Vm, which: &Which) -> Self {
        let hardware = &vm.spec.hardware;
        let (pool, restore) = match which {
            Which::Root(life) => (&hardware.pool, vm.history.restore.filter(|restore| restore.disk_life == *life)),
            Which::Data(data) => {
                (hardware.pool_of(&data.name), vm.history.restore.filter(|restore| restore.born == data.born))
            }
        };
        Self { pool: pool.clone(), snapshot: restore.map(|restore| restore.snapshot) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataVolume {
    pub slot: u8,
    /// What people call it. What is in a place under another name is another disk.
    pub name: DiskName,
    /// The generation of the VM's record that it came with. So is what came with another one.
    pub born: Generation,
}

impl From<&DataDisk> for DataVolume {
    fn from(disk: &DataDisk) -> Self {
        Self { slot: disk.slot, name: disk.name.clone(), born: disk.born }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Disks {
    /// Where the root disks of its lives are.
    pub roots: BTreeMap<u32, PathBuf>,
    pub data: BTreeMap<DataVolume, PathBuf>,
}

impl Disks {
    /// Those of `vm` that `files` are by their names, wherever they lie and whether they are there.
    pub fn named<'a>(vm: VmId, files: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        let disk = |path: &&PathBuf| Which::of_file(path.file_name()?.to_str()?).filter(|(whose, _)| *whose == vm);
        files.into_iter().filter_map(|path| Some((disk(&path)?.1, path.clone()))).collect()
    }
}

impl FromIterator<(Which, PathBuf)> for Disks {
    fn from_iter<T: IntoIterator<Item = (Which, PathBuf)>>(disks: T) -> Self {
        let mut sorted = Self::default();
        for (which, path) in disks {
            match which {
                Which::Root(life) => drop(sorted.roots.insert(life, path)),
                Which::Data(data) => drop(sorted.data.insert(data, path)),
            }
        }
        sorted
    }
}

/// Keeps the disks of this node's VMs.
#[async_trait]
pub trait Volumes: Send + Sync + Debug {
    /// Makes the root disk of a life of `vm` if it is not there: `size` bytes that begin as the bytes of `base`, or zeros if
    /// there is none. A disk that is there is kept with its contents, and grown if it is smaller than `size`; one that a running
    /// guest has open cannot be grown here. Fails and changes nothing if the disk would have to shrink, has another base, or
    /// lacks space.
    async fn ensure(
        &self,
        vm: VmId,
        life: u32,
        base: Option<(&Path, ImageFormat)>,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume, VolumeError>;

    /// Prepares a pool for disks that start from `base`. [`Self::ensure`] does this too, but it may take minutes.
    async fn import(&self, _pool: &PoolName, _vm: VmId, _base: (&Path, ImageFormat)) -> Result<(), VolumeError> {
        Ok(())
    }

    /// Enlarges the device of a disk that a guest has open, so that the hypervisor can grow the disk.
    async fn extend(&self, _vm: VmId, _which: &Which, _size: ByteSize) -> Result<(), VolumeError> {
        Ok(())
    }

    /// Whether a guest whose writes keep failing must have lost its locks on an NFS server. Only a new guest gets them again.
    async fn has_dropped_locks(&self, _vm: VmId) -> bool {
        false
    }

    /// The root disk of a life of `vm`, if there is one.
    async fn find(&self, vm: VmId, life: u32) -> Result<Option<Volume>, VolumeError>;

    /// All disks of `vm` that are here, seen in one look, without those that are [kept](Self::keep_data).
    async fn disks(&self, vm: VmId) -> Result<Disks, VolumeError>;

    /// The disks of `vm` that were made here, were not removed, and are not here now.
    async fn missing(&self, vm: VmId) -> Result<Disks, VolumeError>;

    /// Removes the root disks of all lives of `vm` before `keep`, except those that were missing when the VM got its next one:
    /// nobody knew what would be lost with them.
    async fn remove_old_lives(&self, vm: VmId, keep: u32) -> Result<(), VolumeError>;

    /// Makes a data disk of `vm` if it is not there: `size` zeros. One that is there is treated as by [`Self::ensure`].
    async fn ensure_data(
        &self,
        vm: VmId,
        disk: &DataVolume,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume, VolumeError>;

    async fn find_data(&self, vm: VmId, disk: &DataVolume) -> Result<Option<Volume>, VolumeError>;

    /// Takes a data disk from `vm` at a user's request. It is kept until the node deletes it, some time later. Nothing happens if
    /// there is none.
    async fn remove_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError>;

    /// Keeps a data disk that `vm` does not use any more although nobody asked for its deletion. Only [`Self::remove`] deletes
    /// it, and [`Self::ensure_data`] takes it into use again.
    async fn keep_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError>;

    /// Writes the small disk with what `vm`'s cloud-init has to know before it has a network, in the place of the last one. A
    /// guest that has that one open goes on reading it. After an error, the last one is still there.
    async fn write_seed(&self, vm: VmId, contents: Vec<u8>) -> Result<PathBuf, VolumeError>;

    /// Moves every disk of `vm` aside, which is deleted and `was` this, so that the deletion can be undone for a while. Its
    /// seed goes. After an error, a disk may still be in use.
    async fn set_aside(&self, vm: VmId, was: Option<&Vm>) -> Result<(), VolumeError>;

    /// Puts the disks back that were moved aside, because the deletion was undone; nothing happens if there are none.
    async fn take_back(&self, vm: VmId) -> Result<(), VolumeError>;

    /// Deletes every disk of `vm` and its seed; nothing happens if there is none.
    async fn remove(&self, vm: VmId) -> Result<(), VolumeError>;

    /// All VMs that have a disk of any kind here that is in use, in the order of their ids.
    async fn list(&self) -> Result<Vec<VmId>, VolumeError>;
}

/// A disk as a guest sees it, whatever files it consists of. Its calls block. Dropping it closes the disk.
#[async_trait]
pub trait OpenDisk: Send + Debug {
    fn size(&self) -> u64;

    /// The ranges that may have other bytes than zeros, in order. Fails unless that is known of every byte.
    fn data_ranges(&mut self) -> io::Result<Vec<Range<u64>>>;

    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    fn write_all_at(&mut self, data: &[u8], offset: u64) -> io::Result<()>;

    /// Makes all writes durable.
    fn flush(&mut self) -> io::Result<()>;

    /// Closes the disk, and waits until another program can open it.
    async fn close(self: Box<Self>) -> io::Result<()>;
}
