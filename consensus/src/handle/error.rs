//! Errors of the consensus handle.

use crate::{
    database::{DatabaseError, LockError},
    state,
};
use std::{collections::BTreeSet, io};
use waifud_model::{ids::NodeId, reject::Reject};

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error("the directory cannot be used")]
    Dir(#[source] io::Error),
    #[error("the directory is locked")]
    Locked(#[source] LockError),
    #[error("the cluster's state is at feature level {0}, which this version does not know: install the newer waifud")]
    Newer(u32),
    /// A database is damaged, or cannot be read.
    #[error("the databases cannot be opened")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The log begins after the end of the state, and no snapshot covers the gap: files were removed or restored by
    /// hand.
    #[error("the state ends at index {applied} and the log begins after {purged}: nothing holds what is between")]
    Hole {
        /// The last index in the state.
        applied: u64,
        /// The last index that was purged from the log.
        purged: u64,
    },
    #[error("the configuration is refused: {0}")]
    Config(String),
    #[error("Raft did not start: {0}")]
    Raft(String),
}

impl From<DatabaseError> for StartError {
    fn from(error: DatabaseError) -> Self {
        match error {
            DatabaseError::Newer(level) => Self::Newer(level),
            other => Self::Storage(other.into()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    #[error("this node is or was a member of a cluster already")]
    NotPristine,
    #[error("consensus has stopped: {0}")]
    Halted(String),
}

/// Why a proposal failed, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Apply refused the command. It is in the log, and every node refuses it in the same way.
    #[error("refused")]
    Rejected {
        index: u64,
        #[source]
        reject: Reject,
    },
    /// No leader was found in time; nothing was written. A retry may soon succeed.
    #[error("there is no leader yet")]
    NoLeaderYet,
    /// Fewer than a majority of the voters are alive; nothing was written. A retry fails until enough of them are
    /// back.
    #[error("{alive} of {voters} voters are alive: no majority")]
    NoQuorum { alive: u32, voters: u32 },
    /// The command may have been carried out, or may still be. It is safe to retry with the same key.
    #[error("it is not known whether it happened")]
    Unknown,
    /// The leader's clock is more than five minutes off; nothing was written.
    #[error("the leader's clock is {offset_ms} ms off the cluster's")]
    ClockSkew { offset_ms: i64 },
    /// Some nodes do not support the command; nothing was written.
    #[error("the cluster is at feature level {has}, and this needs level {needs}")]
    TooEarly { needs: u32, has: u32 },
    /// Consensus has stopped on this node; nothing was written.
    #[error("consensus has stopped on this node: {0}")]
    Halted(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinearizeError {
    #[error("there is no leader yet")]
    NoLeaderYet,
    #[error("{alive} of {voters} voters are alive: no majority")]
    NoQuorum { alive: u32, voters: u32 },
    #[error("the local replica is at index {applied}, not yet at {index}")]
    Behind {
        /// The index that it must reach.
        index: u64,
        applied: u64,
    },
    #[error("consensus has stopped on this node: {0}")]
    Halted(String),
}

/// Why a node cannot be removed now. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemovalError {
    #[error("too few voters would be alive without it")]
    Blocked {
        /// The unreachable nodes that must come back or be removed first.
        silent: BTreeSet<NodeId>,
    },
    /// The node's vote could not be handed over in time, because the other nodes have not caught up or are also being
    /// removed.
    #[error("its vote could not be handed over in time")]
    Late,
    #[error("there is no leader yet")]
    NoLeaderYet,
    #[error("{alive} of {voters} voters are alive: no majority")]
    NoQuorum { alive: u32, voters: u32 },
    #[error("consensus has stopped on this node: {0}")]
    Halted(String),
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the local state does not read")]
    State(#[from] state::ReadError),
    #[error("the local state cannot be opened")]
    Unavailable(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl From<DatabaseError> for ReadError {
    fn from(error: DatabaseError) -> Self {
        Self::Unavailable(error.into())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The request could not be decoded, or its answer could not be encoded.
    #[error("the message could not be handled")]
    Message(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("node {from} sent a request in the name of node {claimed}")]
    Impostor {
        from: NodeId,
        /// The sender that the request names.
        claimed: NodeId,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("consensus has stopped: {0}")]
pub struct Stopped(pub(crate) String);
