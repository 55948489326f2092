//! Templates, and the selectors for one of their versions.

mod fields;

pub(crate) use fields::with_system;

use crate::{schema, text::serde_by_text, time::Time};
use serde::{Deserialize, Serialize};
use std::{fmt, num::NonZeroU32, str::FromStr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    checksum::Checksum,
    digest::{Blake3, Sha256, Sha512},
    name::{NameError, NodeName, TemplateName},
    size::ByteSize,
    template::ImageFormat,
};

/// A template: a named series of immutable versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Template {
    /// Its name.
    #[schema(value_type = String)]
    pub name: TemplateName,
    /// Its versions, the newest first. A template name without a version means the first one.
    pub versions: Vec<TemplateVersion>,
    /// What it is refreshed from: a URL, or `catalog:` and the name of an entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<String>,
    /// The file of checksums that belongs to such a URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sums: Option<String>,
    /// Unused versions that are older than the newest this many are deleted. Without it, all are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>, minimum = 1)]
    pub keep: Option<NonZeroU32>,
    /// True if it is only refreshed on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manual_refresh: bool,
}

/// The settings of a template as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TemplateSettings {
    /// Unused versions that are older than the newest this many are deleted. Without it, all are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>, minimum = 1)]
    pub keep: Option<NonZeroU32>,
    /// True if it is only refreshed on request.
    #[serde(default)]
    pub manual_refresh: bool,
}

/// The result of a refresh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Refreshed {
    /// True if new VMs now get another version.
    pub changed: bool,
    /// The newest version.
    pub newest: TemplateVersion,
}

with_system! {
    /// One immutable version of a template.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    pub struct TemplateVersion {
        /// The template.
        #[schema(value_type = String)]
        pub template: TemplateName,
        /// BLAKE3 of the published file, also if nodes store it unpacked or converted.
        #[schema(value_type = String)]
        pub version: Blake3,
        /// SHA-256 of the published file.
        #[schema(value_type = String)]
        pub sha256: Sha256,
        /// SHA-512 of the published file. Absent if it was not recorded.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha512: Option<Sha512>,
        /// Bytes stored.
        #[schema(value_type = u64)]
        pub size: ByteSize,
        /// Size of the disk a guest sees, in bytes: no VM's disk may be smaller.
        #[schema(value_type = u64)]
        pub virtual_size: ByteSize,
        /// The format of the stored image.
        #[schema(value_type = schema::ImageFormat)]
        pub format: ImageFormat,
        /// The URL from which the image was downloaded. Absent if a client uploaded it.
        pub url: Option<String>,
        /// The names of the nodes that are known to have the image.
        #[schema(value_type = Vec<String>)]
        pub nodes: Vec<NodeName>,
        /// The number of VMs that use it.
        pub vms: u32,
        /// Until then it does not count as unused, because a deleted VM that used it may come back.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub reserved_until: Option<Time>,
        /// The labels of the VM whose disk it is. A token with a scope sees it only if it could see that VM. Absent if every
        /// token sees it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
        pub only_for: Option<waifud_model::labels::Labels>,
        /// When it was added.
        pub added_at: Time,
        /// Why only one node has the image, or that no checksum confirms it. Only in the answer that added it.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub warnings: Vec<String>,
    } described by schema
}

impl TemplateVersion {
    /// True if the image is known to have this checksum.
    pub fn has(&self, checksum: Checksum) -> bool {
        checksum.is_one_of(self.sha256, self.sha512)
    }
}

with_system! {
    /// A version that the node which receives the request should download. One of `sha256`, `sha512` and `sums` verifies
    /// it. Without any, the URL must be https.
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    #[schema(as = TemplateAdd)]
    pub struct VersionDownload {
        /// The http or https URL of the image.
        pub url: String,
        /// The SHA-256 that the image must have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha256: Option<Sha256>,
        /// The SHA-512 that the image must have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha512: Option<Sha512>,
        /// The URL of a file with the image's checksum, such as `SHA512SUMS`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub sums: Option<String>,
    } described by schema
}

with_system! {
    /// The query of an upload.
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
    #[serde(deny_unknown_fields)]
    #[into_params(parameter_in = Query)]
    pub struct VersionUpload {
        /// The SHA-256 that the image must have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[param(value_type = Option<String>)]
        pub sha256: Option<Sha256>,
        /// The SHA-512 that the image must have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[param(value_type = Option<String>)]
        pub sha512: Option<Sha512>,
    } described by param
}

with_system! {
    /// A change of what is recorded about a version. Fields that are left out stay as they are.
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct VersionUpdate {
        /// The version. Without this, it is the newest one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub version: Option<VersionPrefix>,
        /// Make it the newest version, which new VMs get.
        #[serde(default)]
        pub newest: bool,
        /// Let every token see and use it, although it is the disk of a VM. This needs feature level 5.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub shared: bool,
    } described by schema
}

/// The query of `DELETE /templates/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TemplateQuery {
    /// Delete only this version. Without this, all versions are deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub version: Option<VersionPrefix>,
    /// Only check whether it could be deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The beginning of a version's digest, long enough to identify it: 6 to 64 hex digits.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VersionPrefix(String);

impl VersionPrefix {
    /// Six digits are easy to copy, and two versions of one template are very unlikely to share them.
    const LEAST: usize = 6;

    pub fn matches(&self, version: Blake3) -> bool {
        version.to_string().starts_with(&self.0)
    }
}

impl From<Blake3> for VersionPrefix {
    fn from(version: Blake3) -> Self {
        Self(version.to_string())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("{0:?} is not a template version; write 6 to 64 of its hex digits")]
    Version(String),
}

impl FromStr for VersionPrefix {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let hex = text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        if hex && (Self::LEAST..=64).contains(&text.len()) {
            Ok(Self(text.to_owned()))
        } else {
            Err(SelectorError::Version(text.chars().take(80).collect()))
        }
    }
}

impl fmt::Display for VersionPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A template, or one of its versions: `debian-12`, `debian-12@9f3c21`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TemplateSelector {
    pub name: TemplateName,
    /// One version. `None` means the newest.
    pub version: Option<VersionPrefix>,
}

impl From<TemplateName> for TemplateSelector {
    fn from(name: TemplateName) -> Self {
        Self { name, version: None }
    }
}

impl FromStr for TemplateSelector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let (name, version) = match text.split_once('@') {
            Some((name, version)) => (name, Some(version.parse()?)),
            None => (text, None),
        };
        Ok(Self { name: TemplateName::new(name)?, version })
    }
}

impl fmt::Display for TemplateSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.version {
            Some(version) => write!(f, "{}@{version}", self.name),
            None => self.name.fmt(f),
        }
    }
}

serde_by_text!(VersionPrefix, TemplateSelector);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_selectors_round_trip() {
        for good in ["debian-12", "ubuntu-24.04@9f3c21", &format!("a@{}", "0".repeat(64))] {
            assert_eq!(good.parse::<TemplateSelector>().unwrap().to_string(), good);
        }
        for bad in
            ["", "@9f3c21", "debian@", "debian@9f3c2", "debian@9F3C21", "a@b@c", &format!("a@{}", "0".repeat(65))]
        {
            assert!(bad.parse::<TemplateSelector>().is_err(), "{bad}");
        }
        let version = Blake3::of(b"");
        assert!("af1349".parse::<VersionPrefix>().unwrap().matches(version));
        assert!(!"af134a".parse::<VersionPrefix>().unwrap().matches(version));
    }
}
