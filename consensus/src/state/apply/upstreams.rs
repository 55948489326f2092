//! Commands for downloads, the settings of templates, and the catalog.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::upstreams as rules,
        stop::Stop,
    },
    Work, templates,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    template::{Claim, Followed, Publication, TemplateCommand, TemplateSettings, TemplateVersion, VersionChange},
    token::Role,
};

pub(super) fn apply(work: &mut Work<'_>, command: &TemplateCommand) -> Result<Reply, Stop> {
    match command {
        TemplateCommand::Claim { claim, replaces } => {
            work.caller.owner(claim.node)?;
            rules::may_claim(work.view, claim, *replaces)?;
            named::put(work.db, &Claim { since: work.now, ..Claim::clone(claim) })?;
        }
        TemplateCommand::Release(id) => {
            let by_node = work.caller.operator_or_node()?;
            let claim = rules::find_claim(work.view, *id)?;
            named::delete(work.db, &claim)?;
            if by_node.is_none() {
                let changes = Changes::none().unset("download", claim.job.template).unset("task", id);
                work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
            }
        }
        TemplateCommand::Publish(publication) => return publish(work, publication),
        TemplateCommand::Configure { template, keep, auto_refresh } => {
            work.caller.at_least(Role::Operator)?;
            let old = rules::find_settings(work.view, template)?;
            templates::store_settings(work, &TemplateSettings { keep: *keep, auto_refresh: *auto_refresh, ..old })?;
        }
        TemplateCommand::Expire(template) => {
            work.caller.node()?;
            let settings = rules::find_settings(work.view, template)?;
            templates::store_settings(work, &settings)?;
        }
        TemplateCommand::SetCatalogEntry(entry) => {
            work.caller.at_least(Role::Operator)?;
            rules::may_set_entry(entry)?;
            named::put(work.db, &**entry)?;
            let changes = Changes::none().set("catalog", &entry.name).set("arch", entry.arch);
            work.events.add(Subject::Cluster, EventKind::Changed, changes.set("url", &entry.location.url))?;
        }
        TemplateCommand::DeleteCatalogEntry(name) => {
            work.caller.at_least(Role::Operator)?;
            for entry in rules::find_entries(work.view, name)? {
                named::delete(work.db, &entry)?;
            }
            work.events.add(Subject::Cluster, EventKind::Changed, Changes::none().unset("catalog", name))?;
        }
    }
    Ok(Reply::Done)
}

fn publish(work: &mut Work<'_>, publication: &Publication) -> Result<Reply, Stop> {
    let Publication { job, version, keep, .. } = publication;
    work.caller.at_least_or_owner(Role::Operator, version.origin)?;
    if let Some(claim) = rules::may_publish(work.view, publication)? {
        named::delete(work.db, &claim)?;
    }
    let template = version.template.clone();
    let mut settings = work.view.template_settings(&template)?;
    if work.view.newest_version(&template)?.is_none() {
        settings.keep = *keep;
    }
    let reply = match work.view.template_version(&template, version.version)? {
        Some(known) => {
            // A stored version may lack its SHA-512.
            rows::template::update(work.db, &TemplateVersion { sha512: version.sha512, ..known }, None)?;
            templates::update(
                work,
                &VersionChange {
                    template,
                    version: version.version,
                    system: job.system.clone(),
                    newest: true,
                    shared: false,
                },
            )?
        }
        None => templates::insert(work, version)?,
    };
    let follows = job.upstream.clone().map(|upstream| Followed {
        upstream,
        sha256: version.sha256,
        sha512: version.sha512,
        url: job.file.url.clone(),
        validator: job.file.validator.clone(),
    });
    templates::store_settings(work, &settings.following(follows))?;
    Ok(reply)
}
