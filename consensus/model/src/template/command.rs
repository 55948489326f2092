//! The commands for downloads, the settings of templates, and the catalog.

use super::{CatalogEntry, Claim, DownloadJob, TemplateVersion};
use crate::{ids::TaskId, name::TemplateName};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TemplateCommand {
    /// Claims a download. The proposing node has judged that the holder of the replaced claim is dead.
    Claim {
        claim: Box<Claim>,
        /// The template's present claim. The command is refused if it has another one.
        replaces: Option<TaskId>,
    },
    /// Ends a claim without a version: its download failed or is cancelled.
    Release(TaskId),
    /// Records a downloaded version, or makes it the newest one again.
    Publish(Box<Publication>),
    /// Replaces the settings that operators choose.
    Configure {
        template: TemplateName,
        /// See [`TemplateSettings::keep`](super::TemplateSettings::keep).
        keep: Option<NonZeroU32>,
        auto_refresh: bool,
    },
    /// Deletes the unused versions that the template does not keep.
    Expire(TemplateName),
    SetCatalogEntry(Box<CatalogEntry>),
    /// Deletes the cluster's entries with this name.
    DeleteCatalogEntry(TemplateName),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    pub job: DownloadJob,
    /// Its claim, which ends. The command is refused if it has ended before.
    pub claim: Option<TaskId>,
    pub version: TemplateVersion,
    /// How many versions the template keeps, if this is its first.
    pub keep: Option<NonZeroU32>,
}
