//! Lets placement and the plan of a move ask this node and the others.

use super::{NodeStorage, failed};
use async_trait::async_trait;
use std::collections::BTreeMap;
use waifud_control::ports::{Judgement, Moves, StorageError, Survey};
use waifud_model::{
    ids::NodeId,
    migration::Migration,
    name::PoolName,
    size::ByteSize,
    vm::{Vm, VmSpec},
};

#[async_trait]
impl Moves for NodeStorage {
    async fn survey(
        &self,
        vm: &Vm,
        migration: &Migration,
        measure: bool,
        earlier: &BTreeMap<PoolName, ByteSize>,
    ) -> Result<Survey, StorageError> {
        self.migrator().await?.survey_when_ready(vm, migration, measure, earlier).await.map_err(failed)
    }

    async fn judge(&self, node: NodeId, spec: &VmSpec) -> Judgement {
        match self.migrator().await {
            Ok(migrator) => migrator.judge(node, spec).await,
            Err(error) => Judgement::Unanswered(error.to_string()),
        }
    }

    fn is_moving(&self, vm: &Vm) -> bool {
        self.0.get().map_or(vm.moves.current.is_some(), |migrator| migrator.jobs.is_moving(vm))
    }
}
