//! The port to the libvirt domains of this node that are no VMs.

use super::StorageError;
use async_trait::async_trait;
use std::fmt;
use waifud_api::domain::Domain;
use waifud_model::{
    node::Node,
    vm::{Vm, VmSpec},
};

/// Neither call changes anything: the node acts when the cluster has recorded an import or a release.
#[async_trait]
pub trait Domains: Send + Sync + fmt::Debug {
    /// All of them, or only the one with this UUID. `node` is this node's record.
    async fn list(&self, node: &Node, only: Option<&str>) -> Result<Vec<OwnDomain>, StorageError>;

    /// Checks that a VM of this node can be released.
    async fn plan_release(&self, vm: &Vm) -> Result<ReleasePlan, StorageError>;
}

#[derive(Debug, Clone)]
pub struct OwnDomain {
    /// How the API shows it.
    pub shown: Domain,
    /// The VM that it would become, unless there are obstacles.
    pub spec: VmSpec,
}

#[derive(Debug, Clone)]
pub struct ReleasePlan {
    /// The name of the plain domain.
    pub domain: String,
    /// What will be different, for users.
    pub changes: Vec<String>,
}
