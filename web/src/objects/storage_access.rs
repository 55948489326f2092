//! The exceptions by which VMs with some labels reach the servers of pools and targets. Those that nodes record for single VMs
//! are no objects.

use super::{Found, Job, Result, Served};
use crate::{app::App, auth::roles::Access};
use waifud_api::object::StorageAccessSpec;
use waifud_model::{
    command::Command,
    firewall::{RuleCommand, StorageAccess, StorageClient},
    scope::Scope,
};

impl Served for StorageAccessSpec {
    const READS: Access = Access::VIEWER;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let found = |StorageAccess { storage, client }| match client {
            StorageClient::Labels(labels) => Some(Found::new(Self { storage, labels })),
            StorageClient::Vm(_) => None,
        };
        Ok(app.consensus.read(|view| view.settings()).await?.storage_access.into_iter().filter_map(found).collect())
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        job.propose(Command::Rule(RuleCommand::OpenStorage(record(self)))).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        job.propose(Command::Rule(RuleCommand::CloseStorage(record(self)))).await
    }
}

fn record(spec: &StorageAccessSpec) -> Vec<StorageAccess> {
    vec![StorageAccess { storage: spec.storage, client: StorageClient::Labels(spec.labels.clone()) }]
}
