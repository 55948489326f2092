//! Gives the web crate the libvirt domains of this node that are no VMs, and lets the doctor mention them.

use super::storage::{NodeStorage, failed};
use async_trait::async_trait;
use std::path::PathBuf;
use waifud_api::{
    doctor::{Check, Finding},
    domain::Domain,
};
use waifud_common::causes::chain;
use waifud_control::ports::{Domains, OwnDomain, Probe, ReleasePlan, StorageError};
use waifud_hypervisor::import::{Findings, Reading};
use waifud_model::{node::Node, vm::Vm};
use waifud_vms::backups::unfinished;

/// The doctor names at most this many domains.
const SHOWN: usize = 10;

#[async_trait]
impl Domains for NodeStorage {
    async fn list(&self, node: &Node, only: Option<&str>) -> Result<Vec<OwnDomain>, StorageError> {
        let found = self.jobs().await?.importable(node, only).await.map_err(failed)?;
        let own = found.into_iter().map(|(domain, Reading { name, spec, findings })| {
            let Findings { changes, losses, obstacles } = findings;
            let disks = spec.hardware.imported.iter().flat_map(|imported| imported.disks());
            let shown = Domain {
                name: domain.name,
                uuid: domain.uuid.to_string(),
                node: node.name.clone(),
                running: domain.state.is_active(),
                vm: name,
                cpus: spec.cpus,
                memory: spec.memory,
                disks: disks.map(|disk| disk.path.clone()).collect(),
                changes,
                losses,
                obstacles,
            };
            OwnDomain { shown, spec }
        });
        Ok(own.collect())
    }

    async fn plan_release(&self, vm: &Vm) -> Result<ReleasePlan, StorageError> {
        self.jobs().await?.plan_release(vm).await.map_err(failed)
    }
}

/// Mentions the domains that could be imported.
#[derive(Debug)]
pub(crate) struct DomainsProbe {
    pub(crate) storage: NodeStorage,
    /// The directory with the notes of boot tests, whose domains have no mark.
    pub(crate) restoring: PathBuf,
}

#[async_trait]
impl Probe for DomainsProbe {
    fn check(&self) -> Check {
        Check::Domains
    }

    async fn findings(&self) -> Vec<Finding> {
        let listed = async { self.storage.jobs().await?.hypervisor.foreign_domains().await.map_err(failed) };
        let domains = match listed.await {
            Ok(domains) => domains,
            Err(error) => {
                // The check of libvirt reports this.
                tracing::debug!(error = chain(&error), "could not list the other domains");
                return Vec::new();
            }
        };
        let tests = Vec::from_iter(unfinished(&self.restoring).iter().map(ToString::to_string));
        let others = domains.iter().filter(|domain| !domain.marked && !tests.contains(&domain.uuid.to_string()));
        let names: Vec<_> = others.map(|domain| domain.name.as_str()).collect();
        if names.is_empty() {
            return Vec::new();
        }
        let more = if names.len() > SHOWN { format!(" and {} more", names.len() - SHOWN) } else { String::new() };
        let shown = names[..names.len().min(SHOWN)].join(", ");
        let seen = format!(
            "libvirt also has {shown}{more}, which waifud leaves alone; waifuctl import libvirt takes over domains"
        );
        vec![Finding::well(Check::Domains, seen)]
    }
}
