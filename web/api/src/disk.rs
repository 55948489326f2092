//! Disks on the nodes, whether a VM uses them or not.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    ids::VmId,
    labels::Labels,
    name::{DiskName, NodeName, PoolName, SnapshotName, VmName},
    size::ByteSize,
};

/// The answer of `GET /disks`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct HostDisks {
    /// The disks of the nodes that answered.
    pub disks: Vec<HostDisk>,
    /// The nodes that did not answer.
    #[schema(value_type = Vec<String>)]
    pub silent: Vec<NodeName>,
}

/// A disk on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostDisk {
    /// The node that has the disk.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// The name that identifies it on that node. A file with this name may have only old data.
    pub file: String,
    /// The file, device or Ceph image that its guest writes to. A file may depend on others, and changes with each snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Its pool.
    #[serde(default)]
    #[schema(value_type = String)]
    pub pool: PoolName,
    /// The space that the file takes, in bytes.
    #[schema(value_type = u64)]
    pub size: ByteSize,
    /// When the file was last written.
    pub changed_at: Time,
    /// The state of the disk: `used` by a VM, of a `deleted` VM, or `unclaimed`. Newer servers may add values.
    pub standing: String,
    /// The id of the VM that uses or used the disk.
    #[schema(value_type = String)]
    pub vm_id: VmId,
    /// The last name of that VM, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// Why no VM uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// When the disk's VM was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<Time>,
    /// The labels that the deleted VM had.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    pub labels: Labels,
    /// The longest time for which the disk is still kept, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_seconds: Option<u64>,
}

/// The query of `POST /disks/{node}/{file}/attach`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AttachQuery {
    /// The VM that gets the disk.
    #[param(value_type = String)]
    pub vm: VmName,
    /// The name of the disk in that VM.
    #[param(value_type = String)]
    pub disk: DiskName,
}

/// The query of `GET /vms/{name}/export` and `GET /disks/{node}/{file}/export`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ExportQuery {
    /// Which of several disks. The default is the root disk.
    #[param(value_type = Option<String>)]
    pub disk: Option<DiskName>,
    /// The snapshot to read, instead of the present content.
    #[param(value_type = Option<String>)]
    pub snapshot: Option<SnapshotName>,
    /// The default is `qcow2`.
    #[param(inline)]
    pub format: ExportFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExportFormat {
    #[default]
    Qcow2,
    Raw,
}

/// The query of `POST /disks/{node}/{file}/copy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DiskCopyQuery {
    /// The name of the new VM.
    #[param(value_type = String)]
    pub to: VmName,
    /// The snapshot to copy, instead of the present content.
    #[param(value_type = Option<String>)]
    pub snapshot: Option<SnapshotName>,
    /// Its memory in bytes. The default is that of the disk's former VM, or the usual one if that is gone.
    pub memory: Option<u64>,
    /// The pool for the copy. The default is that of the disk.
    #[param(value_type = Option<String>)]
    pub pool: Option<PoolName>,
}

/// What a node has of a VM that the cluster's state lacks, because an older state was put back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unrecorded {
    /// The VM's id.
    #[schema(value_type = String)]
    pub id: VmId,
    /// Its name.
    #[schema(value_type = String)]
    pub name: VmName,
    /// Its node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// The address that its guest has.
    #[schema(value_type = String)]
    pub ip: std::net::Ipv4Addr,
    /// What the node has, as text for people.
    pub has: String,
}

/// The query of `POST /vms/{name}/undelete`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UndeleteQuery {
    /// The name that the VM gets, instead of the one that it had.
    #[serde(default, rename = "as", skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub to: Option<VmName>,
}

impl HostDisk {
    /// [`Self::standing`] of a disk that a VM uses.
    pub const USED: &str = "used";
    /// [`Self::standing`] of a disk whose VM was deleted and can still be restored.
    pub const DELETED: &str = "deleted";
    /// [`Self::standing`] of a disk that no VM uses. It expires only if it has [`Self::kept_seconds`].
    pub const UNCLAIMED: &str = "unclaimed";
}
