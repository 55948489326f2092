//! libvirt domains that become VMs, and VMs that become plain domains again.

use crate::vm::Vm;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    name::{DiskName, NodeName, VmName},
    size::ByteSize,
};

/// A libvirt domain that is not a VM of this cluster, and what its import would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Domain {
    /// Its name in libvirt.
    pub name: String,
    /// Its UUID.
    pub uuid: String,
    /// Its node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// Whether its guest is on.
    pub running: bool,
    /// The name that the VM gets by default. Missing if none can be made from the domain's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// The VM's CPUs.
    pub cpus: u32,
    /// The VM's memory, in bytes.
    #[schema(value_type = u64)]
    pub memory: ByteSize,
    /// The files and devices that become the VM's disks, the root disk first.
    pub disks: Vec<String>,
    /// What will be different.
    pub changes: Vec<String>,
    /// What the VM will not have.
    pub losses: Vec<String>,
    /// Why it cannot be imported. The cluster may refuse for other reasons, which a dry run of the import shows.
    pub obstacles: Vec<String>,
}

/// The query of `GET /domains`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DomainsQuery {
    /// The node; by default the one that is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub node: Option<NodeName>,
}

/// The query of `POST /domains/{node}/{uuid}/import`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ImportQuery {
    /// The name of the VM; by default it is made from the domain's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub name: Option<VmName>,
    /// Only show the VM.
    #[serde(default)]
    pub dry_run: bool,
}

/// The answer of `POST /vms/{name}/release`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Release {
    /// The VM. It is in phase *deleting* until its node has defined the domain.
    pub vm: Vm,
    /// The name of that domain.
    pub domain: String,
    /// What will be different.
    pub changes: Vec<String>,
}

/// A disk outside the pools. It belongs to the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutsideDisk {
    /// Its name; missing for the root disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub name: Option<DiskName>,
    /// Its file or device.
    pub path: String,
    /// Why it stays even if the VM is deleted with its disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undeletable: Option<String>,
}
