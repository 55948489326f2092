//! Objects: the settings of a cluster that share one set of routes, such as backup targets, schedules and alerts.
//!
//! A kind is a type and a row in [`KINDS`]. That type is at once the request, the document of `apply`, the resource of the provider
//! and the form of the panel, so clients handle all kinds as JSON. VMs, templates, forwards and rules have routes of their own.

mod alerts;
mod backup_target;
mod catalog;
mod cloud_init;
mod device;
mod kind;
mod peer;
mod pool;
mod safety_rule;
mod schedules;
mod settings;
mod sso;
mod storage_access;

pub use alerts::{Alerts, Heartbeat};
pub use backup_target::BackupTargetSpec;
pub use catalog::CatalogSpec;
pub use cloud_init::CloudInitSpec;
pub use device::DeviceSpec;
pub use kind::{Info, Kind, Row, SINGLE};
pub use peer::PeerSpec;
pub use pool::{PoolSpec, PoolTrial, PoolTrialQuery};
pub use safety_rule::SafetyRuleSpec;
pub use schedules::{BackupScheduleSpec, SnapshotScheduleSpec};
pub use settings::{ClusterSpec, CountMemory, NodeSpec};
pub use sso::{GroupRights, SsoSpec};
pub use storage_access::StorageAccessSpec;

use crate::problem::Problem;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeMap, fmt, ops::Not};
use utoipa::{IntoParams, ToSchema};

/// All kinds, in the order in which `apply` changes them.
pub const KINDS: &[Row] = &[
    Row::of::<ClusterSpec>(),
    Row::of::<NodeSpec>(),
    Row::of::<DeviceSpec>(),
    Row::of::<PoolSpec>(),
    Row::of::<CatalogSpec>(),
    Row::of::<CloudInitSpec>(),
    Row::of::<PeerSpec>(),
    Row::of::<StorageAccessSpec>(),
    Row::of::<BackupTargetSpec>(),
    Row::of::<Alerts>(),
    Row::of::<Heartbeat>(),
    Row::of::<SafetyRuleSpec>(),
    Row::of::<BackupScheduleSpec>(),
    Row::of::<SnapshotScheduleSpec>(),
    // It may end the session of the person who applies it.
    Row::of::<SsoSpec>(),
];

/// The most objects in one [`ObjectBatch`].
pub const BATCH_MAX: usize = 10_000;

pub fn find(kind: &str) -> Option<&'static Row> {
    KINDS.iter().find(|row| row.info.kind == kind)
}

/// The fields of an object.
pub type Fields = serde_json::Map<String, Value>;

/// The fields of an object, as `GET /objects` describes them for its kind. In a request, a missing field stays as it is, and `null`
/// returns one to its default. A secret is removed by `""` alone.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[schema(value_type = Object)]
pub struct ObjectSpec(pub Fields);

impl fmt::Debug for ObjectSpec {
    /// Leaves out the values, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// A kind of object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectKind {
    /// Its name in paths and documents.
    pub kind: String,
    /// Its name for people.
    pub title: String,
    /// The fields that identify an object. Without any, a cluster has at most one, whose name is `default`.
    pub keys: Vec<String>,
    /// The fields that no answer contains.
    pub secrets: Vec<String>,
    /// The fields whose texts have several lines.
    pub texts: Vec<String>,
    /// Whether the caller may list them.
    pub may_read: bool,
    /// Whether the caller may change them.
    pub may_change: bool,
    /// Whether they exist without being created, and cannot be deleted.
    pub is_given: bool,
    /// Whether two clusters must not have the same one.
    pub is_exclusive: bool,

    /// The JSON Schema of the fields. Its references lead into its own `$defs`.
    #[schema(value_type = Object)]
    pub schema: Value,
    /// The names of all fields, in their order.
    pub fields: Vec<String>,
}

/// A setting of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ClusterObject)]
pub struct Object {
    /// Its name, which follows from the fields that identify it.
    pub name: String,
    /// It changes with each field, also with a secret. The `ETag` begins with it.
    pub revision: String,
    /// Its fields, without the secrets.
    pub spec: ObjectSpec,
    /// The names of the secrets that it has.
    pub secrets: Vec<String>,
    /// What is observed or derived, as texts for people.
    pub status: BTreeMap<String, String>,
}

/// For OpenAPI: utoipa takes the name `Object` for any JSON object.
pub use Object as ClusterObject;

/// The query of the requests that change objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ObjectQuery {
    /// Only show the difference.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
    /// Return missing fields to their defaults. Secrets and cloud-init documents stay.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exact: bool,
}

/// Changes of several objects of one kind. Each one succeeds or fails by itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ObjectBatch {
    /// The objects to create or change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub put: Vec<ObjectSpec>,
    /// The names of the objects to delete after that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete: Vec<String>,
    /// By name, the revisions that objects must still have; `""` for one that must not exist.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revisions: BTreeMap<String, String>,
}

/// The result of an [`ObjectBatch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectChanges {
    /// One for each item of `put`, then of `delete`.
    pub changes: Vec<ObjectChange>,
    /// In a dry run, the objects that the request does not name.
    pub others: Vec<ClusterObject>,
}

/// What a request does to one object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ObjectChange {
    /// Its name; empty if the fields do not give one.
    pub name: String,
    /// What happens to it, unless it has a `problem`.
    pub action: ObjectAction,
    /// Its revision before the request; empty if it did not exist.
    pub revision: String,
    /// The fields that differ.
    pub fields: Vec<FieldChange>,
    /// What else to know, as sentences.
    pub notes: Vec<String>,
    /// What is lost by it, as sentences. `waifuctl` and the panel ask for a confirmation then.
    pub losses: Vec<String>,
    /// The object afterwards; absent if it is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ClusterObject>,
    /// Only in a batch: why it is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// What happens to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ObjectAction {
    Create,
    #[default]
    Change,
    Unchanged,
    Delete,
}

/// A field that differs. The values are texts for people, and show neither secrets nor cloud-init documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldChange {
    /// Its name. A label is `labels.KEY`.
    pub field: String,
    /// Absent if it had no value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// Absent if it gets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
}
