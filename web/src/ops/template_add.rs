//! Adds a template version: the image is first stored on this node and verified, then the record is added to the log.
//!
//! The order ensures that every version in the log has its image on at least one node. If the cluster rejects the
//! record, the image is deleted again. The answer waits until another node has copied the image, or says why none has.

use super::{
    propose::{self, Author, Done},
    template_change::version_of,
};
use crate::{
    app::App,
    ports::{ImageSource, Imported, Observed},
    problem::Failure,
    view,
};
use std::sync::Arc;
use waifud_api::template as wire;
use waifud_consensus::ProposeError;
use waifud_model::{
    checksum::Checksum,
    command::Command,
    digest::{Blake3, Sha256, Sha512},
    level,
    name::TemplateName,
    reject::Reject,
    template::{GuestSystem, Source, TemplateVersion},
};

/// An image that this node has stored, and what the request says about it.
pub(super) struct NewImage {
    pub(super) image: Imported,
    pub(super) source: Source,
    /// Empty if it is unknown.
    pub(super) file_name: String,
    pub(super) system: GuestSystem,
}

/// Imports an uploaded image as a new version of `template`.
pub(crate) async fn upload(
    app: &App,
    author: &Author,
    template: TemplateName,
    body: ImageSource,
    file_name: String,
    query: wire::VersionUpload,
) -> Result<Done<wire::TemplateVersion>, Failure> {
    let checksum = one_checksum(query.sha256, query.sha512)?;
    check_cluster(app, &query.system()).await?;
    let image = app.images.import(body, checksum).await?;
    record(app, author, template, NewImage { image, source: Source::Upload, file_name, system: query.system() }).await
}

/// The checksum of a request. Two are refused, because only one would be compared.
pub(super) fn one_checksum(sha256: Option<Sha256>, sha512: Option<Sha512>) -> Result<Option<Checksum>, Failure> {
    if sha256.is_some() && sha512.is_some() {
        return Err(Failure::Field { field: "sha512", why: "it cannot be used together with sha256".to_owned() });
    }
    Ok(Checksum::strongest(sha256, sha512))
}

/// Checks that the cluster can record a version. It is better to report this before the transfer than after it.
pub(super) async fn check_cluster(app: &App, system: &GuestSystem) -> Result<(), Failure> {
    app.consensus.linearize(crate::LINEARIZE_WITHIN).await.map_err(Failure::Linearize)?;
    app.consensus.check_level(if system.is_unknown() { level::FIRST } else { level::SECOND }).map_err(Failure::Propose)
}

/// Completes what the request says about the system. The file's name says most about the CPU. The user of the previous
/// version comes first, because an operator may have corrected it.
async fn system_of(app: &App, template: TemplateName, new: &NewImage) -> Result<GuestSystem, Failure> {
    let previous = app.consensus.read(move |view| view.newest_version(&template)).await?;
    let previous = previous.map(|version| version.system).unwrap_or_default();
    Ok(new.system.clone().or(GuestSystem::cpu_in(&new.file_name)).or(previous).or(GuestSystem::of_file(&new.file_name)))
}

/// Records an image as a new version of `template`.
pub(super) async fn record(
    app: &App,
    author: &Author,
    template: TemplateName,
    new: NewImage,
) -> Result<Done<wire::TemplateVersion>, Failure> {
    let is_second_level = app.consensus.check_level(level::SECOND).is_ok();
    let system = if is_second_level { system_of(app, template.clone(), &new).await? } else { GuestSystem::default() };
    let NewImage { image, source, .. } = new;
    let record = TemplateVersion {
        template,
        version: image.version,
        sha256: image.sha256,
        size: image.size,
        virtual_size: image.virtual_size,
        format: image.format,
        source,
        origin: app.node,
        // The state machine replaces this with the log's time, so that all nodes agree on which version is the newest.
        added_at: app.clock.now(),
        sha512: is_second_level.then_some(image.sha512),
        system,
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
    let done = propose::expect(committed, version_of)?;
    app.images.recorded(done.value.version).await;
    let shown = show(app, &done.value).await?;
    Ok(done.map(|_| shown))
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
