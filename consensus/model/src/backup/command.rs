//! The commands for backups.

use super::{Access, Backup, BackupSchedule, BootOutcome, Damage, FailedBackup, Notify};
use crate::{
    alert::AlertChange,
    command::CreateVm,
    digest::Sha256,
    ids::{NodeId, VmId},
    name::{TargetName, VmName},
    replica::Replica,
    size::ByteSize,
    storage::ScheduleTarget,
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    /// Adds a target, or changes how the same repository is reached.
    SetTarget {
        name: TargetName,
        access: Box<Access>,
        repository: String,
        /// The limit for reading.
        rate: Option<ByteSize>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        read_only: bool,
    },
    /// Records that the recovery sheet of a target is kept outside the cluster.
    ConfirmSheet(TargetName),
    /// Removes a target with its schedules and the list of its backups. The repository stays as it is.
    RemoveTarget(TargetName),
    /// Adds a schedule, or replaces that of the same VMs and target.
    SetSchedule(BackupSchedule),
    /// Ends a schedule. Its backups stay.
    DeleteSchedule {
        /// Its VMs; none for the cluster's state.
        vms: Option<ScheduleTarget>,
        target: TargetName,
    },
    SetNotify(Box<Notify>),
    Record(Box<Backup>),
    Fail(FailedBackup),
    /// A node has compared a target with the list.
    Sync {
        target: TargetName,
        /// Backups that the list lacks.
        found: Vec<Backup>,
        /// Backups that the target no longer has.
        gone: Vec<Sha256>,
    },
    Verify(Sha256, Verdict),
    Delete(Sha256),
    /// The retention rule of a schedule deletes backups.
    Expire(Vec<Sha256>),
    /// A node begins to prune a target.
    Claim {
        target: TargetName,
        /// The silent node whose claim it takes over.
        replaces: Option<NodeId>,
    },
    /// That node has ended.
    Release {
        target: TargetName,
        problem: Option<String>,
    },
    /// Records that a user reads files in a backup; changes nothing else.
    Read(Sha256),
    /// Creates a VM whose disks were restored from a backup.
    Restore(Box<RestoreVm>),
    /// A user keeps a scheduled backup from expiring.
    Keep(Sha256),
    /// A node reports that the cluster has a new [history](super::Lineage). It begins now, or at this time if that is later.
    BeginHistory(u64, Timestamp),
    /// Records the alerts that a node has sent.
    ChangeAlerts(Vec<AlertChange>),
    /// Records who has asked for a backup that is complete. Since feature level 5.
    Requested(Sha256),
    /// Since feature level 5.
    UndoRestore(UndoRestore),
    /// Records the result of a boot test. Since feature level 5.
    BootTest {
        backup: Sha256,
        outcome: BootOutcome,
        /// Whether the proposing node has a picture of the screen.
        has_screen: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Verified,
    /// A guest has also booted from it.
    Booted,
    Damaged(Damage),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreVm {
    pub backup: Sha256,
    /// The VM. It keeps the guest's [`Identity`](crate::storage::Identity) if its `past` has one.
    pub create: CreateVm,
    /// The VM that has its name now.
    pub replaces: Option<Replaced>,
}

/// A VM that is stopped and renamed, and gives its place to a restored one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    pub vm: VmId,
    pub name: VmName,
    /// The replica of the restored VM, which it gets if that still fits. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<Replica>,
}

/// A restored VM and the one that it has replaced change places again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoRestore {
    pub restored: VmId,
    pub replaced: VmId,
    /// Whether the VM that comes back stays stopped, even if the restored one runs.
    pub stopped: bool,
}

impl BackupCommand {
    /// The name in events and the audit trail.
    pub const fn verb(&self) -> &'static str {
        match self {
            Self::SetTarget { .. } => "set_backup_target",
            Self::ConfirmSheet(_) => "confirm_recovery_sheet",
            Self::RemoveTarget(_) => "remove_backup_target",
            Self::SetSchedule(_) => "set_backup_schedule",
            Self::DeleteSchedule { .. } => "delete_backup_schedule",
            Self::SetNotify(_) => "set_notify",
            Self::Record(_) => "create_backup",
            Self::Fail(_) => "report_failed_backup",
            Self::Sync { .. } => "sync_backups",
            Self::Verify(..) => "verify_backup",
            Self::Delete(_) => "delete_backup",
            Self::Expire(_) => "expire_backups",
            Self::Claim { .. } => "claim_prune",
            Self::Release { .. } => "release_prune",
            Self::Read(_) => "read_backup",
            Self::Restore(_) => "restore_backup",
            Self::UndoRestore(_) => "undo_restore",
            Self::Keep(_) => "keep_backup",
            Self::BeginHistory(..) => "begin_history",
            Self::ChangeAlerts(_) => "change_alerts",
            Self::BootTest { .. } => "boot_backup",
            Self::Requested(_) => "request_backup",
        }
    }
}
