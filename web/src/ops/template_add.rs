//! Adds a template version: the image is first stored on this node and verified, then the record is added to the log.
//!
//! The order ensures that every version in the log has its image on at least one node. If the cluster rejects the
//! record, the image is deleted again. The answer waits until another node has copied the image, or says why none has.

use super::propose::{self, Author, Done};
use crate::{
    app::App,
    ports::{ImageSource, ImportError, Observed},
    problem::Failure,
    public_url::public_url,
    view,
};
use std::sync::Arc;
use waifud_api::template as wire;
use waifud_consensus::ProposeError;
use waifud_model::{
    command::{Command, Reply},
    digest::{Blake3, Sha256},
    name::TemplateName,
    reject::Reject,
    template::{Source, TemplateVersion},
};

/// Imports an image as a new version of `template`.
pub(crate) async fn run(
    app: &App,
    author: &Author,
    template: TemplateName,
    source: ImageSource,
    expected: Option<Sha256>,
) -> Result<Done<wire::TemplateVersion>, Failure> {
    // Without a quorum the version could not be recorded. It is better to report this before the upload than after it.
    app.consensus.linearize(crate::LINEARIZE_WITHIN).await.map_err(Failure::Linearize)?;
    // Passwords and signatures in the URL are only needed now, so they are neither stored nor repeated in errors.
    let url = match &source {
        ImageSource::Upload(_) => None,
        ImageSource::Url(url) => Some((url.clone(), public_url(url))),
    };
    let image = app.images.import(source, expected).await.map_err(|error| match &url {
        Some((url, public)) => without_secrets(error, url, public),
        None => error,
    })?;
    let origin = url.map_or(Source::Upload, |(_, public)| Source::Url(public));
    let record = TemplateVersion {
        template,
        version: image.version,
        sha256: image.sha256,
        size: image.size,
        virtual_size: image.virtual_size,
        format: image.format,
        source: origin,
        origin: app.node,
        // The state machine replaces this with the log's time, so that all nodes agree on which version is the newest.
        added_at: app.clock.now(),
    };
    let committed = match author.propose(&app.consensus, Command::AddTemplateVersion(Box::new(record))).await {
        Ok(committed) => committed,
        Err(failure) => {
            if let Failure::Rejected { reject: Reject::VersionExists { template, version }, .. } = &failure
                && app.images.recorded(*version).await
            {
                return restored(app, template.clone(), *version).await;
            }
            if has_certainly_failed(&failure) {
                app.images.release(image.version).await;
            }
            return Err(failure);
        }
    };
    let done = propose::expect(committed, |reply| match reply {
        Reply::Template(version) => Some(*version),
        _ => None,
    })?;
    app.images.recorded(done.value.version).await;
    let shown = show(app, &done.value).await?;
    Ok(done.map(|_| shown))
}

/// The error with the public part of the URL.
fn without_secrets(error: ImportError, url: &str, public: &str) -> ImportError {
    match error {
        ImportError::Url(why) => ImportError::Url(why.replace(url, public)),
        ImportError::Download(why) => ImportError::Download(why.replace(url, public)),
        other => other,
    }
}

/// The version already existed, but this node had lost its image. The upload has restored it, so the request
/// succeeded.
async fn restored(app: &App, template: TemplateName, version: Blake3) -> Result<Done<wire::TemplateVersion>, Failure> {
    let index = app.consensus.applied().borrow().index;
    let record = app.consensus.read(move |view| view.template_version(&template, version)).await?;
    let record = record.ok_or(Failure::Internal("a template version exists and is not in the state"))?;
    Ok(Done { index, replayed: false, value: show(app, &record).await? })
}

/// The version for the answer, once a second node has the image or none can copy it.
async fn show(app: &App, version: &TemplateVersion) -> Result<wire::TemplateVersion, Failure> {
    let copies = app.images.wait_for_copy(version).await;
    // The observations may not contain the new copies yet.
    let mut observed = Observed::clone(&app.observed());
    for node in copies.nodes.into_iter().chain([app.node]) {
        Arc::make_mut(observed.nodes.entry(node).or_default()).images.insert(version.version);
    }
    let mut shown = view::template_version(&app.consensus, &observed, version).await?;
    shown.warnings.extend(copies.missing.map(|why| format!("only {} has the image so far: {why}", app.name)));
    Ok(shown)
}

/// True if the image can be deleted. If the outcome is unknown, the record may still appear and needs its image. If
/// the template already has the version, the image belongs to that version.
fn has_certainly_failed(failure: &Failure) -> bool {
    match failure {
        Failure::Rejected { reject, .. } => !matches!(reject, Reject::VersionExists { .. }),
        Failure::Propose(error) => !matches!(error, ProposeError::Unknown),
        _ => false,
    }
}
