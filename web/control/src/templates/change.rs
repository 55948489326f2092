//! Changes the settings of templates and the cluster's catalog, and cancels downloads.

use super::catalog::{self, location};
use crate::{
    Control,
    error::{ControlError, Missing},
    propose::{self, Author, Done},
    view,
};
use waifud_api::{
    catalog as wire,
    catalog::CatalogEntrySet,
    template::{Template, TemplateSettings},
};
use waifud_model::{
    command::Command,
    ids::TaskId,
    name::TemplateName,
    node::Arch,
    reject::Reject,
    template::{CatalogEntry, GuestSystem, Location, TemplateCommand},
};

pub async fn configure(
    control: &Control,
    author: &Author,
    template: TemplateName,
    settings: TemplateSettings,
) -> Result<Done<Template>, ControlError> {
    let command = TemplateCommand::Configure {
        template: template.clone(),
        keep: settings.keep,
        auto_refresh: !settings.manual_refresh,
    };
    let done = run(control, author, command).await?;
    let (shown, _) = view::template(&control.consensus, &control.observed(), author.scope.clone(), template).await?;
    Ok(done.map(|()| shown))
}

/// What a request leaves out stays as the cluster's own entry has it. Also returns a warning that names a URL which it replaces.
pub async fn set_entry(
    control: &Control,
    author: &Author,
    name: TemplateName,
    request: CatalogEntrySet,
) -> Result<(Done<wire::CatalogEntry>, Option<String>), ControlError> {
    let (named, guessed) = (request.system(), GuestSystem::of_names(name.as_str(), &request.url));
    let arch = named.arch.or(guessed.arch).unwrap_or(catalog::own_arch(control).await?);
    // Another node may have added it a moment ago.
    control.consensus.linearize(crate::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let all = control.consensus.read(|view| view.catalog()).await?;
    let old = all.into_iter().find(|old| old.name == name && old.arch == arch);
    let replaced = old.as_ref().map(|old| &old.location.url).filter(|url| **url != request.url);
    let warning = replaced.map(|url| format!("{name} was in the catalog already, and no longer stands for {url}"));
    let mut location = Location { url: request.url, sums: request.sums, sha256: request.sha256 };
    let (mut title, mut system) = (request.title, named);
    if let Some(old) = old {
        if location.sums.is_none() && location.sha256.is_none() {
            location = Location { url: location.url, ..old.location };
        }
        title = title.or(Some(old.title));
        system = system.or(old.system);
    }
    let entry = entry(name, arch, title, location, system)?;
    let done = run(control, author, TemplateCommand::SetCatalogEntry(Box::new(entry.clone()))).await?;
    let nodes = control.consensus.read(|view| view.hosts()).await?;
    Ok((done.map(|()| catalog::show(entry, catalog::CLUSTER, &nodes)), warning))
}

/// A checked entry for the cluster's own catalog. What `system` leaves open is guessed from the names.
pub fn entry(
    name: TemplateName,
    arch: Arch,
    title: Option<String>,
    location: Location,
    system: GuestSystem,
) -> Result<CatalogEntry, ControlError> {
    location::check_entry(&location).map_err(|why| ControlError::Field { field: "url", why: why.to_owned() })?;
    let system = GuestSystem { arch: Some(arch), ..system.or(GuestSystem::of_names(name.as_str(), &location.url)) };
    Ok(CatalogEntry { name, arch, title: title.unwrap_or_default(), location, system, least_disk: None })
}

pub async fn delete_entry(control: &Control, author: &Author, name: TemplateName) -> Result<Done<()>, ControlError> {
    run(control, author, TemplateCommand::DeleteCatalogEntry(name)).await
}

/// Ends the claim of a download. Its node stops when it sees that, and need not answer now.
pub async fn cancel(control: &Control, author: &Author, id: TaskId) -> Result<Done<()>, ControlError> {
    match run(control, author, TemplateCommand::Release(id)).await {
        Err(ControlError::Rejected { reject: Reject::ClaimChanged, .. }) => {
            Err(ControlError::Missing(Missing::Task(id)))
        }
        result => result,
    }
}

async fn run(control: &Control, author: &Author, command: TemplateCommand) -> Result<Done<()>, ControlError> {
    propose::expect(author.propose(&control.consensus, Command::Template(command)).await?, |_| Some(()))
}
