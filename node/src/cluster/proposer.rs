//! Proposes commands in this node's own name.

use async_trait::async_trait;
use waifud_consensus::{Handle, Proposal, ProposeError};
use waifud_model::{
    command::{Actor, Command, Origin, RequestKey},
    digest::Blake3,
    ids::NodeId,
};
use waifud_vms::reconcile::{ProposeFailure, Proposer};

#[derive(Debug)]
pub struct NodeProposer {
    me: NodeId,
    consensus: Handle,
}

impl NodeProposer {
    pub fn new(me: NodeId, consensus: Handle) -> Self {
        Self { me, consensus }
    }
}

#[async_trait]
impl Proposer for NodeProposer {
    async fn propose(&self, key: &str, command: Command) -> Result<(), ProposeFailure> {
        // A key is always used with the same command, so the key alone identifies it.
        let request = RequestKey { key: key.to_owned(), body: Blake3::of(key.as_bytes()), origin: Origin::Internal };
        let proposal = Proposal { request, actor: Actor::Node(self.me), command, request_id: None };
        match self.consensus.propose(proposal).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Rejected { reject, .. }) => Err(ProposeFailure::Refused(reject)),
            Err(error) => Err(ProposeFailure::NotNow(error.to_string())),
        }
    }
}
