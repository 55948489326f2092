//! Rules for adding, changing and deleting template versions.

use super::{super::view::View, RuleError, SECTOR, bad};
use waifud_model::{
    digest::Blake3,
    name::TemplateName,
    reject::Reject,
    size::ByteSize,
    template::{ImageFormat, Source, TemplateVersion, VersionChange},
    vm::{ImageRef, Vm},
};

/// The longest URL that browsers and proxies accept.
const URL_MAX: usize = 4096;

/// Whether a template version may be added. Returns the template's newest version so far; none for a new template.
pub(in crate::state) fn may_add(
    view: View<'_>,
    version: &TemplateVersion,
) -> Result<Option<TemplateVersion>, RuleError> {
    check_values(version)?;
    if view.node(version.origin)?.is_none() {
        return Err(Reject::NoSuchNode(version.origin).into());
    }
    if view.template_version(&version.template, version.version)?.is_some() {
        return Err(Reject::VersionExists { template: version.template.clone(), version: version.version }.into());
    }
    let newest = view.newest_version(&version.template)?;
    let is_iso = |version: &TemplateVersion| version.format == ImageFormat::Iso;
    if newest.as_ref().is_some_and(|newest| is_iso(newest) != is_iso(version)) {
        let (is, has) = if is_iso(version) { ("an ISO", "disk images") } else { ("a disk image", "ISOs") };
        bad::<()>("template", format!("this is {is}, and {} has {has}; add it under another name", version.template))?;
    }
    Ok(newest)
}

fn check_values(version: &TemplateVersion) -> Result<(), Reject> {
    if version.size == ByteSize::ZERO {
        return bad("size", "the image is empty");
    }
    if version.virtual_size == ByteSize::ZERO || !version.virtual_size.as_bytes().is_multiple_of(SECTOR) {
        return bad("virtual_size", format!("a multiple of {SECTOR} bytes is needed"));
    }
    if let Source::Url(url) = &version.source { check_url("source", url) } else { Ok(()) }
}

pub(super) fn check_url(field: &str, url: &str) -> Result<(), Reject> {
    if url.len() > URL_MAX || url.chars().any(char::is_control) {
        return bad(field, format!("an URL has at most {URL_MAX} bytes and no control characters"));
    }
    Ok(())
}

/// Whether a template version may be changed. Returns it, and the template's newest version so far.
pub(in crate::state) fn may_change(
    view: View<'_>,
    change: &VersionChange,
) -> Result<(TemplateVersion, Blake3), RuleError> {
    let VersionChange { template, version, .. } = change;
    let newest = view.newest_version(template)?.ok_or_else(|| Reject::NoSuchTemplate(template.clone()))?;
    let missing = || Reject::NoSuchVersion { template: template.clone(), version: *version };
    Ok((view.template_version(template, *version)?.ok_or_else(missing)?, newest.version))
}

/// The versions of a template that a command deletes, and those that it keeps.
#[derive(Debug)]
pub(in crate::state) struct Deletion {
    pub(in crate::state) deleted: Vec<TemplateVersion>,
    pub(in crate::state) kept: Vec<TemplateVersion>,
}

pub(in crate::state) fn may_delete(
    view: View<'_>,
    template: &TemplateName,
    version: Option<Blake3>,
) -> Result<Deletion, RuleError> {
    let versions = view.template_versions(template)?;
    if versions.is_empty() {
        return Err(Reject::NoSuchTemplate(template.clone()).into());
    }
    let (deleted, kept): (Vec<_>, Vec<_>) =
        versions.into_iter().partition(|found| version.is_none_or(|version| found.version == version));
    if let Some(version) = version.filter(|_| deleted.is_empty()) {
        return Err(Reject::NoSuchVersion { template: template.clone(), version }.into());
    }
    is_unused(view, template, version)?;
    Ok(Deletion { deleted, kept })
}

/// Refuses to delete a template, or one version of it, that VMs use.
pub(in crate::state) fn is_unused(
    view: View<'_>,
    template: &TemplateName,
    version: Option<Blake3>,
) -> Result<(), RuleError> {
    let installed = u32::try_from(installed_from(view, template, version)?.len()).unwrap_or(u32::MAX);
    match view.vms_from(template, version)?.saturating_sub(installed) {
        0 => Ok(()),
        count => Err(Reject::TemplateInUse { template: template.clone(), count }.into()),
    }
}

/// The VMs that were installed from a template's CD and no longer have it in their drive. Their disks do not depend on it,
/// so they do not prevent its deletion.
pub(in crate::state) fn installed_from(
    view: View<'_>,
    template: &TemplateName,
    version: Option<Blake3>,
) -> Result<Vec<Vm>, RuleError> {
    let mut cds = view.template_versions(template)?;
    cds.retain(|cd| cd.format == ImageFormat::Iso && version.is_none_or(|version| cd.version == version));
    if cds.is_empty() {
        return Ok(Vec::new());
    }
    let is_one = |image: &ImageRef| image.template == *template && cds.iter().any(|cd| cd.version == image.version);
    Ok(view.vms()?.into_iter().filter(|vm| is_one(&vm.spec.image) && !vm.spec.hardware.cds().any(is_one)).collect())
}
