//! Changes the settings of templates and the cluster's catalog, and cancels downloads.

use crate::{
    app::App,
    catalog::{self, location},
    ops::{Author, Done, propose},
    problem::{Failure, Missing},
    view,
};
use waifud_api::{
    catalog::{self as wire, CatalogEntrySet},
    template::{Template, TemplateSettings},
};
use waifud_model::{
    command::Command,
    ids::TaskId,
    name::TemplateName,
    reject::Reject,
    template::{CatalogEntry, GuestSystem, Location, TemplateCommand},
};

pub(crate) async fn configure(
    app: &App,
    author: &Author,
    template: TemplateName,
    settings: TemplateSettings,
) -> Result<Done<Template>, Failure> {
    let command = TemplateCommand::Configure {
        template: template.clone(),
        keep: settings.keep,
        auto_refresh: !settings.manual_refresh,
    };
    let done = run(app, author, command).await?;
    let (shown, _) = view::template(&app.consensus, &app.observed(), template).await?;
    Ok(done.map(|()| shown))
}

pub(crate) async fn set_entry(
    app: &App,
    author: &Author,
    name: TemplateName,
    request: CatalogEntrySet,
) -> Result<Done<wire::CatalogEntry>, Failure> {
    let system = request.system().or(GuestSystem::of_names(name.as_str(), &request.url));
    let arch = system.arch.unwrap_or(catalog::own_arch(app).await?);
    let location = Location { url: request.url, sums: request.sums, sha256: request.sha256 };
    location::check_entry(&location).map_err(|why| Failure::Field { field: "url", why: why.to_owned() })?;
    let system = GuestSystem { arch: Some(arch), ..system };
    let entry =
        CatalogEntry { name, arch, title: request.title.unwrap_or_default(), location, system, least_disk: None };
    let done = run(app, author, TemplateCommand::SetCatalogEntry(Box::new(entry.clone()))).await?;
    let nodes = app.consensus.read(|view| view.hosts()).await?;
    Ok(done.map(|()| catalog::show(entry, catalog::CLUSTER, &nodes)))
}

pub(crate) async fn delete_entry(app: &App, author: &Author, name: TemplateName) -> Result<Done<()>, Failure> {
    run(app, author, TemplateCommand::DeleteCatalogEntry(name)).await
}

/// Ends the claim of a download. Its node stops when it sees that, and need not answer now.
pub(crate) async fn cancel(app: &App, author: &Author, id: TaskId) -> Result<Done<()>, Failure> {
    match run(app, author, TemplateCommand::Release(id)).await {
        Err(Failure::Rejected { reject: Reject::ClaimChanged, .. }) => Err(Failure::Missing(Missing::Task(id))),
        result => result,
    }
}

async fn run(app: &App, author: &Author, command: TemplateCommand) -> Result<Done<()>, Failure> {
    propose::expect(author.propose(&app.consensus, Command::Template(command)).await?, |_| Some(()))
}
