//! The schedules of backups and of snapshots.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{
    backup::BootTimes,
    firewall::spelled,
    labels::Labels,
    name::{TargetName, VmName},
    storage::{Interval, Keep, Times},
};

/// A schedule of backups into one target. It has one of `vm`, `labels`, `all` and `cluster`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupScheduleSpec {
    /// The backup target.
    #[schema(value_type = String)]
    pub target: TargetName,
    /// It is for this VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// It is for the VMs with all of these labels, also later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// It is for all VMs, also later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all: Option<bool>,
    /// It is for the cluster's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<bool>,
    /// How often, such as `1h`, `1d` or `1w`. With `at`, the default is each of its days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub every: Option<Interval>,
    /// The time of day in the cluster's zone, perhaps with days: `03:00`, `mon-fri 22:30`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<Times>,
    /// Which ones stay. `7d,4w` keeps the newest one of each of the last 7 days and 4 weeks that have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub keep: Option<Keep>,
    /// When the newest backup is verified, written like `at`. Without this, that is done once a week.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub verify_at: Option<Times>,
    /// When the newest backup of each VM is booted for a test: days, a time, or both. `sun` means `sun 05:00`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub boot_test: Option<BootTimes>,
    /// A second target, which gets copies of the scheduled backups. They expire there by `keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub copy_to: Option<TargetName>,
}

impl Kind for BackupScheduleSpec {
    const INFO: Info = Info {
        kept: &["keep"],
        refers: &[("backup_target", "target"), ("backup_target", "copy_to"), ("vm", "vm")],
        after_vms: true,
        ..Info::new("backup_schedule", "Backup schedules", &["target", "vm", "labels", "all", "cluster"])
    };

    fn name(&self) -> String {
        let covered = match (self.all, self.cluster) {
            (Some(true), _) => "@all".to_owned(),
            (_, Some(true)) => "@cluster".to_owned(),
            _ => covered(self.vm.as_ref(), self.labels.as_ref()),
        };
        format!("{}:{covered}", self.target)
    }
}

/// A schedule of snapshots. It has either `vm` or `labels`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotScheduleSpec {
    /// It is for this VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// It is for the VMs with all of these labels, also later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// How often, such as `1h`, `1d` or `1w`. With `at`, the default is each of its days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub every: Option<Interval>,
    /// The time of day in the cluster's zone, perhaps with days: `03:00`, `mon-fri 22:30`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<Times>,
    /// Which ones stay. `7d,4w` keeps the newest one of each of the last 7 days and 4 weeks that have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub keep: Option<Keep>,
}

impl Kind for SnapshotScheduleSpec {
    const INFO: Info = Info {
        kept: &["keep"],
        refers: &[("vm", "vm")],
        after_vms: true,
        ..Info::new("snapshot_schedule", "Snapshot schedules", &["vm", "labels"])
    };

    fn name(&self) -> String {
        covered(self.vm.as_ref(), self.labels.as_ref())
    }
}

fn covered(vm: Option<&VmName>, labels: Option<&Labels>) -> String {
    vm.map(ToString::to_string).or(labels.map(spelled)).unwrap_or_default()
}
