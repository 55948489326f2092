//! Backups of VMs and of the cluster's state, and how well they cover the VMs.

mod boot_test;
mod files;
mod sheet;
mod target;

pub use boot_test::BootTest;
pub use files::{BackupEntry, BackupFileQuery, FilesRestored, RestoreFiles};
pub use sheet::{RecoverySheet, SheetError};
pub use target::{
    BackupSchedule, BackupTarget, BackupTargetQuery, BackupTargetSet, MailSettings, NotifyQuery, NotifySettings,
};

use crate::{time::Time, vm::Vm};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    backup::Damage,
    digest::Sha256,
    ids::VmId,
    name::{DeviceName, NodeName, PoolName, TargetName, VmName},
    size::ByteSize,
    storage::Interval,
};

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Backup {
    /// The id of its snapshot in the restic repository.
    #[schema(value_type = String)]
    pub id: Sha256,
    /// Its target.
    #[schema(value_type = String)]
    pub target: TargetName,
    /// The present name of its VM, or the last one if the VM is gone. Absent for a backup of the cluster's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// The id of the VM that has its guest now, or else of the one that was backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm_id: Option<VmId>,
    /// Whether it is of another VM than the one that has this name now, or of one that is gone.
    pub former: bool,
    /// Whether its VM had another name then. Another cluster knows only that one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub renamed: bool,
    /// Whether another cluster made it, such as a copy of this one. It never expires here, and counts for no status.
    #[serde(default)]
    pub foreign: bool,
    /// The node that made it.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// The moment that it shows.
    pub created_at: Time,
    /// Whether a schedule made it, and will delete it.
    pub scheduled: bool,
    /// The guest at that moment: `off`, `frozen` by its agent, or `running`, which is like a power cut.
    pub guest: String,
    /// The sizes of its disks, in bytes, by the names of their files in the repository.
    #[schema(value_type = BTreeMap<String, u64>)]
    pub disks: BTreeMap<String, ByteSize>,
    /// The size of everything in it, in bytes.
    #[schema(value_type = u64)]
    pub size: ByteSize,
    /// The bytes that it added to the target.
    #[schema(value_type = u64)]
    pub added: ByteSize,
    /// When all its data was last read and found correct.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
    /// When a guest was last booted from it for a test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booted_at: Option<Time>,
    /// Its last boot test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_test: Option<BootTest>,
    /// For a copy: the id of the original in another target, which may be gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub copy_of: Option<Sha256>,
    /// What is wrong with its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// Whether it was deleted, and the target has not removed it yet.
    pub deleting: bool,
    /// Whether a token with a scope has made it, so that such a token can delete it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_scope: bool,
    /// Whether its VM is known to have been outside the caller's scope at that time. The caller then cannot use it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outside_scope: bool,
}

impl Backup {
    /// Its `damage`, by kind.
    pub fn damage(&self) -> Option<Damage> {
        self.damage.clone().map(Damage::from)
    }

    /// Whether its VM has this name or id.
    pub fn is_of(&self, vm: &str) -> bool {
        self.vm.as_ref().is_some_and(|name| name.as_str() == vm) || self.vm_id.is_some_and(|id| id.to_string() == vm)
    }

    /// For a backup that was chosen automatically: a warning if a newer one among those of its VM was passed over.
    pub fn passed_over<'a>(&self, all: impl Iterator<Item = &'a Self>) -> Option<String> {
        let is_doubtful = |other: &&Self| !other.deleting && (other.foreign || other.damage.is_some());
        let newer = all.filter(is_doubtful).filter(|other| other.created_at > self.created_at);
        let newest = newer.max_by_key(|other| (other.damage.is_none(), other.created_at))?;
        let why = if newest.damage.is_some() {
            "it is marked as damaged"
        } else {
            "another cluster made it, or this one before an older state was put back"
        };
        Some(format!("backup {} is newer, but {why}; to use it, name it by that id", newest.short_id()))
    }

    /// The beginning of the id, as restic shows it.
    pub fn short_id(&self) -> String {
        waifud_model::backup::short_id(self.id)
    }
}

/// How well backups cover a VM, or the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    /// The VM; absent for the cluster's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// Its node, or the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub node: Option<NodeName>,
    /// `ok`; `none` without a backup; `overdue` if the newest one is too old; `unbootable` if its `boot_test` has failed;
    /// `unproven` if none was verified lately; `partial` if nothing else is wrong, but something is `left_out`. Newer servers
    /// may add values.
    pub state: String,
    /// The shortest interval of its schedules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub every: Option<Interval>,
    /// The next run of its schedules. It is in the past while one is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_at: Option<Time>,
    /// The newest backup that is not damaged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<Backup>,
    /// A warning if a foreign or damaged backup is newer than that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passed_over: Option<String>,
    /// When one of its backups was last verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
    /// When one of its backups was last booted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booted_at: Option<Time>,
    /// The last boot test of the newest backup that has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_test: Option<BootTest>,
    /// Why the last attempt for a target failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Says so if the answering node cannot use the target of the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<String>,
    /// The disks and directories of its host that the VM has and its backups lack, except those in its `backup_without`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub left_out: Vec<DeviceName>,
    /// Why the VM may need a restore: its node is silent, a pool of it is unavailable, it has failed, or the cluster does
    /// not have it. Absent if it has a replica that is newer than its backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<String>,
}

/// The query of `GET /backups`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupsQuery {
    /// Only backups of the VMs that have or had this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub vm: Option<VmName>,
}

/// The query of the requests that make a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupQuery {
    /// The target. It can be left out if the cluster has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub target: Option<TargetName>,
}

/// The query of `POST /backups/{id}/verify`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct VerifyQuery {
    /// Restore it for a test, and boot it without network until its agent answers or its console asks for a login.
    #[serde(default)]
    pub boot: bool,
    /// With `boot`: wait for this text on the serial console instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<String>,
    /// With `boot`: how many seconds the guest may take, up to a day. The default is 15 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 86400)]
    pub within: Option<u32>,
    /// The node that does it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub node: Option<NodeName>,
}

/// The query of `POST /backups/{id}/copy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupCopyQuery {
    /// The target that gets the copy.
    #[param(value_type = String)]
    pub to: TargetName,
    /// The node that does it. By default it is the one that answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub node: Option<NodeName>,
}

/// The query of `POST /backups/{id}/restore`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RestoreQuery {
    /// Restore it as a copy with this name and an identity of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub to: Option<VmName>,
    /// Without `to`: its name. By default it gets the last one that this cluster knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub name: Option<VmName>,
    /// If a VM has the name, stop and rename that one. It keeps its disks.
    #[serde(default)]
    pub over: bool,
    /// The node. By default it is that of the replaced VM, or the cluster chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub node: Option<NodeName>,
    /// The pool of all disks. By default each gets the one that it had, if the node has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub pool: Option<PoolName>,
    /// Leave it stopped, even if it was running.
    #[serde(default)]
    pub stopped: bool,
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// The query of `POST /backup-targets/{name}/prune`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PruneQuery {
    /// Only list its backups again.
    #[serde(default)]
    pub list_only: bool,
}

/// The query of `POST /vms/{name}/undo-restore`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UndoRestoreQuery {
    /// Leave the VM that comes back stopped, even if the restored one runs.
    #[serde(default)]
    pub stopped: bool,
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a restore, or of undoing one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Restored {
    /// The new VM.
    pub vm: Vm,
    /// The new name of the VM that it has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub replaced: Option<VmName>,
    /// What differs from the backup, as text for people.
    pub notes: Vec<String>,
}
