//! The calls for replicas, and for the failover to them.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    paths,
    replica::{FailoverPlan, FailoverQuery, ReplicateQuery},
    safety::{EndReplicaQuery, VmSafety},
    vm::Vm,
};
use reqwest::Method;
use waifud_model::name::VmName;

impl Client {
    /// Gives a VM a replica, or changes it.
    pub async fn replicate_vm(&self, name: &VmName, wanted: &ReplicateQuery) -> Result<Answer<Vm>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM_REPLICA, name), wanted);
        self.answered(self.write(Method::PUT, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Deletes the replica of a VM.
    pub async fn delete_replica(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.end_replica(name, EndReplicaQuery::default()).await
    }

    /// Leaves the replica of a VM to the safety rules.
    pub async fn reset_replica(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.end_replica(name, EndReplicaQuery { default: true }).await
    }

    async fn end_replica(&self, name: &VmName, query: EndReplicaQuery) -> Result<Answer<Vm>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM_REPLICA, name), &query);
        self.answered(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// How safe each VM is.
    pub async fn safety(&self) -> Result<Answer<Vec<VmSafety>>, ClientError> {
        self.get(paths::SAFETY).await
    }

    /// Starts a VM from its replica or from a shared pool, or only plans that.
    pub async fn fail_over(&self, name: &VmName, wanted: FailoverQuery) -> Result<Answer<FailoverPlan>, ClientError> {
        self.post_job(paths::queried(&paths::vm(paths::VM_FAILOVER, name), &wanted)).await
    }
}
