//! Downloads of template versions, and the claims that let one node at a time run them.

use super::{GuestSystem, Upstream};
use crate::{
    checksum::Checksum,
    ids::{NodeId, TaskId},
    name::TemplateName,
    size::ByteSize,
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

/// A node's claim on the download for a template. A template has at most one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Identifies the claim; one that replaces it has another id.
    pub id: TaskId,
    pub node: NodeId,
    /// When it was claimed, in log time.
    pub since: Timestamp,
    pub job: DownloadJob,
    /// Who asked for it; none if a node did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<crate::command::Actor>,
}

/// Everything that a node needs to download and record a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownloadJob {
    pub template: TemplateName,
    pub file: RemoteFile,
    /// True if a password or a query was removed from the file's URL. Only a node with the request can download it.
    pub lacks_secret: bool,
    /// What the template is refreshed from afterwards.
    pub upstream: Option<Upstream>,
    /// True if the template must still have that upstream when the version is recorded.
    pub is_refresh: bool,
    /// What is known about the system in the image.
    pub system: GuestSystem,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RemoteFile {
    pub url: String,
    pub checksum: Option<Checksum>,
    /// The validator of its file of checksums, or its own if it has no checksum.
    pub validator: Option<Validator>,
}

/// What a web server says about a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RemoteHead {
    /// Its URL after redirects.
    pub url: String,
    pub size: Option<ByteSize>,
    pub validator: Option<Validator>,
}

/// The value by which a web server recognises that a file has not changed (RFC 9110, 8.8).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Validator {
    Tag(String),
    /// A `Last-Modified`.
    Date(String),
}

/// The progress of a transfer. It is observed state, and never enters the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Progress {
    pub done: ByteSize,
    /// All bytes, if their number is known.
    pub total: Option<ByteSize>,
}
