//! The field `compose` of a VM's document: the files and options of an [app](crate::app).

use crate::app::{AppUp, Registry};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};
use utoipa::ToSchema;

/// The Compose stack of an app. It has either `path` or `files`.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComposeDocument {
    /// A Compose file, or a directory that has one, relative to the document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The texts of the Compose files, of `.env` and of other files, by their paths in the project's directory.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// The Compose files in the project's directory, as with `-f`. Without this, Compose looks for its usual names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub compose_files: Vec<String>,
    /// The files with variables in that directory, as with `--env-file`. Without this, Compose reads `.env`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env_files: Vec<String>,
    /// The profiles to enable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<String>,
    /// Variables for the Compose files. They win over those of `.env`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// Registries by their host, each with `auth`, `ca` or `insecure`. The guest remembers those that are left out.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registries: BTreeMap<String, Registry>,
    /// A floating address for its ports. Without this, they stay where they are; at first, on all hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<IpAddr>,
    /// The networks that may connect to its ports. Without this, they stay as they are; at first, all may.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub from: BTreeSet<IpNet>,
    /// How long the stack may take to become healthy, in seconds; 300 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within: Option<u32>,
}

impl fmt::Debug for ComposeDocument {
    /// Without files, variables and passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeDocument").field("path", &self.path).finish_non_exhaustive()
    }
}

impl ComposeDocument {
    /// Its request, without the files at `path`.
    pub fn request(self) -> AppUp {
        let Self { path: _, files, compose_files, env_files, profiles, variables, registries, at, from, within } = self;
        let (archive, origin) = (None, None);
        AppUp { files, archive, compose_files, env_files, profiles, variables, registries, origin, at, from, within }
    }
}
