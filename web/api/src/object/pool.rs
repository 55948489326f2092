//! The pools of the cluster, and their trial on a host.

use super::{Info, Kind};
use crate::document::Size;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    name::{NodeName, PoolName},
    size::ByteSize,
    storage::SourceKind,
};

/// A place for the disks of VMs, on all hosts or on some. It has one of `nfs`, `dir`, `zfs` and `ceph`, which cannot change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolSpec {
    /// Its name.
    #[schema(value_type = String)]
    pub name: PoolName,
    /// A share of a server with NFS 4.1 or later, as `SERVER:/PATH`. Each host mounts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nfs: Option<String>,
    /// A directory that each of its hosts has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<String>,
    /// A ZFS dataset that each of its hosts has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zfs: Option<String>,
    /// Ceph's name for a pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ceph: Option<String>,
    /// Its hosts. Without this, all have it, also later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    pub nodes: Option<Vec<NodeName>>,
    /// The space that stays free. By default, 5 % of its size and at least 10 GiB, but at most a fifth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Size>,
}

impl Kind for PoolSpec {
    const INFO: Info = Info { kept: &["nfs", "dir", "zfs", "ceph"], ..Info::new("pool", "Pools", &["name"]) };

    fn name(&self) -> String {
        self.name.to_string()
    }
}

/// The place that a host should try.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PoolTrialQuery {
    /// `nfs`, `dir`, `zfs` or `ceph`.
    #[param(value_type = String)]
    pub kind: SourceKind,
    /// The value of that field of the pool.
    pub place: String,
}

/// What a host finds at the place of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolTrial {
    /// Why it cannot use the place, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Whether it has the pool already.
    pub is_open: bool,
    /// The bytes that are free there, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub free: Option<ByteSize>,
    /// How many disks and sets of snapshots it has in the pool, with those of deleted and moved VMs.
    pub files: u32,
    /// The name of one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_file: Option<String>,
}
