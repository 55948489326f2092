//! Errors of database files, and the flag that stops a node after one.

use rusqlite::ErrorCode;
use std::{
    error::Error,
    io,
    sync::{Arc, OnceLock},
};
use waifud_common::causes::chain;

/// A database failed. The node must stop, because later operations depend on the one that failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DatabaseError {
    /// SQLite failed: the disk is full or unreadable, or the file is damaged.
    #[error("SQLite failed while it was to {doing}")]
    Sqlite { doing: &'static str, source: rusqlite::Error },
    #[error("the file system failed while it was to {doing}")]
    Io { doing: &'static str, source: io::Error },
    /// The file holds data that was never written there.
    #[error("the data on disk is damaged: {0}")]
    Corrupt(String),
    #[error("a newer waifud wrote it, at feature level {0}")]
    Newer(u32),
    #[error("waifud 0.3 or older wrote it, and it was not migrated")]
    Older,
    #[error("the entry at index {index} cannot be applied")]
    Apply { index: u64, source: Box<dyn Error + Send + Sync> },
    #[error("the {name} database takes no more work: {why}")]
    Stopped { name: &'static str, why: String },
}

impl DatabaseError {
    /// For `map_err`: SQLite failed to do this.
    pub(crate) fn sqlite(doing: &'static str) -> impl FnOnce(rusqlite::Error) -> Self {
        move |source| Self::Sqlite { doing, source }
    }

    /// Whether the disk failed and may recover: it was full, or did not answer.
    fn is_of_disk(&self) -> bool {
        match self {
            Self::Io { .. } => true,
            Self::Sqlite { source, .. } => matches!(
                source.sqlite_error_code(),
                Some(ErrorCode::DiskFull | ErrorCode::SystemIoFailure | ErrorCode::CannotOpen | ErrorCode::ReadOnly)
            ),
            Self::Corrupt(_) | Self::Newer(_) | Self::Older | Self::Apply { .. } | Self::Stopped { .. } => false,
        }
    }

    /// For `map_err`: the file system failed to do this.
    pub(crate) fn io(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }
}

impl From<DatabaseError> for io::Error {
    /// openraft uses `io::Error` and prints only its text, so the text includes all causes.
    fn from(error: DatabaseError) -> Self {
        Self::other(chain(&error))
    }
}

/// The first reason why this node stopped taking part in consensus. It is set once and shared by everything that can
/// fail.
#[derive(Debug, Clone, Default)]
pub(crate) struct Halted(Arc<OnceLock<Reason>>);

#[derive(Debug)]
struct Reason {
    text: String,
    is_of_disk: bool,
}

impl Halted {
    /// Sets the reason, unless there already is one.
    pub(crate) fn set(&self, error: &DatabaseError) {
        self.set_reason(chain(error), error.is_of_disk());
    }

    /// The same for a reason outside the databases.
    pub(crate) fn set_text(&self, text: &str) {
        self.set_reason(text.to_owned(), false);
    }

    fn set_reason(&self, text: String, is_of_disk: bool) {
        if self.0.set(Reason { text: text.clone(), is_of_disk }).is_ok() {
            tracing::error!(reason = %text, "consensus halted on this node");
        }
    }

    pub(crate) fn get(&self) -> Option<&str> {
        self.0.get().map(|reason| reason.text.as_str())
    }

    pub(crate) fn is_of_disk(&self) -> bool {
        self.0.get().is_some_and(|reason| reason.is_of_disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_failure_is_kept_with_its_causes() {
        let halted = Halted::default();
        assert_eq!(halted.get(), None);
        halted.set(&DatabaseError::Io { doing: "sync a file", source: io::Error::other("no space") });
        halted.set(&DatabaseError::Corrupt("later".into()));
        assert_eq!(halted.get(), Some("the file system failed while it was to sync a file: no space"));
        assert!(halted.is_of_disk());
    }
}
