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
use std::{iter, time::Duration};
use waifud_model::{
    command::Reply,
    digest::Blake3,
    event::{EventKind, Subject},
    name::TemplateName,
    template::{GuestSystem, Source, TemplateSettings, TemplateVersion, VersionChange},
    token::Role,
    vm::{ImageRef, Vm},
};

/// How long the versions of a deleted VM do not count as unused. Nodes keep its disks for a day by default, but only
/// count the time in which they run.
const RESERVED_FOR: Duration = Duration::from_hours(7 * 24);

pub(super) fn add(work: &mut Work<'_>, version: &TemplateVersion) -> Result<Reply, Stop> {
    work.caller.at_least_or_owner(Role::Operator, version.origin)?;
    let is_first = work.view.newest_version(&version.template)?.is_none();
    let reply = insert(work, version)?;
    // Otherwise the next refresh would replace the version that the operator has chosen.
    let mut settings = work.view.template_settings(&version.template)?.following(None);
    if is_first && version.source == Source::Built {
        settings.keep = TemplateSettings::KEEP_REFRESHED;
    }
    store_settings(work, &settings)?;
    Ok(reply)
}

pub(super) fn insert(work: &mut Work<'_>, version: &TemplateVersion) -> Result<Reply, Stop> {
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
    update(work, change)
}

pub(super) fn update(work: &mut Work<'_>, change: &VersionChange) -> Result<Reply, Stop> {
    let (old, newest) = rules::templates::may_change(work.view, change)?;
    let only_for = if change.shared { None } else { old.only_for.clone() };
    let version = TemplateVersion { system: change.system.clone().or(old.system.clone()), only_for, ..old.clone() };
    rows::template::update(work.db, &version, change.newest.then_some(work.index))?;
    let changes = if change.newest && newest != version.version {
        Changes::none().diff("version", &newest, &version.version)
    } else {
        Changes::none().set("of_version", version.version)
    };
    let changes = if old.only_for == version.only_for { changes } else { changes.set("shared", true) };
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
    for before in rules::templates::installed_from(work.view, template, version)? {
        let mut after = before.clone();
        after.spec.image = ImageRef::none();
        after.spec.hardware.installed = true;
        super::changes::write(work, rules::vms::Edit { before, after }, Changes::none().unset("image", template))?;
    }
    let changes = delete_versions(work, &deleted)?;
    if kept.is_empty() {
        rows::named::delete(work.db, &work.view.template_settings(template)?)?;
        if let Some(claim) = work.view.claim(template)? {
            rows::named::delete(work.db, &claim)?;
        }
    }
    let kind = if kept.is_empty() { EventKind::Deleted } else { EventKind::Changed };
    work.events.add(Subject::Template(template.clone()), kind, changes)?;
    Ok(Reply::Done)
}

/// Nodes delete only the images that the returned changes name.
fn delete_versions(work: &Work<'_>, versions: &[TemplateVersion]) -> Result<Changes, Stop> {
    let mut changes = Changes::none();
    for found in versions {
        rows::template::delete(work.db, &found.template, found.version)?;
        changes = changes.unset("version", found.version);
        if let Some(image) = found.converted {
            changes = changes.unset("image", image);
        }
    }
    Ok(changes)
}

/// Stores the settings of a template if they have changed, and deletes the versions that they do not keep.
pub(super) fn store_settings(work: &mut Work<'_>, new: &TemplateSettings) -> Result<(), Stop> {
    let subject = || Subject::Template(new.template.clone());
    let old = work.view.template_settings(&new.template)?;
    if old != *new {
        rows::named::put(work.db, new)?;
    }
    if shown(&old) != shown(new) {
        let fields = shown(&old).into_iter().zip(shown(new));
        let changes = fields.fold(Changes::none(), |changes, ((field, old), (_, new))| changes.diff(field, &old, &new));
        work.events.add(subject(), EventKind::Changed, changes)?;
    }
    let expired = work.view.expired_versions(&new.template, work.now)?;
    if !expired.is_empty() {
        let changes = delete_versions(work, &expired)?;
        work.events.add(subject(), EventKind::Changed, changes)?;
    }
    Ok(())
}

/// The settings as events show them.
fn shown(settings: &TemplateSettings) -> [(&'static str, String); 3] {
    [
        (
            "upstream",
            settings.follows.as_ref().map_or_else(|| "none".to_owned(), |follows| follows.upstream.to_string()),
        ),
        ("keep", settings.keep.map_or_else(|| "all".to_owned(), |keep| keep.to_string())),
        ("auto_refresh", settings.auto_refresh.to_string()),
    ]
}

/// Keeps the versions of a deleted VM from expiring while the deletion can be undone.
pub(super) fn reserve_for(work: &Work<'_>, vm: &Vm) -> Result<(), Stop> {
    if vm.delete_now {
        return Ok(());
    }
    for image in iter::once(&vm.spec.image).chain(vm.spec.hardware.cds()) {
        if let Some(version) = work.view.template_version(&image.template, image.version)? {
            let reserved_until = Some(work.now.plus(RESERVED_FOR));
            rows::template::update(work.db, &TemplateVersion { reserved_until, ..version }, None)?;
        }
    }
    Ok(())
}

/// A URL without its secrets: user and password before the host, and the signature after the question mark.
fn public_part(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.find('/').map_or((rest, ""), |slash| rest.split_at(slash));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}{path}")
}
