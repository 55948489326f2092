//! Commands that add, change and delete template versions. A template exists as long as it has a version.

use super::{
    super::{
        events::Changes,
        rows,
        rules::{self, templates::Deletion},
        stop::Stop,
    },
    Work,
};
use waifud_model::{
    command::Reply,
    digest::Blake3,
    event::{EventKind, Subject},
    name::TemplateName,
    template::{GuestSystem, Source, TemplateVersion, VersionChange},
    token::Role,
};

pub(super) fn add(work: &mut Work<'_>, version: &TemplateVersion) -> Result<Reply, Stop> {
    work.caller.at_least_or_owner(Role::Operator, version.origin)?;
    let newest = rules::templates::may_add(work.view, version)?;
    let version = TemplateVersion { added_at: work.now, ..version.clone() };
    rows::template::insert(work.db, &version, work.index)?;
    let (kind, changes) = match newest {
        None => (EventKind::Created, Changes::none().set("version", version.version)),
        Some(newest) => (EventKind::Changed, Changes::none().diff("version", &newest.version, &version.version)),
    };
    let mut changes = changes
        .set("sha256", version.sha256)
        .set("size", version.size)
        .set("virtual_size", version.virtual_size)
        .set("origin", version.origin);
    if let Source::Url(url) = &version.source {
        changes = changes.set("source", public_part(url));
    }
    let changes = with_system(changes, &GuestSystem::default(), &version.system);
    work.events.add(Subject::Template(version.template.clone()), kind, changes)?;
    Ok(Reply::Template(Box::new(version)))
}

pub(super) fn change(work: &mut Work<'_>, change: &VersionChange) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let (old, newest) = rules::templates::may_change(work.view, change)?;
    let version = TemplateVersion { system: change.system.clone().or(old.system.clone()), ..old.clone() };
    rows::template::update(work.db, &version, change.newest.then_some(work.index))?;
    let changes = if change.newest && newest != version.version {
        Changes::none().diff("version", &newest, &version.version)
    } else {
        Changes::none().set("of_version", version.version)
    };
    let changes = with_system(changes, &old.system, &version.system);
    work.events.add(Subject::Template(version.template.clone()), EventKind::Changed, changes)?;
    Ok(Reply::Template(Box::new(version)))
}

/// Adds the values that are new or have changed.
fn with_system(changes: Changes, old: &GuestSystem, new: &GuestSystem) -> Changes {
    old.fields().into_iter().zip(new.fields()).fold(changes, |changes, ((field, old), (_, new))| match (old, new) {
        (Some(old), Some(new)) => changes.diff(field, &old, &new),
        (None, Some(new)) => changes.set(field, new),
        (_, None) => changes,
    })
}

pub(super) fn delete(work: &mut Work<'_>, template: &TemplateName, version: Option<Blake3>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let Deletion { deleted, kept } = rules::templates::may_delete(work.view, template, version)?;
    let mut changes = Changes::none();
    for found in &deleted {
        rows::template::delete(work.db, template, found.version)?;
        changes = changes.unset("version", found.version);
    }
    let kind = if kept.is_empty() { EventKind::Deleted } else { EventKind::Changed };
    work.events.add(Subject::Template(template.clone()), kind, changes)?;
    Ok(Reply::Done)
}

/// A URL without its secrets: user and password before the host, and the signature after the question mark.
fn public_part(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.find('/').map_or((rest, ""), |slash| rest.split_at(slash));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}{path}")
}
