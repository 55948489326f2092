//! Answers the pools' questions about their users from this node's copy of the state.

use async_trait::async_trait;
use std::collections::BTreeSet;
use waifud_common::causes::chain;
use waifud_consensus::{Handle, ReadError};
use waifud_model::{
    ids::{NodeId, VmId},
    name::{NodeName, PoolName},
    storage::Lead,
};
use waifud_storage::volumes::{Members, VolumeError};

#[derive(Debug)]
pub(crate) struct RecordedMembers {
    pub(crate) me: NodeId,
    pub(crate) consensus: Handle,
}

fn unreadable(error: ReadError) -> VolumeError {
    VolumeError::State(chain(&error))
}

#[async_trait]
impl Members for RecordedMembers {
    async fn users(&self, id: &str) -> Result<Vec<(NodeId, NodeName, PoolName)>, VolumeError> {
        let mut found = Vec::new();
        for node in self.consensus.read(|view| view.nodes()).await.map_err(unreadable)? {
            let same = node.pools.into_iter().filter(|(_, pool)| pool.id == id);
            found.extend(same.map(|(pool, _)| (node.id, node.name.clone(), pool)));
        }
        Ok(found)
    }

    async fn own_vms(&self, sharers: BTreeSet<NodeId>) -> Result<BTreeSet<VmId>, VolumeError> {
        let read = self.consensus.read(|view| Ok((view.vms_brief()?, view.all_ahead()?)));
        let (recorded, mut ahead) = read.await.map_err(unreadable)?;
        // A clone of another node has its notes.
        let theirs: BTreeSet<_> =
            recorded.iter().filter(|one| sharers.contains(&one.vm.node)).map(|one| one.vm.id).collect();
        ahead.retain(|ahead| ahead.lead != Lead::OtherCluster && !theirs.contains(&ahead.vm.id));
        let all = recorded.into_iter().map(|brief| brief.vm).chain(ahead.into_iter().map(|ahead| ahead.vm));
        let own = all
            .filter(|vm| vm.node == self.me || (vm.any_replica_on(self.me).is_some() && !sharers.contains(&vm.node)));
        Ok(own.map(|vm| vm.id).collect())
    }
}
