//! The exceptions by which VMs reach the servers of pools and backup targets.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{
    firewall::{Storage, spelled},
    labels::Labels,
};

/// VMs that may use the NFS or Ceph ports of a server that holds a pool or a backup target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageAccessSpec {
    /// The address of an NFS server, or `ceph`.
    #[schema(value_type = String)]
    pub storage: Storage,
    /// The labels that those VMs have.
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    pub labels: Labels,
}

impl Kind for StorageAccessSpec {
    const INFO: Info = Info::new("storage_access", "Access to storage servers", &["storage", "labels"]);

    fn name(&self) -> String {
        format!("{}:{}", self.storage, spelled(&self.labels))
    }
}
