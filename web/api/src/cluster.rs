//! The cluster as a whole.

use crate::{node::NodeRole, problem::NodeEvidence, time::Time};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{fmt, net::SocketAddr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{digest::Blake3, ids::ClusterId, name::NodeName};

/// The status of the cluster, as the answering node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The cluster's id.
    #[schema(value_type = String)]
    pub id: ClusterId,
    /// SHA-256 of the certificate of the cluster's CA for HTTPS. `waifuctl login` shows the same value for comparison.
    #[serde(default)]
    #[schema(value_type = String)]
    pub ca: CaFingerprint,
    /// The network from which all VMs get their addresses.
    #[schema(value_type = String)]
    pub cidr: Ipv4Net,
    /// The node that answers.
    #[schema(value_type = String)]
    pub answered_by: NodeName,
    /// True while a majority of the voters is reachable, so changes can be made.
    pub quorum: bool,
    /// The leader, if known.
    #[schema(value_type = Option<String>)]
    pub leader: Option<NodeName>,
    /// The Raft term.
    pub term: u64,
    /// How many VMs there are.
    pub vms: u32,
    /// All members, by name.
    pub members: Vec<Member>,
    /// The feature level: which commands may be used, because all members support them.
    pub feature_level: u32,
    /// The digest of the replicated state at an index. It is the same on all nodes at the same index.
    pub state: StateDigest,
    /// What is unsafe or needs attention, the most urgent first.
    pub advice: Vec<Advice>,
}

/// SHA-256 of a certificate (DER), in the format of openssl and browsers: `9F:3C:…`. Empty if the server does not
/// report it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CaFingerprint(pub String);

impl CaFingerprint {
    /// The text form of a 32-byte digest.
    pub fn of(digest: [u8; 32]) -> Self {
        let pairs: Vec<_> = digest.iter().map(|byte| format!("{byte:02X}")).collect();
        Self(pairs.join(":"))
    }
}

impl fmt::Display for CaFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A short description of a member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// Its name.
    #[schema(value_type = String)]
    pub name: NodeName,
    /// Its role in the consensus.
    pub role: NodeRole,
    /// True while the answering node receives messages from it.
    pub alive: bool,
    /// Since when it has been alive or silent.
    pub since: Option<Time>,
    /// The log index it has applied, if known.
    pub applied: Option<u64>,
    /// The version of waifud it runs, if known.
    pub version: Option<String>,
}

/// The query of `POST /cluster/upgrade`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct UpgradeQuery {
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// The feature level after an upgrade, and what prevents a higher one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterUpgrade {
    /// The current feature level.
    pub feature_level: u32,
    /// The newest level that the answering node supports.
    pub newest: u32,
    /// The nodes that do not support the next level. The level stays while there are any.
    pub waits_for: Vec<NodeEvidence>,
}

/// The CAs for HTTPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HttpsCas {
    /// SHA-256 of the certificate of the CA in use.
    #[schema(value_type = String)]
    pub current: CaFingerprint,
    /// SHA-256 of the certificate of the CA that will replace it, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub next: Option<CaFingerprint>,
}

/// The body of `POST /cluster/backup`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterBackup {
    /// The password that encrypts the backup. Without it the backup cannot be restored.
    #[schema(min_length = 8, max_length = 1024)]
    pub password: String,
}

impl ClusterBackup {
    /// How the backup's file begins.
    pub const HEAD: &[u8] = b"age-encryption.org/";
}

impl fmt::Debug for ClusterBackup {
    /// Without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterBackup").finish_non_exhaustive()
    }
}

/// The address of a node that the others have lost, for example because addresses have changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeFind {
    /// An address or host name, with a port unless it is 7443: `192.0.2.7`, `[2001:db8::7]:7443`, `n3.example.org`.
    pub address: String,
}

/// The node that answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeFound {
    /// Its name.
    #[schema(value_type = String)]
    pub name: NodeName,
    /// Where it answered.
    #[schema(value_type = String)]
    pub address: SocketAddr,
}

/// The digest of the replicated state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StateDigest {
    /// The last applied log index.
    pub index: u64,
    /// BLAKE3 over all rows in key order.
    #[schema(value_type = String)]
    pub digest: Blake3,
}

/// Something that is unsafe or needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Advice {
    /// A stable code, for programs.
    pub code: String,
    /// What is wrong, and what it means for the VMs.
    pub message: String,
    /// What to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The silent node that it is about, or that is its cause. Clients show all such advice as one entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub silent_node: Option<NodeName>,
}
