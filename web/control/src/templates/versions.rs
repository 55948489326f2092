//! Adds a template version: the image is first stored on this node and verified, then the record is added to the log.
//!
//! The order ensures that every version in the log has its image on at least one node. If the cluster rejects the
//! record, the image is deleted again. The answer waits until another node has copied the image, or says why none has.

use crate::{
    Control,
    error::ControlError,
    ports::{Imported, Observed, Upload},
    propose::{self, Author, Done, version_of},
    view,
};
use std::sync::Arc;
use waifud_api::template as wire;
use waifud_consensus::ProposeError;
use waifud_model::{
    checksum::Checksum,
    command::Command,
    digest::{Blake3, Sha256, Sha512},
    labels::Labels,
    name::TemplateName,
    reject::Reject,
    template::{GuestSystem, Source, TemplateVersion, VersionChange},
};

/// An image that this node has stored, and what the request says about it.
#[derive(Debug)]
pub struct NewImage {
    pub image: Imported,
    pub source: Source,
    /// Empty if it is unknown.
    pub file_name: String,
    pub system: GuestSystem,
    /// See [`TemplateVersion::only_for`].
    pub only_for: Option<Labels>,
}

pub async fn upload(
    control: &Control,
    author: &Author,
    template: TemplateName,
    body: Upload,
    file_name: String,
    query: wire::VersionUpload,
) -> Result<Done<wire::TemplateVersion>, ControlError> {
    let checksum = one_checksum(query.sha256, query.sha512)?;
    check_cluster(control).await?;
    let image = control.images.import(body, checksum).await?;
    let new = NewImage { image, source: Source::Upload, file_name, system: query.system(), only_for: None };
    record(control, author, template, new).await
}

/// The checksum of a request. Two are refused, because only one would be compared.
pub(crate) fn one_checksum(sha256: Option<Sha256>, sha512: Option<Sha512>) -> Result<Option<Checksum>, ControlError> {
    if sha256.is_some() && sha512.is_some() {
        return Err(ControlError::Field { field: "sha512", why: "it cannot be used together with sha256".to_owned() });
    }
    Ok(Checksum::strongest(sha256, sha512))
}

/// Checks that the cluster can record a version. It is better to report this before the transfer than after it.
pub(crate) async fn check_cluster(control: &Control) -> Result<(), ControlError> {
    control.consensus.linearize(crate::LINEARIZE_WITHIN).await.map(drop).map_err(ControlError::Linearize)
}

/// Completes what the request says about the system. The file's name says most about the CPU. The user of the previous
/// version comes first, because an operator may have corrected it.
async fn system_of(control: &Control, template: TemplateName, new: &NewImage) -> Result<GuestSystem, ControlError> {
    let previous = control.consensus.read(move |view| view.newest_version(&template)).await?;
    let previous = previous.map(|version| version.system).unwrap_or_default();
    Ok(new.system.clone().or(GuestSystem::cpu_in(&new.file_name)).or(previous).or(GuestSystem::of_file(&new.file_name)))
}

/// Refuses a file that should replace a lost image, but was converted to other bytes, as by another version of QEMU.
async fn check_conversion(control: &Control, template: TemplateName, new: &Imported) -> Result<(), ControlError> {
    let version = new.version;
    let known = control.consensus.read(move |view| view.template_version(&template, version)).await?;
    if known.is_some_and(|known| known.image() != new.image && !control.observed().has_image(known.image())) {
        let why = "no live node has this version's image, and this node converts its file to other bytes; start a node \
                   that has the image, or add the file to another template";
        return Err(ControlError::Field { field: "version", why: why.to_owned() });
    }
    Ok(())
}

