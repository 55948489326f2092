//! Adds an image to a template and shows the progress, for `template add` and `apply`.

use crate::{context::Context, exit::Failure, private_key, wait};
use std::path::PathBuf;
use waifud_api::template::{TemplateVersion, VersionDownload, VersionUpload};
use waifud_model::{checksum::Checksum, name::TemplateName, template::GuestSystem};

/// An image, and what the user says about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Image {
    pub(crate) source: Source,
    pub(crate) checksum: Option<Checksum>,
    pub(crate) system: GuestSystem,
}

/// Where an image comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// A file on this machine.
    File(PathBuf),
    /// A download, perhaps with the URL of a file of checksums.
    Url { url: String, sums: Option<String> },
}

impl Image {
    /// The checksum that the user gave, or else that of the file.
    pub(crate) fn find_checksum(&self, context: &Context) -> Result<Option<Checksum>, Failure> {
        let (None, Source::File(path)) = (self.checksum, &self.source) else { return Ok(self.checksum) };
        let _phase = context.progress.phase(&format!("reading {}", path.display()));
        crate::checksum::of_file(path).map(Some)
    }

    /// Adds the image as a version of the template.
    pub(crate) async fn add(self, context: &Context, name: &TemplateName) -> Result<TemplateVersion, Failure> {
        let GuestSystem { user, arch, least_cpu } = self.system;
        let sha256 = self.checksum.and_then(Checksum::sha256);
        let sha512 = self.checksum.and_then(Checksum::sha512);
        let (answer, phase) = match self.source {
            Source::File(path) => {
                private_key::refuse_file(&path)?;
                let phase = context.progress.transfer(&format!("sending {}", path.display()));
                let query = VersionUpload { sha256, sha512, user, arch, least_cpu };
                (wait::accepted(context.client.upload_version(name, &query, &path, phase.meter())).await?, phase)
            }
            Source::Url { url, sums } => {
                let phase = context.progress.phase(&format!("a node downloads {url}"));
                let request = VersionDownload { url, sha256, sha512, sums, user, arch, least_cpu };
                (wait::accepted(context.client.download_version(name, &request)).await?, phase)
            }
        };
        let version = context.value(answer);
        phase.done(&format!("template {name}"), &format!("version {}, {}", version.version.short(), version.size));
        for warning in &version.warnings {
            context.hint(&format!("warning: {warning}"));
        }
        Ok(version)
    }
}
