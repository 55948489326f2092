//! `template refresh`: adds a version to each template whose published image has changed.

use crate::{context::Context, exit::Failure, image};
use waifud_api::{exit::Exit, template::Refreshed};
use waifud_model::name::TemplateName;

pub(super) async fn run(context: &Context, mut names: Vec<TemplateName>) -> Result<(), Failure> {
    context.out.check::<Refreshed>()?;
    if names.is_empty() {
        let all = context.value(context.client.templates().await?);
        names.extend(all.into_iter().filter(|template| template.upstream.is_some()).map(|template| template.name));
    }
    if names.is_empty() {
        context.hint("no template came from the catalog, or from a URL without a fixed checksum");
    }
    let mut refreshed = Vec::new();
    let mut failed = Vec::new();
    for name in &names {
        match refresh_one(context, name).await {
            Ok(result) => refreshed.push(result),
            // One server that fails does not keep the other templates old.
            Err(failure) if names.len() > 1 && failure.exit() == Exit::Failed => {
                failed.push(format!("{name}: {failure}"))
            }
            Err(failure) => return Err(failure),
        }
    }
    if context.out.is_for_programs() {
        context.out.list(&refreshed)?;
    }
    if failed.is_empty() {
        return Ok(());
    }
    let exit = if refreshed.is_empty() { Exit::Failed } else { Exit::Partly };
    Err(Failure::ended(
        exit,
        format!("could not refresh {}", failed.join("; ")),
        "waifuctl template list -o wide shows the sources",
    ))
}

async fn refresh_one(context: &Context, name: &TemplateName) -> Result<Refreshed, Failure> {
    let (answer, phase) = image::download(context, name, context.client.refresh_template(name)).await?;
    let refreshed = context.value(answer);
    if refreshed.changed {
        image::report(context, phase, &refreshed.newest);
    } else {
        phase.done(&format!("template {name}"), "nothing new");
    }
    Ok(refreshed)
}
