//! The errors of disks, snapshots and pools.

use crate::mounts::NotMounted;
use std::{
    io,
    path::{Path, PathBuf},
};
use waifud_model::{
    ids::{SnapshotId, VmId},
    name::PoolName,
    size::ByteSize,
};

/// Why a disk could not be made, found or removed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// Disks never shrink: what a guest wrote at the end would be lost.
    #[error("the disk of VM {vm} has {have} already; it cannot become {wanted}")]
    Shrink {
        vm: VmId,
        /// Its size, or that of its base.
        have: ByteSize,
        wanted: ByteSize,
    },
    /// The base is larger than the disk that was asked for.
    #[error("the image {base} makes a disk of {have}; VM {vm} cannot have one of {wanted}", base = base.display())]
    BelowBase { vm: VmId, base: PathBuf, have: ByteSize, wanted: ByteSize },
    #[error("{base} is a CD image; VM {vm} needs an empty disk and the CD in its drive", base = base.display())]
    NotABase { vm: VmId, base: PathBuf },
    /// There is a disk, but it was made from something else.
    #[error("the disk of VM {vm} stands on {}, not on {}", base_name(have.as_deref()), base_name(wanted.as_deref()))]
    OtherBase {
        vm: VmId,
        /// What it stands on, if on anything.
        have: Option<PathBuf>,
        wanted: Option<PathBuf>,
    },
    #[error("no space is left in {dir} for the disk of VM {vm}; free some, or move the data directory", dir = dir.display())]
    NoSpace { vm: VmId, dir: PathBuf },
    /// The disk is open elsewhere on this machine, most likely by its running guest.
    #[error("the disk of VM {vm} is in use; see whether a guest or a task uses it: virsh list; waifuctl task list")]
    InUse { vm: VmId },
    #[error("the disks of VM {0} are not back in place after a move; try again when waifuctl task list shows no merge")]
    Covered(VmId),
    /// The file is there but is not a disk of ours.
    #[error("{path} is not a disk of this node: {why}", path = path.display())]
    Foreign { path: PathBuf, why: String },
    /// The file ends before its tables do. QEMU would read zeros there, and the guest would write over what is left.
    #[error(
        "the disk {path} is cut off: it has {have} bytes, and {what} would end at byte {end}. An interrupted copy leaves this: \
         copy the disk again, or put a backup of it in its place",
        path = path.display()
    )]
    Truncated { path: PathBuf, what: &'static str, end: u64, have: u64 },
    /// Nothing may be read, created or deleted in a pool.
    #[error("pool {pool} is unavailable: {why}")]
    Unavailable { pool: PoolName, why: String },
    #[error("{} takes no new disks, because another node or pool uses it too; see waifuctl doctor", .0.display())]
    Shared(PathBuf),
    #[error("the cluster's state could not be read: {0}")]
    State(String),
    /// Too little would stay free.
    #[error(
        "pool {pool} has {free} free and keeps a reserve of {reserve}; delete snapshots, disks or other files there"
    )]
    Reserve { pool: PoolName, free: ByteSize, reserve: ByteSize },
    #[error("merging a deleted snapshot may need {needed} in pool {pool}, which has {free} free")]
    NoRoomToMerge {
        pool: PoolName,
        /// How much the lower file may grow.
        needed: ByteSize,
        free: ByteSize,
    },
    /// The disk with this file name is in no available pool.
    #[error("the disk {0} is missing on this node")]
    NoDisk(String),
    /// The snapshot, or one of its disks, is in no available pool.
    #[error("snapshot {0} is missing on this node; restore another one")]
    NoSnapshot(SnapshotId),
    /// A user has not named one of the disks or snapshots that are there.
    #[error("name one of its {what}: {}", if known.is_empty() { "it has none".to_owned() } else { known.join(", ") })]
    Choose { what: &'static str, known: Vec<String> },
    /// Another snapshot would make a guest unable to start.
    #[error(
        "a disk consists of {0} files, which is the limit; delete a snapshot, and wait until it is merged. waifuctl doctor shows merges that fail"
    )]
    LongChain(usize),
    /// The file that says which file is which disk cannot be used.
    #[error("the snapshot tree {0}")]
    Tree(io::Error),
    /// It needs a disk in a pool.
    #[error("{}", waifud_model::import::NEEDS_A_POOL)]
    Outside,
    #[error("{path} cannot be used: {why}", path = path.display())]
    Unusable { path: PathBuf, why: String },
    /// The disks of a VM that is given back to libvirt do not fit into its directory.
    #[error("copies of the disks need {needed} in {dir}, which has {free} free beyond a reserve", dir = dir.display())]
    NoRoomToHandOver {
        dir: PathBuf,
        /// The space that the copies may take.
        needed: ByteSize,
        /// The space that they may use.
        free: ByteSize,
    },
    #[error("the connection to the other node broke")]
    Link(#[source] io::Error),
    /// The error of the node that gets the disks.
    #[error("{0}")]
    Target(String),
    #[error("zfs {command} failed: {message}")]
    Zfs { command: String, message: String },
    #[error("{command} failed: {message}")]
    Ceph { command: String, message: String },
    /// A move or a failover has given this image or directory to another node.
    #[error("{0} belongs to another node now")]
    HeldElsewhere(String),
    #[error(
        "its old guest still has its locks on the NFS server. It starts when that guest has ended, or when the server has not heard \
         its host for one lease, which is 90 s on Linux"
    )]
    StillLocked,
    #[error(
        "a guest at {0} has its disks on Ceph open in this node's name, so one of the two machines is a copy of the other. Switch \
         the copy off; this one then goes on within a minute"
    )]
    Twin(std::net::IpAddr),
    #[error("the device {} did not appear; check that udev runs, and that it has the rules of ZFS", .0.display())]
    NoDevice(PathBuf),
    #[error(transparent)]
    NotMounted(#[from] NotMounted),
    #[error(transparent)]
    Tool(#[from] crate::images::qemu_img::ToolError),
    #[error("cannot {doing} {path}", path = path.display())]
    Io {
        /// What was tried: "create", "rename", "read".
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

fn base_name(base: Option<&Path>) -> String {
    base.map_or_else(|| "nothing".to_owned(), |base| base.display().to_string())
}

pub(super) fn at<'a>(doing: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { doing, path: path.to_owned(), source }
}

/// For a write to a file in `dir`, which may be full.
pub(super) fn write_error(vm: VmId, dir: &Path) -> impl FnOnce(io::Error) -> VolumeError + '_ {
    move |error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => VolumeError::NoSpace { vm, dir: dir.to_owned() },
        _ => at("write a file in", dir)(error),
    }
}
