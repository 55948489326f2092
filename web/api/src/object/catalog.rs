//! The cluster's own entries of the catalog.

use super::{Info, Kind};
use crate::template::with_system;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{digest::Sha256, name::TemplateName};

with_system! {
    /// An image that can be added as a template by its name. Without `arch`, it has the one in its URL, or that of the
    /// answering node.
    #[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct CatalogSpec {
        /// Its name.
        #[schema(value_type = String)]
        pub name: TemplateName,
        /// A description.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub title: Option<String>,
        /// The URL of the image. A `*` in its file name stands for the highest version number in its directory.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub url: Option<String>,
        /// Its file of checksums: a URL, or a name in the same directory. `{file}` stands for the image's file name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub sums: Option<String>,
        /// Its checksum, if the file never changes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha256: Option<Sha256>,
    }
    described by schema
}

impl Kind for CatalogSpec {
    const INFO: Info = Info { kept: &["url"], ..Info::new("catalog", "Catalog", &["name", "arch"]) };

    fn name(&self) -> String {
        self.arch.map_or_else(|| self.name.to_string(), |arch| format!("{}:{arch}", self.name))
    }
}
