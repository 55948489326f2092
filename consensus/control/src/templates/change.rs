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
    let (shown, _) = view::template(&control.consensus, &control.observed(), template).await?;
    Ok(done.map(|()| shown))
}

pub async fn set_entry(
    control: &Control,
    author: &Author,
    name: TemplateName,
    request: CatalogEntrySet,
) -> Result<Done<wire::CatalogEntry>, ControlError> {
    let system = request.system().or(GuestSystem::of_names(name.as_str(), &request.url));
    let arch = system.arch.unwrap_or(catalog::own_arch(control).await?);
    let location = Location { url: request.url, sums: request.sums, sha256: request.sha256 };
    location::check_entry(&location).map_err(|why| ControlError::Field { field: "url", why: why.to_owned() })?;
    let system = GuestSystem { arch: Some(arch), ..system };
    let entry =
        CatalogEntry { name, arch, title: request.title.unwrap_or_default(), location, system, least_disk: None };
    let done = run(control, author, TemplateCommand::SetCatalogEntry(Box::new(entry.clone()))).await?;
    let nodes = control.consensus.read(|view| view.hosts()).await?;
    Ok(done.map(|()| catalog::show(entry, catalog::CLUSTER, &nodes)))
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
