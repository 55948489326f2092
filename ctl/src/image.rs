//! Adds an image to a template and shows the progress, for `template add` and `apply`.

use crate::{context::Context, exit::Failure, private_key, progress::Phase, views, wait};
use std::{path::PathBuf, time::Duration};
use waifud_api::{
    catalog::CatalogDownload,
    client::{Answer, ClientError},
    exit::Exit,
    template::{TemplateVersion, VersionDownload, VersionUpload},
};
use waifud_model::{checksum::Checksum, name::TemplateName, template::GuestSystem};

/// How often to ask for the progress of a download.
const POLL: Duration = Duration::from_millis(500);

/// An image, and what the user says about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    pub source: Source,
    pub checksum: Option<Checksum>,
    pub system: GuestSystem,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    File(PathBuf),
    /// A download, perhaps with the URL of a file of checksums.
    Url {
        url: String,
        sums: Option<String>,
    },
    /// The present image of a catalog entry.
    Catalog(TemplateName),
}

impl Image {
    /// The checksum that the user gave, or else that of the file.
    pub(crate) fn find_checksum(&self, context: &Context) -> Result<Option<Checksum>, Failure> {
        let (None, Source::File(path)) = (self.checksum, &self.source) else { return Ok(self.checksum) };
        let _phase = context.progress.phase(&format!("reading {}", path.display()));
        crate::checksum::of_file(path).map(Some)
    }

    pub(crate) async fn add(self, context: &Context, name: &TemplateName) -> Result<TemplateVersion, Failure> {
        let sha256 = self.checksum.and_then(Checksum::sha256);
        let sha512 = self.checksum.and_then(Checksum::sha512);
        let (answer, phase) = match self.source {
            Source::File(path) => {
                private_key::refuse_file(&path)?;
                let phase = context.progress.transfer(&format!("sending {}", path.display()));
                let query = VersionUpload { sha256, sha512, ..Default::default() }.with_system(self.system);
                (wait::accepted(context.client.upload_version(name, &query, &path, phase.meter())).await?, phase)
            }
            Source::Url { url, sums } => {
                let request =
                    VersionDownload { url, sha256, sha512, sums, ..Default::default() }.with_system(self.system);
                download(context, name, context.client.download_version(name, &request)).await?
            }
            Source::Catalog(entry) => {
                let request = CatalogDownload { entry: Some(entry), ..Default::default() }.with_system(self.system);
                download(context, name, context.client.add_from_catalog(name, &request)).await?
            }
        };
        let version = context.value(answer);
        report(context, phase, &version);
        Ok(version)
    }
}

/// Ends the phase in which a version was added.
pub(crate) fn report(context: &Context, phase: Phase, version: &TemplateVersion) {
    let name = &version.template;
    phase.done(&format!("template {name}"), &format!("version {}, {}", version.version.short(), version.size));
    for warning in &version.warnings {
        context.hint(&format!("warning: {warning}"));
    }
}

/// Waits for a request that lets a node download for a template, and shows the progress.
pub(crate) async fn download<T>(
    context: &Context,
    name: &TemplateName,
    request: impl Future<Output = Result<Answer<T>, ClientError>>,
) -> Result<(Answer<T>, Phase), Failure> {
    let phase = context.progress.phase(&format!("template {name}: asking its server"));
    let answer = tokio::select! {
        answer = wait::accepted(request) => answer.map_err(|failure| match failure {
            Failure::Ended { exit: Exit::TimedOut, .. } => {
                Failure::ended(Exit::TimedOut, "stopped waiting; a download that has begun continues", "waifuctl task list")
            }
            other => other,
        })?,
        never = follow(context, name, &phase), if context.terminal.err => match never {},
    };
    Ok((answer, phase))
}

async fn follow(context: &Context, name: &TemplateName, phase: &Phase) -> ! {
    let object = format!("template/{name}");
    let mut has_begun = false;
    loop {
        tokio::time::sleep(POLL).await;
        // The request itself reports a node that fails.
        let Ok(tasks) = context.client.tasks().await else { continue };
        let doing = match tasks.value.iter().find(|task| task.object == object) {
            Some(task) if task.kind == "build" => {
                format!(
                    "{} builds it{}",
                    task.node,
                    task.log.last().map(|line| format!(": {}", line.text)).unwrap_or_default()
                )
            }
            Some(task) if task.total.is_some() && task.done == task.total => format!("{} checks the image", task.node),
            Some(task) => format!("{} downloads it, {}", task.node, views::task::progress(task)),
            None if has_begun => "a second node copies it".to_owned(),
            None => continue,
        };
        has_begun = true;
        phase.doing(&format!("template {name}: {doing}"));
    }
}
