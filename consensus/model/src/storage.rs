//! What the replicated state knows of pools and snapshots.
//!
//! The snapshots themselves are known only to a VM's owner. The state has the schedules and the requests to restore.

mod ahead;
mod cluster_pool;
mod history;
mod retention;
mod rule;
mod schedule;
mod terms;
mod times;

pub use ahead::{Ahead, Lead};
pub use cluster_pool::{ClusterPool, POOLS_MAX, PoolSource, SourceKind, is_ceph_word};
pub use history::{Deletion, DiskHistory, DiskSet, Identity, Orphans, Replacement, Restore};
pub use retention::{EARLIER_RULE_LASTS, Retention, RuleChange, Series};
pub use rule::{KeepRule, ScheduleRule, Schedules, Zones};
pub use schedule::{Interval, Keep, Schedule, ScheduleError, ScheduleTarget, describe};
pub use terms::Terms;
pub use times::{At, Times};

use crate::{
    command::CreateVm,
    hardware::DataDisk,
    ids::{Generation, NodeId, SnapshotId, VmId},
    name::{DiskName, PoolName, SnapshotName, VmName},
    size::ByteSize,
    vm::VmSpec,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// How many snapshots a VM can have where each adds a file to the chains of its disks.
pub const CHAINED_SNAPSHOTS_MAX: usize = 14;
/// The block size of ZFS volumes. Their size is a multiple of it.
pub const ZFS_BLOCK: u64 = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolKind {
    /// As qcow2 files in a directory.
    Dir,
    Zfs,
    /// As images on Ceph. Nodes whose pools have the same id share them.
    Rbd,
    /// As qcow2 files on an NFS server, shared in the same way. Since feature level 5.
    Nfs,
}

impl PoolKind {
    /// Whether several nodes can use one pool of this kind.
    pub const fn is_shareable(self) -> bool {
        matches!(self, Self::Rbd | Self::Nfs)
    }

    pub const fn has_files(self) -> bool {
        matches!(self, Self::Dir | Self::Nfs)
    }
}

impl fmt::Display for PoolKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Dir => "dir",
            Self::Zfs => "zfs",
            Self::Rbd => "rbd",
            Self::Nfs => "nfs",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRecord {
    pub kind: PoolKind,
    /// The id that was written into it at first use.
    pub id: String,
    /// What can be allocated to disks. For the default pool, the node's capacity applies instead.
    pub capacity: ByteSize,
    /// Whether [`CHAINED_SNAPSHOTS_MAX`] applies.
    pub chains_snapshots: bool,
    /// It is on NFS, and no host has yet seen that the server enforces another one's lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unproven: bool,
}

pub type NodePools = BTreeMap<PoolName, PoolRecord>;

/// What a node observes of a pool. It travels by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolReading {
    pub health: PoolHealth,
    pub size: ByteSize,
    /// What can still be written.
    pub free: ByteSize,
    /// The part of that which new disks leave free. Nodes of 0.4 do not report it.
    #[serde(default)]
    pub reserve: ByteSize,
    /// It is a directory that another node or pool uses too, so it takes no new disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// Whether a pool can be used, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolHealth {
    Ok,
    /// It works, but has lost a device or is a shared directory.
    Degraded,
    /// Less than the reserve is free, so it takes no new disks.
    Low,
    /// Less than half of the reserve was free, so its VMs are paused.
    Full,
    /// It is not mounted or imported, or has another id or owner.
    #[serde(other)]
    Unavailable,
}

impl PoolHealth {
    /// Whether the pool has less than its reserve, so that deleted disks are not kept in it.
    pub const fn keeps_no_deleted(self) -> bool {
        matches!(self, Self::Low | Self::Full)
    }
}

impl fmt::Display for PoolHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Low => "low",
            Self::Full => "full",
            Self::Unavailable => "unavailable",
        })
    }
}

