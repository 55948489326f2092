//! Where the new versions of a template are published, and the catalog entries that describe such places.

use super::GuestSystem;
use crate::{digest::Sha256, name::TemplateName, node::Arch, size::ByteSize};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Where an image and its checksum are published.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Location {
    /// The image. A `*` in its file name stands for the highest version number in the listing of its directory.
    pub url: String,
    /// Its file of checksums: a URL, or a name in the same directory. `{file}` stands for the image's file name.
    pub sums: Option<String>,
    /// Its checksum, if the file never changes.
    pub sha256: Option<Sha256>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upstream {
    /// The catalog entry. Its present location counts, so that a correction of the catalog reaches the template.
    pub entry: Option<(TemplateName, Arch)>,
    /// The location, if there is no such entry on the node that refreshes.
    pub location: Location,
}

impl Upstream {
    /// True if both are the same catalog entry, wherever that leads now, or the same location.
    pub fn is_same_source(&self, other: &Self) -> bool {
        self.entry == other.entry && (self.entry.is_some() || self.location == other.location)
    }
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.entry {
            Some((name, _)) => write!(f, "catalog:{name}"),
            None => f.write_str(&self.location.url),
        }
    }
}

/// An image that can be added by its name. Name and instruction set identify an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogEntry {
    pub name: TemplateName,
    pub arch: Arch,
    /// A description for people; may be empty.
    pub title: String,
    pub location: Location,
    pub system: GuestSystem,
    /// The least disk of a VM, for people who choose an image. Once it is downloaded, its true size counts.
    pub least_disk: Option<ByteSize>,
}
