//! Where backups go, when they are made, and who is notified of failures.

use super::RecoverySheet;
use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    backup::{BootTimes, Safeguards},
    labels::Labels,
    name::{NodeName, TargetName, VmName},
    size::ByteSize,
    storage::{Interval, Keep, Terms, Times},
};

/// A restic repository for backups, without its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupTarget {
    /// Its name.
    #[schema(value_type = String)]
    pub name: TargetName,
    /// Where it is, in restic's syntax.
    pub location: String,
    /// How many bytes a node reads in a second for a backup or a weekly check; absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub rate: Option<ByteSize>,
    /// Whether an administrator has confirmed that the recovery sheet is kept outside the cluster.
    pub sheet_confirmed: bool,
    /// Whether this cluster neither writes to it nor deletes from it.
    #[serde(default)]
    pub read_only: bool,
    /// The number of its backups.
    pub backups: u32,
    /// The number of deleted backups that it still has.
    pub deleting: u32,
    /// The node that prunes it now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pruning: Option<NodeName>,
    /// When the space of deleted backups was last freed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruned_at: Option<Time>,
    /// Why that failed the last time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// In the list: why the answering node cannot use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<String>,
    /// In the answer to a prune: the bytes that it has freed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub freed: Option<ByteSize>,
}

/// A target to add, or new settings for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupTargetSet {
    /// How to reach it. With an empty password, a new repository gets a random one, and an existing target keeps its own.
    /// An existing target also keeps the credentials that are left out, unless its location changes.
    pub access: RecoverySheet,
    /// See [`BackupTarget::rate`]. A new target gets 100 MiB by default; 0 means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub rate: Option<ByteSize>,
}

/// The query of `PUT /backup-targets/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupTargetQuery {
    /// Refuse a location without a repository, instead of creating one.
    #[serde(default)]
    pub existing: bool,
    /// See [`BackupTarget::read_only`]. Without this, an existing target stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
}

/// A schedule of backups into one target. A request that names only its VMs and its target ends it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSchedule {
    /// It is for this VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// It is for the VMs with these labels. `{}` means all VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// It is for the cluster's state.
    #[serde(default)]
    pub cluster: bool,
    /// The target. A request can leave it out if the cluster has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub target: Option<TargetName>,
    /// How often a backup is made, such as `1h`, `1d` or `1w`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub every: Option<Interval>,
    /// Which ones stay. `7d,4w` keeps the newest one of each of the last 7 days and 4 weeks that have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub keep: Option<Keep>,
    /// The time of day in the cluster's zone, perhaps with days: `03:00`, `mon-fri 22:30`. With it, `every` may be left out, and
    /// `keep` counts local days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<Times>,
    /// When the newest backup is verified, written in the same way. Without it, that is done once a week.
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
    /// Its next run. A request cannot change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_at: Option<Time>,
}

impl BackupSchedule {
    pub fn safeguards(&self) -> Safeguards {
        Safeguards { boot_test: self.boot_test, copy_to: self.copy_to.clone() }
    }

    pub const fn terms(&self) -> Terms {
        Terms { every: self.every, keep: self.keep, at: self.at, verify_at: self.verify_at }
    }
}

/// Who is notified when a backup fails or is damaged. Answers show only the scheme and the host of each URL.
///
/// In a request, a missing field stays as it is, and an empty `webhook` or an empty `mail.server` removes it.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NotifySettings {
    /// A URL that gets a POST with JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// A mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail: Option<MailSettings>,
    /// The URL of a topic of ntfy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ntfy: Option<String>,
    /// A URL that gets a GET every minute while the cluster has a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<String>,
    /// The word with which the subjects of messages begin, in place of `waifud`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The query of `/notify`. It has no effect, except on nodes of 0.4.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct NotifyQuery {
    /// Without it, a node of 0.4.0 leaves out `ntfy` and `heartbeat`. Other nodes ignore it.
    #[serde(default)]
    pub all: bool,
    /// The same for `name`.
    #[serde(default)]
    pub named: bool,
}

/// How a mail is sent.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MailSettings {
    /// `smtp://HOST`, `smtp+starttls://USER:PASSWORD@HOST` or `smtps://USER:PASSWORD@HOST`, optionally with a port.
    pub server: String,
    /// The sender's address.
    pub from: String,
    /// The recipient's address.
    pub to: String,
}

impl fmt::Debug for NotifySettings {
    /// Leaves out the URLs, which may have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NotifySettings").field("mail", &self.mail).finish_non_exhaustive()
    }
}

impl fmt::Debug for MailSettings {
    /// Leaves out the server's URL, which may have a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailSettings").field("to", &self.to).finish_non_exhaustive()
    }
}
