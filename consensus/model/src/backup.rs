//! What the replicated state knows of backups.
//!
//! A target's repository is the truth about its backups. The state has a list of them, so that lists, schedules and
//! monitoring work while a target is away.

mod boot_test;
mod command;
mod damage;
mod policy;
mod safeguards;

pub use boot_test::{BOOTS_WITHIN, BootOutcome, BootTest, BootTimes, last_boot_test, to_boot};
pub use command::{BackupCommand, Replaced, RestoreVm, UndoRestore, Verdict};
pub use damage::Damage;
pub use policy::{
    Coverage, VERIFY_EVERY, coverage, expired, heir, newest, next_order, scheduled_at, to_copy, to_verify,
};
pub use safeguards::Safeguards;

use crate::{
    digest::Sha256,
    hardware::TimeZone,
    ids::{NodeId, VmId},
    labels::Labels,
    name::{NodeName, TargetName, VmName},
    size::ByteSize,
    storage::{At, Interval, Keep, ScheduleRule, ScheduleTarget, Times},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The beginning of a backup's id, as restic shows it.
pub fn short_id(id: Sha256) -> String {
    hex::encode(&id.0[..4])
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub name: TargetName,
    pub access: Access,
    /// The repository's id. Another repository at its location is never used.
    pub repository: String,
    /// How many bytes a node reads in a second for a backup or a weekly check.
    pub rate: Option<ByteSize>,
    /// Whether an administrator has confirmed that the recovery sheet is kept outside the cluster.
    pub sheet_confirmed: bool,
    pub pruning: Pruning,
    /// Whether this cluster must not write to it or delete from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// The location and the secrets of a target.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// In restic's syntax, without secrets.
    pub location: String,
    pub password: String,
    /// The access key for S3, or the user of a REST server.
    pub user: Option<String>,
    /// The secret key, or that user's password.
    pub secret: Option<String>,
    pub region: Option<String>,
    /// The certificate of the server's CA, as PEM.
    pub ca: Option<String>,
}

impl fmt::Debug for Access {
    /// Leaves out the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("location", &self.location).finish_non_exhaustive()
    }
}

/// The state of the daily work on a target: comparing it with the list, and freeing the space of deleted backups.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Pruning {
    /// The node that does it now.
    pub claim: Option<NodeId>,
    /// When it last ended, in log time, or when the target was added.
    pub ended_at: Timestamp,
    pub pruned_at: Option<Timestamp>,
    /// Why it failed the last time.
    pub problem: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The id of its restic snapshot.
    pub id: Sha256,
    pub target: TargetName,
    /// Its VM; none for a backup of the cluster's state.
    pub of: Option<BackedUp>,
    /// The node that made it.
    pub node: NodeName,
    /// The moment that it shows, by that node's clock.
    pub at: Timestamp,
    /// Orders the backups of a guest, whatever the clocks did. See [`next_order`].
    pub order: u64,
    /// Whether a schedule of this cluster made it. Only such backups expire.
    pub scheduled: bool,
    /// The sizes of its disks, by the names of their files.
    pub disks: BTreeMap<String, ByteSize>,
    pub size: ByteSize,
    /// What it added to the target.
    pub added: ByteSize,
    pub proof: Proof,
    /// Whether it was deleted. The record stays until the target has removed the backup.
    pub deleted: bool,
    /// Whether another cluster made it, or another [history](Lineage) of this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub foreign: bool,
    /// For a copy: the backup that was made of the VM, which may be gone. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<Sha256>,
}

impl Backup {
    /// The same for a backup and all its copies.
    pub fn original(&self) -> Sha256 {
        self.copy_of.unwrap_or(self.id)
    }

    /// Sorts backups, the oldest first. An original counts as newer than its copies, so restores prefer it.
    pub const fn rank(&self) -> (u64, bool, Sha256) {
        (self.order, self.copy_of.is_none(), self.id)
    }

    /// The guest that it is of; none for the cluster's state.
    pub fn guest(&self) -> Option<VmId> {
        self.of.as_ref().map(|of| of.guest)
    }

    /// The labels that its VM had, if the record has them.
    pub fn labels(&self) -> Option<&Labels> {
        self.of.as_ref()?.labels.as_ref()
    }

    /// Whether it is neither deleted nor known to be damaged.
    pub const fn is_usable(&self) -> bool {
        !self.deleted && self.proof.damage.is_none()
    }
}

