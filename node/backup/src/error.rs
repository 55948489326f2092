//! The errors of backups. Their texts are for users: they name the cause and the remedy, and contain no secrets.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    Location(String),
    #[error("there is no backup repository at {0}; check the location, and that its file system is mounted")]
    Missing(String),
    #[error(
        "{location} holds another repository than before (expected id {expected}); bring the old one back, or add the \
         location as a new target"
    )]
    OtherRepository { location: String, expected: String },
    #[error("the password does not open the backup repository; use the one on its recovery sheet")]
    WrongPassword,
    /// The target does not answer, or answers with errors that may pass.
    #[error("{0}; check the target and the network to it")]
    Unreachable(String),
    #[error("{0}; check the target's credentials and permissions")]
    Denied(String),
    #[error("{0} is full; free some space there, or delete old backups")]
    Full(String),
    /// The target is append-only or read-only.
    #[error("{0}")]
    Forbidden(String),
    /// Another program holds a lock on the repository, or removed ours.
    #[error("{0}")]
    Locked(String),
    #[error("the repository has no backup {0}; it may have been deleted")]
    NoBackup(String),
    #[error("{0}")]
    Damaged(String),
    /// A prune has found backups that lack data.
    #[error(
        "nothing was pruned, because these backups lack data: {names}; make new backups of their VMs, and delete those that \
         verify still reports"
    )]
    Incomplete { ids: Vec<String>, names: String },
    /// A disk could not be read or written.
    #[error("{0}")]
    Source(String),
    /// A backup, or a file system in it, has no such file.
    #[error("{0}")]
    NoFile(String),
    #[error("{0}")]
    Unsupported(String),
    #[error("cancelled")]
    Cancelled,
    #[error("{0}")]
    Other(String),
}