/// The record for an image as a version of `template`.
pub async fn describe(
    control: &Control,
    template: TemplateName,
    new: NewImage,
) -> Result<TemplateVersion, ControlError> {
    check_conversion(control, template.clone(), &new.image).await?;
    let system = system_of(control, template.clone(), &new).await?;
    let NewImage { image, source, only_for, .. } = new;
    Ok(TemplateVersion {
        template,
        version: image.version,
        sha256: image.sha256,
        size: image.size,
        virtual_size: image.virtual_size,
        format: image.format,
        source,
        origin: control.node,
        // The state machine replaces this with the log's time, so that all nodes agree on which version is the newest.
        added_at: control.clock.now(),
        sha512: Some(image.sha512),
        system,
        converted: (image.image != image.version).then_some(image.image),
        reserved_until: None,
        only_for,
    })
}

/// Records an image as the newest version of `template`.
pub async fn record(
    control: &Control,
    author: &Author,
    template: TemplateName,
    new: NewImage,
) -> Result<Done<wire::TemplateVersion>, ControlError> {
    let change = VersionChange {
        template: template.clone(),
        version: new.image.version,
        system: new.system.clone(),
        newest: true,
        shared: false,
    };
    let image = new.image.image;
    let mut warning = upstream_warning(control, template.clone()).await?;
    let command = Command::AddTemplateVersion(Box::new(describe(control, template, new).await?));
    let done = match author.propose(&control.consensus, command).await {
        Ok(committed) => {
            control.images.recorded(image).await;
            propose::expect(committed, version_of)?
        }
        Err(exists @ ControlError::Rejected { reject: Reject::VersionExists { .. }, .. }) => {
            warning = None;
            added_again(control, author, change, image).await?.ok_or(exists)?
        }
        // The record may still appear, and then needs its image.
        Err(unknown @ ControlError::Propose(ProposeError::Unknown)) => return Err(unknown),
        Err(error) => {
            control.images.release(image).await;
            return Err(error);
        }
    };
    let mut shown = show(control, &done.value).await?;
    shown.warnings.extend(warning);
    Ok(done.map(|_| shown))
}

/// The warning for a new version that ends the refreshes of its template.
pub(crate) async fn upstream_warning(
    control: &Control,
    template: TemplateName,
) -> Result<Option<String>, ControlError> {
    let follows = control.consensus.read(move |view| view.template_settings(&template)).await?.follows;
    Ok(follows.map(|follows| {
        format!("the template is no longer refreshed from {}, and keeps all versions", follows.upstream)
    }))
}

/// Makes a version that the template has the newest one again, unless its image only replaces one that this node's VMs
/// had lost. `None` if nothing has changed.
async fn added_again(
    control: &Control,
    author: &Author,
    change: VersionChange,
    image: Blake3,
) -> Result<Option<Done<TemplateVersion>>, ControlError> {
    let template = change.template.clone();
    let me = control.node;
    let (versions, vms) =
        control.consensus.read(move |view| Ok((view.template_versions(&template)?, view.vms_on(me)?))).await?;
    let Some((place, known)) = versions.into_iter().enumerate().find(|(_, known)| known.version == change.version)
    else {
        return Ok(None);
    };
    let is_restored = control.images.recorded(image).await && known.image() == image;
    let is_repair = is_restored && vms.iter().any(|vm| vm.spec.image.version == known.version);
    if place > 0 && !is_repair {
        let committed = author.propose(&control.consensus, Command::ChangeTemplateVersion(change)).await?;
        return propose::expect(committed, version_of).map(Some);
    }
    Ok(is_restored.then(|| Done::unchanged(&control.consensus, known)))
}

/// The version for the answer, once a second node has the image or none can copy it.
pub async fn show(control: &Control, version: &TemplateVersion) -> Result<wire::TemplateVersion, ControlError> {
    let copies = control.images.wait_for_copy(version).await;
    // The observations may not contain the new copies yet.
    let mut observed = Observed::clone(&control.observed());
    for node in copies.nodes {
        Arc::make_mut(observed.nodes.entry(node).or_default()).images.insert(version.image());
    }
    let mut shown = view::template_version(&control.consensus, &observed, version).await?;
    let holder = shown.nodes.first().map_or_else(|| "no node".to_owned(), |node| format!("only {node}"));
    shown.warnings.extend(copies.missing.map(|why| format!("{holder} has the image so far: {why}")));
    Ok(shown)
}
