//! Changes what is recorded about a template version, or makes it the newest one.

use crate::{app::App, problem::Failure, request::conditional::IfRevision, view};
use waifud_api::{
    template as wire,
    template::{TemplateSelector, VersionUpdate},
};
use waifud_control::propose::{self, Author, Done, version_of};
use waifud_model::{command::Command, digest::Blake3, name::TemplateName, template::VersionChange};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    template: TemplateName,
    update: VersionUpdate,
    expect: IfRevision,
) -> Result<Done<wire::TemplateVersion>, Failure> {
    let selector = TemplateSelector { name: template.clone(), version: update.version.clone() };
    let committed = match find(app, selector, expect).await {
        Ok(version) => {
            let change = VersionChange {
                template,
                version,
                system: update.system(),
                newest: update.newest,
                shared: update.shared,
            };
            author.propose(&app.consensus, Command::ChangeTemplateVersion(change)).await?
        }
        Err(failure) => author.replay_or(&app.consensus, failure).await?,
    };
    let done = propose::expect(committed, version_of)?;
    let shown = view::template_version(&app.consensus, &app.observed(), &done.value).await?;
    Ok(done.map(|_| shown))
}

/// Finds the selected version. Checks that the template has not changed since the client read it.
pub(super) async fn find(app: &App, selector: TemplateSelector, expect: IfRevision) -> Result<Blake3, Failure> {
    expect.settle(&app.consensus).await?;
    let read = app.consensus.read(move |view| {
        // Only tokens without a scope change templates.
        let found = view::resolve_template(view, &Default::default(), &selector)?;
        Ok((found, view.template_versions(&selector.name)?))
    });
    let (found, versions) = read.await?;
    let found = found?;
    expect.check(&view::template_revision(&versions)?)?;
    Ok(found.version)
}
