//! Snapshots, their schedules, and copies of VMs.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    labels::Labels,
    name::{DiskName, PoolName, SnapshotName, VmName},
    size::ByteSize,
    storage::{Interval, Keep, Times},
};

/// All disks of a VM at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Snapshot {
    /// Its name.
    #[schema(value_type = String)]
    pub name: SnapshotName,
    /// When it was taken.
    pub created_at: Time,
    /// Why: `manual`, `scheduled`, `safety` before a restore or recreation, or `temporary`. Newer servers may add values.
    pub kind: String,
    /// Whether the guest was on.
    pub live: bool,
    /// Whether the guest agent had frozen the file systems. A live snapshot without that is like a disk after a power cut.
    pub frozen: bool,
    /// False if one of its disks is in no available pool. It cannot be restored then.
    pub complete: bool,
    /// When a safety snapshot is deleted, if its node runs until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Its disks, the root disk first.
    pub disks: Vec<Disk>,
    /// What a user has noted about it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// In lists: the bytes that were written since the snapshot before. On XFS and btrfs, all bytes that it refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub size: Option<ByteSize>,
}

/// The query of `PUT /vms/{name}/snapshots/{snapshot}/note`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NoteQuery {
    /// At most 1024 bytes. Without it, the note is removed.
    #[serde(default)]
    pub note: String,
}

/// A disk of a VM or of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Disk {
    /// Its name; absent for the root disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub name: Option<DiskName>,
    /// Its pool.
    #[schema(value_type = String)]
    pub pool: PoolName,
    /// The size that a guest sees, in bytes.
    #[schema(value_type = u64)]
    pub size: ByteSize,
}

/// Where the disks of a VM are now. During a move, that differs from the VM's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmDisks {
    /// The disks that have been created.
    pub disks: Vec<Disk>,
    /// The places of those that are in no pool. `disks` has them in the pool `outside`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outside: Vec<crate::domain::OutsideDisk>,
    /// Why a move, a merge or a scheduled snapshot fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A schedule of snapshots, for one VM or for labels. A request without `every` and `keep` ends it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// The labels that its VMs have.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub labels: Labels,
    /// How often a snapshot is taken, such as `1h`, `1d` or `1w`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub every: Option<Interval>,
    /// Which ones stay. `24h,7d` keeps the newest one of each of the last 24 hours and 7 days that have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub keep: Option<Keep>,
    /// The time of day in the cluster's zone, perhaps with days: `03:00`, `mon-fri 22:30`. With it, `every` may be left out, and
    /// `keep` counts local days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<Times>,
    /// Its next run. A request cannot change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_at: Option<Time>,
}

impl Schedule {
    pub const fn terms(&self) -> waifud_model::storage::Terms {
        waifud_model::storage::Terms { every: self.every, keep: self.keep, at: self.at, verify_at: None }
    }
}

/// The query of the lists of schedules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SchedulesQuery {
    /// Whether they have their times of day and their next run. Programs for 0.4.0 that omit this may refuse those fields.
    #[serde(default)]
    pub times: bool,
}

/// The query of the requests that set a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ScheduleQuery {
    /// The request is the whole schedule. Without this, the fields that it leaves out stay as they are, and it is refused if the
    /// schedule would run less often or keep less.
    #[serde(default)]
    pub replace: bool,
}

/// The query of `POST /vms/{name}/snapshots`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SnapshotQuery {
    /// The name of the snapshot. By default it contains the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub snapshot: Option<SnapshotName>,
}

/// The query of `POST /vms/{name}/copy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CopyQuery {
    /// The name of the new VM.
    #[param(value_type = String)]
    pub to: VmName,
    /// The snapshot to copy. By default, the disks are copied as they are now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub snapshot: Option<SnapshotName>,
    /// Leave the new VM stopped.
    #[serde(default)]
    pub stopped: bool,
    /// Let it get the connections of forwards and the rights of its labels at once. By default, a copy with labels is `passive`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub active: bool,
    /// Only check whether it could be created.
    #[serde(default)]
    pub dry_run: bool,
}

/// The query of `POST /templates/{name}/from-vm`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct FromVmQuery {
    /// The VM.
    #[param(value_type = String)]
    pub vm: VmName,
    /// Its snapshot. By default, the root disk is copied as it is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub snapshot: Option<SnapshotName>,
    /// Let every token see and use it. By default, a token with a scope does so only if it can see the VM now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// What smaller retention rules delete now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Expiring {
    /// The number of snapshots or backups, without those of silent nodes.
    pub count: u64,
}
