//! The ports to this node's part in backups.

use super::Upload;
use async_trait::async_trait;
use std::{fmt, time::Duration};
use waifud_api::backup::{BackupEntry, BackupFileQuery};
use waifud_model::{
    backup::{Access, Backup, Notify, Target},
    command::Actor,
    digest::Sha256,
    node::Arch,
    size::ByteSize,
    vm::Vm,
};
use waifud_tasks::Task;

/// Calls with an actor or a task may take hours, and must not be dropped half-way.
#[async_trait]
pub trait Backups: Send + Sync + fmt::Debug {
    /// Whether this cluster is a recovery drill, which changes nothing in its targets.
    fn is_drill(&self) -> bool {
        false
    }

    /// Backs up a VM of this node, or the cluster's state. Also returns whether the cluster has recorded the backup.
    async fn create(&self, vm: Option<&Vm>, target: &Target, by: Actor) -> Result<(Backup, bool), BackupsError>;

    async fn describe(&self, backup: &Backup) -> Result<(Vm, Arch), BackupsError>;

    /// Creates all disks of a VM that is not recorded yet, or none.
    async fn restore(&self, task: &Task, backup: &Backup, vm: &Vm) -> Result<(), BackupsError>;

    /// Reads all data of a backup, and records the result.
    async fn verify(&self, backup: &Backup, by: Actor) -> Result<(), BackupsError>;

    /// Boots such a VM without network until it answers, removes it again, and records the result.
    async fn boot(&self, backup: &Backup, vm: &Vm, awaited: &Awaited, by: Actor) -> Result<(), BackupsError>;

    /// The screen at the end of this node's last boot test of a backup, as PNG.
    async fn screen(&self, backup: Sha256) -> Result<Option<Vec<u8>>, BackupsError>;

    async fn directory(&self, backup: &Backup, query: BackupFileQuery) -> Result<Vec<BackupEntry>, BackupsError>;

    /// The size and the bytes of a file in a backup, or only the bytes of an archive.
    async fn file(&self, backup: &Backup, query: BackupFileQuery) -> Result<(Option<u64>, Upload), BackupsError>;

    /// Checks the settings without sending anything.
    fn check_notify(&self, settings: &Notify) -> Result<(), BackupsError>;

    async fn test_notify(&self, settings: Notify) -> Result<(), BackupsError>;
}

/// What a boot test waits for.
#[derive(Debug, Clone)]
pub struct Awaited {
    /// A text on the serial console, in place of the agent or a login.
    pub text: Option<String>,
    pub within: Duration,
}

/// The repositories of backups. Pruning may take hours, and must not be dropped half-way.
#[async_trait]
pub trait BackupTargets: Send + Sync + fmt::Debug {
    /// Opens a repository. Returns its id and whether it is new.
    async fn open(&self, access: Access, wanted: WantedRepository) -> Result<(String, bool), BackupsError>;

    /// Whether this node can reach a target; none if that is not known within a moment.
    async fn reach(&self, target: &Target) -> Option<Result<(), String>>;

    /// The free space and the size of a target, if it is a directory that answers within a moment.
    async fn room(&self, _target: &Target) -> Option<(ByteSize, ByteSize)> {
        None
    }

    /// Makes the list of backups match a target.
    async fn sync(&self, target: &Target) -> Result<(), BackupsError>;

    /// Notes in a target that a backup is kept; without one, all that the list has as kept.
    async fn mark_kept(&self, target: &Target, only: Option<Sha256>) -> Result<(), BackupsError>;

    /// Copies a backup into a target, unless that has it. Also returns whether the cluster has recorded the copy.
    async fn copy(&self, backup: &Backup, to: &Target, by: Actor) -> Result<(Backup, bool), BackupsError>;

    /// Removes a deleted backup from its target.
    async fn forget(&self, target: &Target, id: Sha256) -> Result<(), BackupsError>;

    /// Does all of that for all backups of a target, and frees their space. Returns how much, and whether more could be freed
    /// if the target had room.
    async fn prune(&self, target: &Target, by: Actor) -> Result<(ByteSize, bool), BackupsError>;
}

/// Which repository a location must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WantedRepository {
    /// If it has none, one is created.
    Any,
    /// If it has none, the error is [`BackupsError::Missing`].
    Existing,
    WithId(String),
}

/// Why something about backups was not done, as text for users.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BackupsError {
    /// The request cannot work.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    WrongPassword(String),
    /// There is no such backup, target or file.
    #[error("{0}")]
    Missing(String),
    /// It may work later.
    #[error("{0}")]
    NotNow(String),
    /// The target, a pool or the guest failed.
    #[error("{0}")]
    Failed(String),
}