/// Why a node's pools cannot hold the disks of a VM, as the continuation of a sentence that begins with the node's name.
/// `allocated` is what VMs have of each pool, including what this one `holds`. The default pool is checked with the node's
/// capacity.
pub fn misfit(
    pools: &NodePools,
    allocated: &BTreeMap<PoolName, ByteSize>,
    holds: impl Fn(&PoolName) -> ByteSize,
    spec: &VmSpec,
) -> Option<String> {
    spec.disks().filter(|(name, _)| !name.is_default() && !name.is_outside()).find_map(|(name, size)| {
        let more = spec.allocated_in(name).saturating_sub(holds(name));
        // A VM keeps what it has, even if the pool has shrunk or is gone.
        if more == ByteSize::ZERO {
            return None;
        }
        let Some(pool) = pools.get(name) else {
            let others: String =
                pools.keys().filter(|name| !name.is_default()).map(|name| format!(", {name}")).collect();
            return Some(format!("has no pool {name}, only default{others}"));
        };
        if pool.kind == PoolKind::Zfs && !size.as_bytes().is_multiple_of(ZFS_BLOCK) {
            return Some(format!(
                "needs a multiple of 16 KiB for a disk in pool {name}, not {} bytes",
                size.as_bytes()
            ));
        }
        let free = pool.capacity.saturating_sub(allocated.get(name).copied().unwrap_or_default());
        (more > free).then(|| {
            format!(
                "has {free} of pool {name} unallocated, {more} are needed (see waifuctl node set --overcommit-disk)"
            )
        })
    })
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageCommand {
    SetPools {
        node: NodeId,
        pools: NodePools,
    },
    /// Gives a VM new disks that start from a snapshot.
    Restore {
        vm: VmId,
        snapshot: SnapshotId,
        /// Its name, for the event.
        name: SnapshotName,
        /// What the VM had when the snapshot was taken.
        disks: Box<DiskSet>,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    /// Adds a schedule, or replaces that of the same target.
    SetSchedule(Schedule),
    /// Ends a schedule. Its snapshots stay.
    DeleteSchedule(ScheduleTarget),
    /// Records an event about a VM's storage; changes nothing else.
    Record {
        vm: VmId,
        event: StorageEvent,
    },
    /// Creates a VM that takes over a libvirt domain of its node.
    Import(Box<CreateVm>),
    /// Deletes a VM, whose owner first makes a plain libvirt domain of it.
    Release {
        vm: VmId,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    /// Deletes a VM at once, with the files of its disks outside the pools.
    DeleteWithUserDisks {
        vm: VmId,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    /// Takes a data disk from a VM. Its owner keeps it.
    Detach {
        vm: VmId,
        disk: DiskName,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    /// Records the present retention rule of some snapshots or backups.
    Retain(Series, RuleChange),
    /// A node reports that a disk which was detached from its VM has been deleted or attached.
    ForgetDetached(VmId, DataDisk),
    /// A node reports that it is ahead of the state.
    ReportAhead(Box<Ahead>),
    /// It no longer is.
    ForgetAhead(VmId),
    /// A user records what that node has.
    Adopt(VmId),
    /// Records an event about a VM that may be deleted; changes nothing else. Since feature level 5.
    ReportErased(Erasure),
    /// The owner of an app records how far its update is. Since feature level 5.
    NoteUpdate(VmId, Box<crate::app::Update>),
    /// Adds a pool to the cluster, or changes its reserve and its hosts. Since feature level 5.
    DefinePool(Box<ClusterPool>),
    /// Its hosts close it once it is empty. Since feature level 5.
    DeletePool(PoolName),
}

/// A node has erased deleted disks before their time, because their pool had less than its reserve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub vm: VmId,
    /// Its last name.
    pub name: VmName,
    /// A disk that was removed from the VM. None stands for all disks of a deleted VM.
    pub disk: Option<DiskName>,
    pub pool: PoolName,
}

/// Something that a VM's owner does without a change of the record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageEvent {
    SnapshotCreated(SnapshotName),
    SnapshotDeleted(SnapshotName),
    /// A message, such as why the guest was paused.
    Notice(String),
}

impl StorageCommand {
    /// The VM that the command is about, if a token with a scope may send it.
    pub const fn vm(&self) -> Option<VmId> {
        match self {
            Self::Restore { vm, .. }
            | Self::Record { vm, .. }
            | Self::SetSchedule(Schedule { target: ScheduleTarget::Vm(vm), .. })
            | Self::DeleteSchedule(ScheduleTarget::Vm(vm))
            | Self::Retain(Series { vm: Some(vm), target: None }, _) => Some(*vm),
            Self::Retain(..) | Self::ForgetDetached(..) | Self::ReportErased(_) | Self::NoteUpdate(..) => None,
            Self::ReportAhead(_) | Self::ForgetAhead(_) | Self::Adopt(_) => None,
            Self::SetPools { .. } | Self::DefinePool(_) | Self::DeletePool(_) => None,
            Self::SetSchedule(_) | Self::DeleteSchedule(_) => None,
            // These leave disks on the host that no quota counts, or reach its files.
            Self::Import(_) | Self::Release { .. } | Self::DeleteWithUserDisks { .. } | Self::Detach { .. } => None,
        }
    }
}
