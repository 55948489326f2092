//! The calls that move VMs to other nodes.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    migration::{EvacuateQuery, MigrateQuery, MigrationPlan},
    node::Node,
    paths,
    vm::Vm,
};
use reqwest::Method;
use waifud_model::name::{NodeName, VmName};

impl Client {
    /// Begins the move of a VM, or only plans it.
    pub async fn migrate_vm(&self, name: &VmName, wanted: &MigrateQuery) -> Result<Answer<MigrationPlan>, ClientError> {
        self.post_job(paths::queried(&paths::vm(paths::VM_MIGRATE, name), wanted)).await
    }

    /// Asks the node of a VM to undo its move. A guest that has left that node moves on.
    pub async fn cancel_migration(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::vm(paths::VM_MIGRATION, name);
        self.answered(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Cordons a node, and has it move its VMs away.
    pub async fn evacuate_node(&self, name: &NodeName, wanted: &EvacuateQuery) -> Result<Answer<Node>, ClientError> {
        let path = paths::queried(&paths::node(paths::NODE_EVACUATE, name), wanted);
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }

    /// Uncordons a node, and has the VMs return that left it.
    pub async fn restore_node(&self, name: &NodeName) -> Result<Answer<Node>, ClientError> {
        self.post(paths::node(paths::NODE_RESTORE, name), Body::Empty, &IdempotencyKey::random()).await
    }
}
