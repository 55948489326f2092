//! The catalog: images that can be added as templates by their name.

use crate::template::with_system;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{digest::Sha256, name::TemplateName, node::Arch, size::ByteSize};

with_system! {
    /// An image in the catalog, for one instruction set.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    pub struct CatalogEntry {
        /// Its name.
        #[schema(value_type = String)]
        pub name: TemplateName,
        /// A description; may be empty.
        pub title: String,
        /// Where it is defined: `stock`, `file` for the answering node's own file, or `cluster`.
        pub origin: String,
        /// True if a node has its instruction set.
        pub usable: bool,
        /// The URL of the image. A `*` in its file name stands for the highest version number in its directory.
        pub url: String,
        /// Its file of checksums: a URL, or a name in the same directory. `{file}` stands for the image's file name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub sums: Option<String>,
        /// Its checksum, if the file never changes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha256: Option<Sha256>,
        /// The least disk of a VM in bytes, approximately.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<u64>)]
        pub least_disk: Option<ByteSize>,
    } described by schema
}

with_system! {
    /// An entry for the cluster's own catalog. Without `arch`, it has the one in its URL, or that of the answering node.
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct CatalogEntrySet {
        /// A description.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub title: Option<String>,
        /// The URL of the image. A `*` in its file name stands for the highest version number in its directory.
        pub url: String,
        /// Its file of checksums: a URL, or a name in the same directory. `{file}` stands for the image's file name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub sums: Option<String>,
        /// Its checksum, if the file never changes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha256: Option<Sha256>,
    } described by schema
}

with_system! {
    /// A request for the present image of a catalog entry. Without `arch`, it is that of the answering node.
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct CatalogDownload {
        /// The entry. Without this, it has the template's name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub entry: Option<TemplateName>,
    } described by schema
}

/// What the server of a catalog entry publishes now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CatalogCheck {
    /// The URL of the image.
    pub url: String,
    /// Its size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub size: Option<ByteSize>,
    /// Its SHA-256 or SHA-512.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
}

/// The query of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CheckQuery {
    /// `x86_64` or `aarch64`. Without this, it is that of the answering node.
    #[param(value_type = Option<String>)]
    pub arch: Option<Arch>,
}
