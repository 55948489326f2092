//! The settings of a template as a whole: what it is refreshed from, and how many versions it keeps.

use super::{Upstream, Validator};
use crate::{
    digest::{Sha256, Sha512},
    name::TemplateName,
};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// The settings of a template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateSettings {
    pub template: TemplateName,
    /// Unused versions that are older than the newest this many are deleted. None keeps all.
    pub keep: Option<NonZeroU32>,
    pub auto_refresh: bool,
    pub follows: Option<Followed>,
}

impl TemplateSettings {
    /// How many versions a new template keeps if it is refreshed: enough to go back from a bad one.
    pub const KEEP_REFRESHED: Option<NonZeroU32> = NonZeroU32::new(3);

    pub const fn default_of(template: TemplateName) -> Self {
        Self { template, keep: None, auto_refresh: true, follows: None }
    }

    /// The settings with another upstream. A template that loses its upstream keeps all versions again, because
    /// those that people add may exist nowhere else.
    #[must_use]
    pub fn following(self, follows: Option<Followed>) -> Self {
        let is_lost = self.follows.is_some() && follows.is_none();
        Self { keep: self.keep.filter(|_| !is_lost), follows, ..self }
    }
}

/// An upstream, and the file that it published last. A refresh compares with that file and not with the newest
/// version, so that it does not bring back a version that an operator has left or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    pub upstream: Upstream,
    pub sha256: Sha256,
    pub sha512: Option<Sha512>,
    pub url: String,
    /// See [`RemoteFile::validator`](super::RemoteFile::validator).
    pub validator: Option<Validator>,
}
