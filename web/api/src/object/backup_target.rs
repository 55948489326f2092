//! Backup targets.

use super::{Info, Kind};
use crate::document::Size;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::name::TargetName;

/// A restic repository for backups. A location that has none yet gets a new one.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct BackupTargetSpec {
    /// Its name.
    #[schema(value_type = String)]
    pub name: TargetName,
    /// A directory that every node has, `nfs:SERVER:/PATH`, `s3:https://HOST/BUCKET[/PREFIX]` or `rest:https://HOST[:PORT]/PATH`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The password of the repository. Without this, a new one gets a random password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// The access key for S3, or the user of a REST server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The secret key, or that user's password. Another location needs it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The region of S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The certificate of the server's CA, as PEM, if the nodes do not trust it already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// How many bytes a node reads in a second for backups; `100M` by default, and `0` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<Size>,
    /// Whether the cluster only lists and restores its backups, and never writes or deletes there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
}

impl Kind for BackupTargetSpec {
    const INFO: Info = Info {
        secrets: &["password", "secret"],
        texts: &["ca"],
        kept: &["location", "user"],
        is_swept: false,
        ..Info::new("backup_target", "Backup targets", &["name"])
    };

    fn name(&self) -> String {
        self.name.to_string()
    }
}
