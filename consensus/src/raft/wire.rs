//! The encoding of requests and answers between nodes.
//!
//! Raft's own messages use postcard; commands inside them keep their bytes from the log. Forwarded proposals use
//! MessagePack with field names, because they carry commands, and nodes of different versions must understand each
//! other.

use crate::raft::types::{LogId, Outcome, Types};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use waifud_model::{
    command::{Actor, Command, Reply, RequestKey},
    ids::NodeId,
    reject::Reject,
};

/// A received message could not be decoded, or a value could not be encoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    #[error("a message of Raft does not read")]
    Raft(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, !>),
    #[error("a message of Raft could not be encoded")]
    EncodeRaft(#[from] postcard::SerializerError<!, !>),
    #[error("a proposal could not be encoded")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("a proposal does not read")]
    Decode(#[from] rmp_serde::decode::Error),
}

/// A Raft request and its answer type.
pub(crate) trait Message: Serialize + DeserializeOwned {
    type Answer: Serialize + DeserializeOwned;
}

impl Message for AppendEntriesRequest<Types> {
    type Answer = AppendEntriesResponse<Types>;
}

impl Message for VoteRequest<Types> {
    type Answer = VoteResponse<Types>;
}

impl Message for TransferLeaderRequest<Types> {
    type Answer = TransferLeaderResponse<Types>;
}

/// The answer to a Raft request, or the reason why the other node's Raft has halted.
pub(crate) type Answered<T> = Result<T, String>;

pub(crate) type SnapshotAnswer = Answered<SnapshotResponse<Types>>;

pub(crate) fn pack<T: Serialize>(message: &T) -> Result<Bytes, WireError> {
    Ok(postcard::to_vec(message)?.into())
}

pub(crate) fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    Ok(postcard::from_bytes(bytes)?)
}

/// Encodes a message that another version may have to decode.
pub(crate) fn pack_named<T: Serialize>(message: &T) -> Result<Bytes, WireError> {
    Ok(rmp_serde::to_vec_named(message)?.into())
}

/// Decodes a message that may come from another version.
pub(crate) fn unpack_named<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    Ok(rmp_serde::from_slice(bytes)?)
}

/// A command to propose: an envelope without the time, which the leader stamps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Makes repeating the request harmless. It must be the same for every attempt of the same request.
    pub request: RequestKey,
    pub actor: Actor,
    pub command: Command,
    /// The id of the client's request in the logs of the nodes that it passes through. It is not written into the
    /// cluster's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

/// The answer of a node that was asked to lead a proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposalAnswer {
    /// The command was committed and applied there.
    Accepted {
        index: u64,
        reply: Reply,
        /// True: it was accepted before.
        replayed: bool,
    },
    /// The command was committed, but apply refused it.
    Rejected { index: u64, reject: Reject },
    /// The node does not lead, or may not accept writes now. Nothing was written.
    NotLeader { leader: Option<NodeId> },
    /// The outcome is unknown: the node lost its leadership while the command was being committed.
    Unknown,
    /// The leader's clock is too far off to stamp commands. Nothing was written.
    ClockSkew { offset_ms: i64 },
    /// Raft has stopped on that node.
    Halted { why: String },
}

impl ProposalAnswer {
    /// The command's index in the log, if it was committed.
    pub(crate) fn index(&self) -> Option<u64> {
        match self {
            Self::Accepted { index, .. } | Self::Rejected { index, .. } => Some(*index),
            Self::NotLeader { .. } | Self::Unknown | Self::ClockSkew { .. } | Self::Halted { .. } => None,
        }
    }

    /// The answer for the result of an applied entry.
    pub(crate) fn of(id: &LogId, outcome: Outcome) -> Self {
        let index = id.index();
        match outcome {
            Outcome::Accepted { reply, replayed } => Self::Accepted { index, reply, replayed },
            Outcome::Rejected(reject) => Self::Rejected { index, reject },
            Outcome::Nothing => Self::Accepted { index, reply: Reply::Done, replayed: false },
        }
    }
}

/// The answer of a node that was asked as the leader for the index to wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndexAnswer {
    /// A reader that has applied this entry sees everything that was committed before the request.
    Upto { index: u64 },
    /// The node does not lead, or no majority confirms that it does.
    NotLeader { leader: Option<NodeId> },
    /// Raft has stopped on that node.
    Halted { why: String },
}
