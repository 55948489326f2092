//! Why a command could not be applied: a reject, which is the same on every node, or a halt of this node only.

use super::read::ReadError;
use rusqlite::ErrorCode;
use waifud_model::reject::Reject;

/// This node cannot continue to apply commands. Skipping the command would silently make its state differ from the
/// others.
#[derive(Debug, thiserror::Error)]
pub enum Halt {
    #[error("the state cannot be read")]
    Read(#[from] ReadError),
    /// The state could not be written: the disk is full or failing, or the file is damaged.
    #[error("the state cannot be written")]
    Write(#[source] rusqlite::Error),
    #[error("a record cannot be encoded")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("the cluster is at feature level {wanted}, this build knows {known}: it must be upgraded")]
    TooOld {
        wanted: u32,
        /// The highest level that this build supports.
        known: u32,
    },
    #[error(
        "the cluster's log begins with changes that only waifud 0.4 can apply. Upgrade waifud on all nodes, and then here: \
         systemctl stop waifud; waifud rejoin; systemctl start waifud"
    )]
    OlderLog,
    #[error("the older state could not be migrated")]
    Migration(#[source] Box<Reject>),
    #[error("{0} is not an index of the log")]
    Index(u64),
}

/// Why applying a command ended early.
#[derive(Debug)]
pub(super) enum Stop {
    Reject(Reject),
    Halt(Halt),
}

impl From<Reject> for Stop {
    fn from(reject: Reject) -> Self {
        Self::Reject(reject)
    }
}

impl From<Halt> for Stop {
    fn from(halt: Halt) -> Self {
        Self::Halt(halt)
    }
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        Self::Halt(error.into())
    }
}

impl From<rmp_serde::encode::Error> for Stop {
    fn from(error: rmp_serde::encode::Error) -> Self {
        Self::Halt(error.into())
    }
}

impl From<rusqlite::Error> for Stop {
    /// Constraints are the same on every node, so a violation is a reject. Any other error concerns only this node.
    fn from(error: rusqlite::Error) -> Self {
        match &error {
            rusqlite::Error::SqliteFailure(code, message) if code.code == ErrorCode::ConstraintViolation => {
                Self::Reject(Reject::Constraint(message.clone().unwrap_or_else(|| code.to_string())))
            }
            _ => Self::Halt(Halt::Write(error)),
        }
    }
}
