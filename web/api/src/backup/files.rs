//! The files in a backup.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::ops::Not;
use utoipa::{IntoParams, ToSchema};
use waifud_model::{digest::Sha256, name::DiskName, size::ByteSize};

/// The query of the requests for files in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupFileQuery {
    /// The path in the file system; `/` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A data disk instead of the root disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub disk: Option<DiskName>,
    /// The number of the partition. By default it is the one that has `/etc` or `/Windows`, or the only readable one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// A logical volume, such as `rl/home`, or a partition and its subvolume of btrfs, such as `3/home`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// For `directory`: list only what the path leads to, even if that is a directory.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub itself: bool,
    /// For `file`: give a tar archive of the file or directory, with its modes, owners, times and links.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub archive: bool,
}

/// An entry of a directory in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupEntry {
    /// Its name.
    pub name: String,
    /// `file`, `directory`, `link` or `other`.
    pub kind: String,
    /// Its size in bytes.
    #[schema(value_type = u64)]
    pub size: ByteSize,
    /// Its permissions, in octal, such as `0644`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// The numbers of its user and group, such as `1000:1000`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When it was last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified_at: Option<Time>,
}

/// A request to put a file or directory of a backup into a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RestoreFiles {
    /// The id of the backup, which may be of another VM.
    #[param(value_type = String)]
    pub backup: Sha256,
    /// The path in the backup's file system.
    pub path: String,
    /// A data disk instead of the root disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub disk: Option<DiskName>,
    /// The number of the partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// A logical volume, or a subvolume of btrfs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// The directory in the guest that gets it; by default the one in which it was. It is needed with `disk`, `partition` or `volume`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// Where a file or directory of a backup is in the guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilesRestored {
    /// Its path.
    pub path: String,
    /// Whether it got another name, because its own was taken.
    pub renamed: bool,
}
