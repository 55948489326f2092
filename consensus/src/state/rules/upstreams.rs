//! Rules for downloads, the settings of templates, and the catalog.

use super::{super::view::View, RuleError, bad, templates::check_url};
use waifud_model::{
    ids::TaskId,
    name::TemplateName,
    reject::Reject,
    template::{CatalogEntry, Claim, DownloadJob, Location, Publication, TemplateSettings},
};

/// The longest title of a catalog entry, in characters. It is a cell of a table.
const TITLE_MAX: usize = 200;

pub(in crate::state) fn may_claim(view: View<'_>, claim: &Claim, replaces: Option<TaskId>) -> Result<(), RuleError> {
    check_job(view, &claim.job)?;
    let present = view.claim(&claim.job.template)?.map(|present| present.id);
    if present == replaces { Ok(()) } else { Err(Reject::ClaimChanged.into()) }
}

/// The claim with this id, which must not have ended.
pub(in crate::state) fn find_claim(view: View<'_>, id: TaskId) -> Result<Claim, RuleError> {
    Ok(view.claims()?.into_iter().find(|claim| claim.id == id).ok_or(Reject::ClaimChanged)?)
}

/// Whether the result of a download may be recorded. Returns the claim that ends.
pub(in crate::state) fn may_publish(view: View<'_>, publication: &Publication) -> Result<Option<Claim>, RuleError> {
    let Publication { job, claim, .. } = publication;
    check_job(view, job)?;
    claim.map(|id| find_claim(view, id)).transpose()
}

/// The settings of a template, which must exist.
pub(in crate::state) fn find_settings(view: View<'_>, template: &TemplateName) -> Result<TemplateSettings, RuleError> {
    view.newest_version(template)?.ok_or_else(|| Reject::NoSuchTemplate(template.clone()))?;
    Ok(view.template_settings(template)?)
}

pub(in crate::state) fn may_set_entry(entry: &CatalogEntry) -> Result<(), Reject> {
    if entry.title.chars().count() > TITLE_MAX || entry.title.chars().any(char::is_control) {
        return bad("title", format!("it has at most {TITLE_MAX} characters and no control characters"));
    }
    check_location(&entry.location)
}

/// The cluster's entries with this name, of which there must be at least one.
pub(in crate::state) fn find_entries(view: View<'_>, name: &TemplateName) -> Result<Vec<CatalogEntry>, RuleError> {
    let entries: Vec<_> = view.catalog()?.into_iter().filter(|entry| entry.name == *name).collect();
    if entries.is_empty() { Err(Reject::NoSuchEntry(name.clone()).into()) } else { Ok(entries) }
}

fn check_job(view: View<'_>, job: &DownloadJob) -> Result<(), RuleError> {
    check_url("source", &job.file.url)?;
    let Some(upstream) = &job.upstream else { return Ok(()) };
    let follows = view.template_settings(&job.template)?.follows;
    if job.is_refresh && !follows.is_some_and(|follows| follows.upstream.is_same_source(upstream)) {
        return Err(Reject::NoUpstream(job.template.clone()).into());
    }
    Ok(check_location(&upstream.location)?)
}

fn check_location(location: &Location) -> Result<(), Reject> {
    check_url("url", &location.url)?;
    check_url("sums", location.sums.as_deref().unwrap_or_default())
}
