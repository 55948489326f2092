//! The settings of a template as a whole, and the deletion of its unused versions.

use crate::{
    commands::change_args::yes_or_no, confirm, context::Context, exit::Failure, time, views::template::VersionRow, wait,
};
use std::num::NonZeroU32;
use waifud_api::template::{Template, TemplateSelector, TemplateSettings, TemplateVersion};
use waifud_model::{name::TemplateName, size::ByteSize};

/// The options of `template set` for a template as a whole.
#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct Settings {
    /// Delete unused versions that are older than the newest N, now and later
    #[arg(long, value_name = "N|all", value_parser = keep)]
    keep: Option<Keep>,
    /// Whether to refresh the template once a day
    #[arg(long, value_name = "yes|no", value_parser = yes_or_no)]
    auto_refresh: Option<bool>,
}

/// A number of versions; none means all.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Keep(Option<NonZeroU32>);

fn keep(text: &str) -> Result<Keep, &'static str> {
    (text != "all").then(|| text.parse()).transpose().map(Keep).map_err(|_| "write a number from 1 on, or all")
}

pub(super) async fn configure(context: &Context, name: &TemplateName, change: Settings) -> Result<Template, Failure> {
    let old = context.value(context.client.template(name).await?);
    let keep = change.keep.map_or(old.keep, |keep| keep.0);
    let expired: Vec<_> = keep.into_iter().flat_map(|keep| unused(&old, keep.get() as usize)).collect();
    if keep != old.keep && !expired.is_empty() {
        agree(context, &expired).await?;
    }
    let settings =
        TemplateSettings { keep, manual_refresh: change.auto_refresh.map_or(old.manual_refresh, |auto| !auto) };
    let new = context.value(wait::accepted(context.client.configure_template(name, &settings)).await?);
    context.progress.done(&format!("{name} is changed"), "");
    Ok(new)
}

pub(super) async fn delete_unused(
    context: &Context,
    only: Option<&TemplateSelector>,
    dry_run: bool,
) -> Result<(), Failure> {
    let templates = match only {
        Some(TemplateSelector { version: Some(_), .. }) => {
            return Err(Failure::Usage("--unused takes a template without a version".to_owned()));
        }
        Some(only) => vec![context.value(context.client.template(&only.name).await?)],
        None => context.value(context.client.templates().await?),
    };
    for kept in templates
        .iter()
        .flat_map(|template| template.versions.iter().skip(1))
        .filter(|old| old.vms == 0 && is_reserved(old))
    {
        context.hint(&format!("{} stays, because a VM that was deleted in the last week used it", name(kept)));
    }
    let versions: Vec<_> = templates.iter().flat_map(|template| unused(template, 1)).collect();
    if dry_run {
        context.out.list(&versions.iter().map(|version| VersionRow((*version).clone())).collect::<Vec<_>>())?;
    }
    if versions.is_empty() {
        context.hint("there are no unused versions");
    } else if dry_run {
        context.hint(&format!("would delete {}", list(&versions)));
    } else {
        agree(context, &versions).await?;
        for version in versions {
            let selector = TemplateSelector { name: version.template.clone(), version: Some(version.version.into()) };
            context.value(wait::accepted(context.client.delete_template(&selector)).await?);
            context.progress.done(&format!("{} is deleted", name(version)), "");
        }
    }
    Ok(())
}

/// Mentions the space of unused versions that no rule will delete.
pub(super) fn remind(context: &Context, templates: &[Template]) {
    let unlimited = templates.iter().filter(|template| template.keep.is_none());
    let size: ByteSize = unlimited.flat_map(|template| unused(template, 1)).map(|version| version.size).sum();
    if size > ByteSize::ZERO {
        context.hint(&format!("Unused older versions take {size}. To delete them: waifuctl template delete --unused"));
    }
}

/// The unused versions after the newest `keep`.
fn unused(template: &Template, keep: usize) -> impl Iterator<Item = &TemplateVersion> {
    template.versions.iter().skip(keep).filter(|version| version.vms == 0 && !is_reserved(version))
}

fn is_reserved(version: &TemplateVersion) -> bool {
    version.reserved_until.is_some_and(|end| end.0 > time::now().0)
}

async fn agree(context: &Context, versions: &[&TemplateVersion]) -> Result<(), Failure> {
    confirm::agree(context, &format!("Delete {}? This cannot be undone.", list(versions))).await
}

fn list(versions: &[&TemplateVersion]) -> String {
    let size: ByteSize = versions.iter().map(|version| version.size).sum();
    format!("{} ({size})", versions.iter().copied().map(name).collect::<Vec<_>>().join(", "))
}

fn name(version: &TemplateVersion) -> String {
    format!("{}@{}", version.template, version.version.short())
}