/// The histories that this cluster has had, each with the log time at which it began. `waifud recover` and `waifud restore`
/// begin one. The first history, number 0, is not listed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineage(pub Vec<(u64, Timestamp)>);

impl Lineage {
    pub fn present(&self) -> u64 {
        self.0.last().map_or(0, |(history, _)| *history)
    }

    /// Whether something that a history did at this time is part of this cluster's past. An earlier history may have gone on
    /// elsewhere.
    pub fn includes(&self, history: u64, at: Timestamp) -> bool {
        let earlier = std::iter::once(0).chain(self.0.iter().map(|(history, _)| *history));
        history == self.present() || earlier.zip(&self.0).any(|(earlier, (_, ended))| earlier == history && at < *ended)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUp {
    pub vm: VmId,
    /// See [`Vm::guest_id`].
    pub guest: VmId,
    /// Its name at that time.
    pub name: VmName,
    pub live: bool,
    pub frozen: bool,
    /// The labels in its manifest. None if it was found in its target, or made below feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Labels>,
    /// Whether a token with a scope has asked for it, so that such a token may delete it. Apply fills this in. Since feature level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_scope: bool,
}

/// What checks of a backup have found.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Proof {
    /// When all its data was last read and found correct.
    pub verified_at: Option<Timestamp>,
    /// When a guest was last booted from it.
    pub booted_at: Option<Timestamp>,
    pub damage: Option<Damage>,
    /// When an earlier backup that has expired was last verified. Otherwise each expiry would make a check due.
    pub earlier_verified_at: Option<Timestamp>,
    pub earlier_booted_at: Option<Timestamp>,
    /// Its last boot test, or that of an earlier backup that has expired. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_test: Option<BootTest>,
}

impl Proof {
    /// Whether the backup [differs](Damage::Differs), perhaps beside other damage.
    pub fn differs(&self) -> bool {
        self.damage.as_ref().is_some_and(Damage::differs)
    }

    /// When this backup or an expired one before it was last verified.
    pub fn last_verified(&self) -> Option<Timestamp> {
        self.verified_at.max(self.earlier_verified_at).filter(|_| self.damage.is_none())
    }

    pub fn last_booted(&self) -> Option<Timestamp> {
        self.booted_at.max(self.earlier_booted_at).filter(|_| self.damage.is_none())
    }
}

/// The last attempt to back something up into a target, if it failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBackup {
    /// The VM; none for the cluster's state.
    pub vm: Option<VmId>,
    pub target: TargetName,
    pub why: String,
}

/// A schedule of backups. There is at most one for the same VMs and target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// Its VMs; none for the cluster's state.
    pub vms: Option<ScheduleTarget>,
    pub target: TargetName,
    pub every: Interval,
    pub keep: Keep,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<At>,
    /// When the newest backup is verified, in place of once a week.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_at: Option<Times>,
    /// When the newest backup of each VM is booted for a test. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_test: Option<BootTimes>,
    /// The target that gets copies of its backups. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_to: Option<TargetName>,
}

impl BackupSchedule {
    pub fn safeguards(&self) -> Safeguards {
        Safeguards { boot_test: self.boot_test, copy_to: self.copy_to.clone() }
    }

    /// Whether it makes or copies backups into this target.
    pub fn writes_to(&self, target: &TargetName) -> bool {
        self.target == *target || self.copy_to.as_ref() == Some(target)
    }

    pub fn rule(&self, zone: &TimeZone) -> ScheduleRule {
        ScheduleRule::new(self.every, self.keep, self.at, self.verify_at, zone)
    }
}

/// Who is notified of alerts, and of backups that fail or are damaged.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Notify {
    /// A URL that gets a POST.
    pub webhook: Option<String>,
    pub mail: Option<Mail>,
    /// The URL of a topic of ntfy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ntfy: Option<String>,
    /// A URL that the leader calls every minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<String>,
    /// The cluster's name in messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl Notify {
    pub const fn reaches_anyone(&self) -> bool {
        self.webhook.is_some() || self.mail.is_some() || self.ntfy.is_some()
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mail {
    /// The URL of the server, with its credentials.
    pub server: String,
    pub from: String,
    pub to: String,
}

impl fmt::Debug for Notify {
    /// Leaves out the URLs, which may have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notify").field("mail", &self.mail).finish_non_exhaustive()
    }
}

impl fmt::Debug for Mail {
    /// Leaves out the server's URL, which may have a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mail").field("to", &self.to).finish_non_exhaustive()
    }
}
