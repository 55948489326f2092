//! Deletes a template, or one of its versions. The nodes delete the images when they apply the command.

use super::template_change::find;
use crate::{app::App, problem::Failure, request::conditional::IfRevision};
use waifud_api::template::{TemplateSelector, VersionPrefix};
use waifud_control::{
    error::ControlError,
    propose::{Author, Done},
};
use waifud_model::{command::Command, digest::Blake3, name::TemplateName};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    template: TemplateName,
    version: Option<VersionPrefix>,
    expect: IfRevision,
) -> Result<Done<()>, Failure> {
    let selector = TemplateSelector { name: template.clone(), version };
    let committed = match meant(app, selector, expect).await {
        Ok(version) => author.propose(&app.consensus, Command::DeleteTemplate { template, version }).await?,
        Err(failure) => author.replay_or(&app.consensus, failure).await?,
    };
    Ok(Done { index: committed.index, replayed: committed.replayed, value: () })
}

pub(crate) async fn preview(
    app: &App,
    template: TemplateName,
    version: Option<VersionPrefix>,
    expect: IfRevision,
) -> Result<(), Failure> {
    let selector = TemplateSelector { name: template.clone(), version };
    let version = meant(app, selector, expect).await?;
    Ok(app
        .consensus
        .read(move |view| view.try_delete_template(&template, version))
        .await?
        .map_err(ControlError::rejected)?)
}

/// Finds the selected version, or `None` for all versions.
async fn meant(app: &App, selector: TemplateSelector, expect: IfRevision) -> Result<Option<Blake3>, Failure> {
    let is_one = selector.version.is_some();
    Ok(is_one.then_some(find(app, selector, expect).await?))
}
