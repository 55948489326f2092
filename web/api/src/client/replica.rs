//! The calls for replicas, and for the failover to them.

use super::{Answer, Client, ClientError, IdempotencyKey, calls::with_query, request::Body};
use crate::{
    paths,
    replica::{FailoverPlan, FailoverQuery, ReplicateQuery},
    vm::Vm,
};
use reqwest::Method;
use waifud_model::name::VmName;

impl Client {
    /// Gives a VM a replica, or changes it.
    pub async fn replicate_vm(&self, name: &VmName, wanted: &ReplicateQuery) -> Result<Answer<Vm>, ClientError> {
        let mut query = vec![("compare", wanted.compare.to_string()), ("dry_run", wanted.dry_run.to_string())];
        query.extend(wanted.to.as_ref().map(|node| ("to", node.to_string())));
        query.extend(wanted.every.map(|every| ("every", every.to_string())));
        let path = with_query(&paths::vm(paths::VM_REPLICA, name), &query);
        self.answered(self.write(Method::PUT, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Deletes the replica of a VM.
    pub async fn delete_replica(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::vm(paths::VM_REPLICA, name);
        self.answered(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Starts a VM from its replica or from Ceph, or only plans that.
    pub async fn fail_over(&self, name: &VmName, wanted: FailoverQuery) -> Result<Answer<FailoverPlan>, ClientError> {
        let mut query = vec![("force", wanted.force.to_string()), ("dry_run", wanted.dry_run.to_string())];
        query.extend(wanted.to.map(|to| ("to", to.to_string())));
        self.post_job(with_query(&paths::vm(paths::VM_FAILOVER, name), &query)).await
    }
}
